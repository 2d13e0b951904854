//! Turns machines into nodes. A new node gets the same programs, services and settings as its
//! healthy peers, with its own names. If that is impossible, the plan says why.

mod check_ports;
mod check_rules;
mod choose_template;
mod collect_facts;
mod endpoint_access;
#[cfg(test)]
mod findings_for_tests;
mod inherited_marks;
mod install_packages;
mod join_context;
mod machine_plan;
mod node_names;
mod node_packages;
mod offline_supply;
mod plan;
mod replaced_node;
mod saved_settings;
mod serving_certificate;
mod steps;
mod undo;
mod with_kubespray;

pub(crate) use replaced_node::{ReplacedNode, state_before_replacement};

use crate::engine::cluster_site::ClusterSite;
use crate::engine::groups;
use crate::engine::intents;
use crate::engine::{RunContext, StepFailure};
use crate::facts::node;
use crate::facts::node::kubeconfig;
use crate::facts::template::template_node::TemplateNode;
use crate::steps::create::prepare::{MachinePreparation, has_own_packages};
use crate::steps::labels_taints::NodeMarks;
use crate::steps::provisioner::NodeProvisioner;
use crate::steps::readiness;
use crate::steps::route::move_endpoint::EndpointMove;
use crate::tools::bundle::supply::{BundleSupply, BundleVersion};
use futures::future::join_all;
use join_context::JoinContext;
use kopsrun_cluster::kube::{KubeClient, Node, kubelet_version};
use std::sync::Arc;

/// The name of the command in run records.
pub const COMMAND: &str = intents::ADD_NODE;
const CHOICES: &str = "use kubeadm, binaries, kubespray, or the absolute path of your own playbook";

/// Returns true if the host of an etcd member should run a kubelet too. etcd may have dedicated
/// hosts, and a control plane may run without kubelets.
pub(crate) fn is_meant_as_node(site: &ClusterSite, all: &[Node], host: &str) -> bool {
    let control_plane_hosts = groups::control_plane_hosts(site);
    let is_node = |other: &String| other != host && node::find(site, all, other).is_some();
    !all.is_empty() && groups::workers(site).iter().any(|worker| worker == host)
        || control_plane_hosts.iter().any(|plane| plane == host)
            && control_plane_hosts.iter().any(is_node)
}

/// The hosts that become nodes.
#[derive(Clone, Copy)]
pub(crate) struct JoinRequest<'a> {
    pub(crate) hosts: &'a [String],
    /// The former state of the node that is replaced. If set, there is only one host.
    pub(crate) replaces: Option<&'a ReplacedNode>,
    pub(crate) patience: readiness::ReadyTimeout,
    /// True if the host key is unconfirmed. The machine is then not inspected, and the steps can
    /// only be shown as a plan.
    pub(crate) is_unconfirmed: bool,
}

/// The findings about hosts that can become nodes.
pub(crate) struct JoinFindings {
    context: Arc<JoinContext>,
    hosts: Vec<String>,
    notes: Vec<String>,
    /// The installation of packages, if the cluster has those that kopsrun installs.
    packages: Option<Arc<MachinePreparation>>,
    /// The move of the API endpoint, if kubespray would use the API server that is being replaced.
    endpoint: Option<Arc<EndpointMove>>,
}

/// Chooses a template node and reads the machines.
pub(crate) async fn observe(
    cx: &RunContext,
    request: JoinRequest<'_>,
    all: &[Node],
    kube: &KubeClient,
) -> Result<JoinFindings, StepFailure> {
    let hosts = request.hosts;
    let before = request.replaces;
    if let Some(unknown) = hosts.iter().find(|host| !cx.site.inventory.has_host(host)) {
        return Err(
            StepFailure::new(format!("{unknown} is not in the inventory"))
                .suggest(unknown, &cx.site.inventory.hosts())
                .hint("add it to the inventory first, with its address and in the group kube_node"),
        );
    }

    let replaced = before.map(|before| &before.node);
    let plane = plan::joins_control_plane(hosts, replaced, &groups::control_plane_hosts(&cx.site))?;
    let choose_template::ChosenTemplate {
        template: mut peer,
        node: peer_node,
        witness,
        notes: compared,
    } = choose_template::choose_template(&cx.site, hosts, plane, replaced, all).await?;
    collect_facts::set_endpoint(cx, kube, hosts, plane, before, &mut peer).await?;
    let provisioner = choose_provisioner(&cx.site, &hosts[0], plane, &peer)?;
    let marks = match before {
        Some(before) if !before.uid.is_empty() => before.inherited.marks.clone(),
        _ => derive_role_marks(&cx.site, hosts, plane, &peer, &peer_node),
    };

    let to_read: &[String] = if request.is_unconfirmed { &[] } else { hosts };
    let read: Vec<_> = to_read
        .iter()
        .map(|host| collect_facts::read_machine(&cx.site, host, all, &peer, &provisioner, &marks))
        .collect();
    let mut new_nodes = Vec::new();
    let mut machines = Vec::new();
    for (host, read) in hosts.iter().zip(join_all(read).await) {
        let facts = read.map(|(new_node, facts)| {
            new_nodes.push(new_node);
            facts
        });
        machines.push((host.as_str(), facts));
    }

    let how = plan::plan(&plan::AddFacts {
        nodes: all,
        template: &peer.remote.name,
        template_swaps: peer.swaps,
        provisioner: &provisioner,
        machines,
    })?;

    let version = kubelet_version(&peer_node).take_to_confirm().to_owned();
    let inspected: Vec<String> = new_nodes.iter().map(|new| new.host.clone()).collect();
    let wanted = BundleVersion::Preferred(&version);
    let bundles = BundleSupply::find(cx, &inspected, wanted).await?;
    let mut notes = [vec![how], compared, bundles.notes()].concat();
    let inherited = before.map(|before| &before.inherited);
    notes.extend(
        before
            .iter()
            .flat_map(|old| old.inherited.describe(&old.node)),
    );

    let mut node_join = JoinContext {
        annotations: inherited
            .map(|inherited| inherited.annotations.clone())
            .unwrap_or_default(),
        witness,
        cx: cx.clone(),
        kube: kube.clone(),
        api_port: kube.server_port().await,
        version,
        bundles,
        socket: join_context::socket(&peer_node, &peer),
        peer,
        provisioner,
        plane,
        new_nodes,
        bringing: tokio::sync::Mutex::default(),
        patience: request.patience.0,
    };

    node_join.check_step_file()?;
    notes.extend(Box::pin(node_join.plan_machines(before, all)).await?);

    let mut endpoint = None;
    let mut packages = None;
    if node_join.is_kubesprays() {
        // If the host has a new address, kubespray treats it as a new host.
        let replaced = match before {
            Some(old) if old.former_addresses(cx).await.is_empty() => replaced,
            _ => None,
        };
        endpoint = node_join.check_for_kubespray(hosts, replaced, all).await?;
    }
    if has_own_packages(&cx.site)? && !request.is_unconfirmed {
        packages = install_packages::observe(cx, hosts, &node_join.version).await?;
    }
    notes.extend(Box::pin(node_join.check_rules(&peer_node, packages.as_deref())).await?);

    Ok(JoinFindings {
        context: Arc::new(node_join),
        hosts: hosts.to_vec(),
        notes,
        packages,
        endpoint,
    })
}

/// Returns the provisioner that the inventory names for `host`, or else the one that suits the
/// template. A control-plane node gets copied binaries if kubeadm can't join it.
fn choose_provisioner(
    site: &ClusterSite,
    host: &str,
    plane: bool,
    template: &TemplateNode,
) -> Result<NodeProvisioner, StepFailure> {
    let configured = NodeProvisioner::for_host(site, host, CHOICES)?;
    // Before 1.27, kubeadm uses the API server that `cluster-info` names, which may be the one that
    // is being replaced.
    let is_recent = kubeconfig::minor_version(&template.version) >= 27;
    Ok(match configured {
        Some(NodeProvisioner::Kubeadm) if plane && !(template.kubeadm && is_recent) => {
            NodeProvisioner::Binaries
        }
        Some(configured) => configured,
        None if template.kubeadm && is_recent => NodeProvisioner::Kubeadm,
        None => NodeProvisioner::Binaries,
    })
}

/// Returns the labels and taints of the template's role, adapted to the groups of the new hosts.
fn derive_role_marks(
    site: &ClusterSite,
    hosts: &[String],
    plane: bool,
    template: &TemplateNode,
    template_node: &Node,
) -> NodeMarks {
    let workers = groups::workers(site);
    let is_worker = |host: &String| workers.contains(host);
    NodeMarks::role_of(template_node).for_role(
        plane,
        hosts.iter().any(is_worker),
        is_worker(&template.remote.name),
    )
}
