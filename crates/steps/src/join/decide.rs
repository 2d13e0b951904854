//! Decides from the state of the cluster whether machines may become nodes, and what they get. No
//! I/O.

use super::join_context::{self, JoinContext};
use super::new_machines::NewMachines;
use super::node_version::{VersionSource, choose_source, describe_version};
use super::{JoinFindings, JoinRequest, install_packages, plan};
use crate::bundle_supply::{BundleSupply, BundleVersion};
use crate::create::prepare::has_own_packages;
use crate::labels_taints::NodeMarks;
use crate::provisioner::NodeProvisioner;
use crate::route;
use kopsrun_cluster::kube::Node;
use kopsrun_facts::api_route::endpoint_change::LeavingControlPlane;
use kopsrun_facts::node::kubeconfig;
use kopsrun_facts::template::template_node::TemplateNode;
use kopsrun_state::{ClusterState, PlanResult};
use kopsrun_step_engine::cluster_site::ClusterSite;
use kopsrun_step_engine::{OperationError, RunContext, groups};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

const CHOICES: &str = "use kubeadm, binaries, kubespray, or the absolute path of your own playbook";

/// Returns everything that the steps of the join need, or the reasons to refuse it.
pub fn decide(
    cx: &RunContext,
    request: JoinRequest<'_>,
    state: &ClusterState,
) -> PlanResult<JoinFindings> {
    let site = &cx.site;
    let hosts = request.hosts;
    let before = request.replaces;
    let replaced = before.map(|before| &before.node);
    require_listed(site, hosts)?;
    let control_plane_hosts = groups::control_plane_hosts(site);
    let is_control_plane = plan::joins_control_plane(hosts, replaced, &control_plane_hosts)?;

    let VersionSource {
        chosen,
        version,
        checkout,
    } = choose_source(site, request, is_control_plane, state)?;
    let template = adapt_endpoint(cx, request, chosen.template, state)?;
    let provisioner = match checkout {
        Some(checkout) => NodeProvisioner::Kubespray(checkout),
        None => choose_provisioner(site, &hosts[0], &template, state)?,
    };
    let marks = match before {
        Some(before) if !before.uid.is_empty() => before.inherited.marks.clone(),
        _ => derive_role_marks(site, hosts, &template, chosen.node),
    };

    let api_port = state.api_port();
    let socket = join_context::find_socket(chosen.node, &template, state);
    let machines = NewMachines {
        site,
        request,
        template: &template,
        provisioner: &provisioner,
        marks: &marks,
        state,
    };
    let (new_nodes, how) = machines.check_all()?;

    let inspected: Vec<String> = new_nodes.iter().map(|new| new.host.clone()).collect();
    let wanted = BundleVersion::Preferred(&version);
    let bundles = BundleSupply::find(cx, &inspected, wanted, state)?;
    let old_version = before.map_or("", |before| &before.version);
    let mut notes = vec![how, describe_version(old_version, &version)];
    // kubespray copies nothing from the template.
    if !matches!(provisioner, NodeProvisioner::Kubespray(_)) {
        notes.extend(chosen.notes);
    }
    notes.extend(bundles.notes());
    let mut annotations = BTreeMap::new();
    if let Some(before) = before {
        notes.extend(before.inherited.describe(&before.node));
        annotations = before.inherited.annotations.clone();
    }

    let mut node_join = JoinContext {
        cx: cx.clone(),
        api_port: api_port?,
        version,
        peer: template,
        witness: chosen.witness.cloned(),
        socket: socket?,
        provisioner,
        is_control_plane,
        new_nodes,
        annotations,
        bundles,
        bringing: tokio::sync::Mutex::default(),
        patience: request.patience.0,
        has_hook: request.has_hook,
    };
    node_join.check_step_file(state)?;
    notes.extend(node_join.plan_machines(before, state)?);

    let mut endpoint = None;
    if node_join.is_kubesprays() {
        endpoint = node_join.check_for_kubespray(request, state)?;
    }
    let mut packages = None;
    if has_own_packages(site)? && !request.is_unconfirmed {
        packages = install_packages::decide(cx, hosts, &node_join.version, state)?;
    }
    notes.extend(node_join.check_rules(chosen.node, packages.as_deref(), state)?);

    Ok(JoinFindings {
        context: Arc::new(node_join),
        hosts: hosts.to_vec(),
        notes,
        packages,
        endpoint,
    })
}

fn require_listed(site: &ClusterSite, hosts: &[String]) -> Result<(), OperationError> {
    let Some(unknown) = hosts.iter().find(|host| !site.inventory.has_host(host)) else {
        return Ok(());
    };
    Err(
        OperationError::new(format!("{unknown} is not in the inventory"))
            .suggest(unknown, &site.inventory.hosts())
            .hint("add it to the inventory first, with its address and in the group kube_node"),
    )
}

/// Returns a copy of the template whose settings name the API server that the new nodes will use.
fn adapt_endpoint(
    cx: &RunContext,
    request: JoinRequest<'_>,
    template: &TemplateNode,
    state: &ClusterState,
) -> PlanResult<TemplateNode> {
    let mut template = template.clone();
    if let Some(before) = request.replaces
        && groups::control_plane_hosts(&cx.site).contains(&before.node)
        && before.node != template.host
    {
        let stays = request.hosts.contains(&before.node);
        let mut former = BTreeSet::new();
        if stays {
            former = before.former_addresses(cx, state)?;
        }
        let leaving = LeavingControlPlane {
            host: &before.node,
            former: &former,
        };
        if let Some(change) = route::choose_endpoint(&cx.site, leaving, state)? {
            template.follow(&change, !stays || !former.is_empty());
        }
    }

    // The kubelet of a control-plane node uses its own API server, a worker the cluster's endpoint.
    if !template.is_control_plane
        && !template.has_same_role
        && let Some(endpoint) = state.api_endpoint()?
        && let Some(own) = kubeconfig::value(&template.kubeconfig, "server")
    {
        template.kubeconfig = template.kubeconfig.replace(&own, endpoint);
    }
    Ok(template)
}

/// Returns the provisioner that the inventory names for `host`, or else the one that suits the
/// template. A control-plane node gets copied binaries if kubeadm can't join it.
fn choose_provisioner(
    site: &ClusterSite,
    host: &str,
    template: &TemplateNode,
    state: &ClusterState,
) -> PlanResult<NodeProvisioner> {
    let configured = NodeProvisioner::for_host(site, host, CHOICES, state)?;
    // Before 1.27, kubeadm uses the API server that `cluster-info` names, which may be the one that
    // is being replaced.
    let is_recent = kubeconfig::minor_version(&template.version) >= 27;
    Ok(match configured {
        Some(NodeProvisioner::Kubeadm)
            if template.is_control_plane && !(template.kubeadm && is_recent) =>
        {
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
    template: &TemplateNode,
    template_node: &Node,
) -> NodeMarks {
    let workers = groups::workers(site);
    let is_worker = |host: &String| workers.contains(host);
    NodeMarks::role_of(template_node).for_role(
        template.is_control_plane,
        hosts.iter().any(is_worker),
        is_worker(&template.host),
    )
}
