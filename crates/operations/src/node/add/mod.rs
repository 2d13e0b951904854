//! Machines become nodes. A new node is made as its healthy peers are: the same programs, services and settings with its own names,
//! or the plan says why not.

mod check_ports;
mod choose_template;
mod collect_facts;
mod compare_files;
mod compare_nodes;
mod container_runtime;
pub(crate) mod credentials;
pub mod diff;
pub(crate) mod inspect_machine;
mod install_packages;
mod join_context;
pub(crate) mod kubeconfig;
pub(crate) mod labels_taints;
mod machine_identity;
mod machine_plan;
pub(crate) mod node_files;
mod node_names;
mod node_packages;
mod node_system;
mod offline_supply;
mod plan;
mod replaced_node;
mod saved_settings;
mod serving_certificate;
mod steps;
mod template_node;
mod undo;
mod with_kubespray;

pub(crate) use replaced_node::{ReplacedNode, state_before_replacement};

use crate::cluster::bundle::supply::{BundleSupply, BundleVersion};
use crate::cluster::create::prepare::has_own_packages;
use crate::engine::cluster_site::ClusterSite;
use crate::engine::hooks::{self, HookFiles, HookMoment};
use crate::engine::intents;
use crate::engine::report::{OperationReport, OperationStop};
use crate::engine::{Operation, OperationPlan, PlanPart, RunContext, StepFailure, StepsEnd};
use crate::etcd::membership::{self, MemberFindings, MembershipRequest};
use crate::etcd::{is_member, status};
use crate::node::api_route::balancers::UpdateBalancers;
use crate::node::api_route::move_endpoint;
use crate::node::order::{MemberParts, NodeParts, order_steps};
use crate::node::provisioner::NodeProvisioner;
use crate::node::{self, maintenance_cordon, readiness, replace};
use futures::future::join_all;
use join_context::JoinContext;
use kopsrun_cluster::kube::{KubeClient, Node, is_ready, kubelet_version};
use labels_taints::NodeMarks;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

/// The verb, as runs record it.
pub const COMMAND: &str = intents::ADD_NODE;
const CHOICES: &str = "use kubeadm, binaries, kubespray, or the absolute path of your own playbook";

/// What the person asked for. Kept in the run, so that it can be resumed.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct AddOptions {
    /// Hosts of the inventory.
    pub nodes: Vec<String>,
    pub hooks: HookFiles,
    /// How old a proven backup may be; none: there needn't be one.
    pub backup_age: Option<Duration>,
    pub ready_timeout: readiness::ReadyTimeout,
}

pub(crate) struct AddFindings {
    node: NodeParts,
    /// None: no host is in the group `etcd`.
    member: Option<MemberFindings>,
}

impl Operation for AddOptions {
    type Facts = AddFindings;

    fn command(&self) -> &'static str {
        COMMAND
    }

    async fn observe(&self, cx: &RunContext) -> Result<Self::Facts, OperationStop> {
        let Some(host) = self.nodes.iter().find(|host| is_member(&cx.site, host)) else {
            let kube = node::open(&cx.site).await?;
            status::lock_cluster(cx).await?;
            let node = self
                .observe_nodes(cx, &kube, &kube.nodes().await?, false)
                .await?;
            return Ok(AddFindings {
                node: self.add_hooks(cx, node)?,
                member: None,
            });
        };
        if self.nodes.len() > 1 {
            return Err(StepFailure::new(format!(
                "{host} will be an etcd member, and members must be added one at a time"
            ))
            .hint(format!("add it alone first: kopsrun add-node {host}"))
            .into());
        }
        let request = MembershipRequest {
            node: host.clone(),
            adds: true,
            backup_age: self.backup_age,
            ..MembershipRequest::default()
        };
        let member = membership::observe(cx, &request).await?;
        let mut node = NodeParts::default();
        if let Some(kube) = &member.kube {
            node = self
                .observe_member_node(cx, kube, host, member.is_unconfirmed)
                .await?;
            node = self.add_hooks(cx, node)?;
        }
        Ok(AddFindings {
            node,
            member: Some(member),
        })
    }

    fn plan(&self, facts: &Self::Facts) -> Result<OperationPlan, OperationStop> {
        Ok(match &facts.member {
            Some(member) => {
                OperationPlan::new(&member.title, order_steps(&facts.node, &member.parts))
            }
            None => OperationPlan::new(
                format!("Add {}", self.nodes.join(", ")),
                order_steps(&facts.node, &MemberParts::default()),
            ),
        })
    }

    async fn report(
        &self,
        cx: &RunContext,
        facts: &Self::Facts,
        ended: StepsEnd,
    ) -> Result<OperationReport, OperationStop> {
        if let Some(member) = &facts.member {
            return Ok(member.report(cx, ended).await);
        }
        let done =
            OperationReport::done(format!("{}: Ready and schedulable", self.nodes.join(", ")));
        Ok(ended.into_report(cx, done, "the changes were rolled back"))
    }
}

impl AddOptions {
    /// The node of a machine that is gone is replaced, whichever command was typed. An earlier run may have deleted it.
    async fn observe_member_node(
        &self,
        cx: &RunContext,
        kube: &KubeClient,
        host: &str,
        is_unconfirmed: bool,
    ) -> Result<NodeParts, StepFailure> {
        let nodes = kube.nodes().await?;
        let now = node::find(&cx.site, &nodes, host);
        let before = state_before_replacement(cx, host, now);
        let is_lost = match now.and_then(|node| node.metadata.uid.as_ref()) {
            Some(uid) if *uid == before.uid => {
                is_unconfirmed || node::lacks_node(&cx.site, host).await
            }
            _ => !before.uid.is_empty(),
        };
        if !is_lost {
            return self.observe_nodes(cx, kube, &nodes, is_unconfirmed).await;
        }
        let replacement = replace::ReplaceOptions {
            node: host.to_owned(),
            ready_timeout: self.ready_timeout,
            ..Default::default()
        };
        let machine = replace::NewMachine {
            has_member: true,
            is_unconfirmed,
        };
        replacement.observe_node(cx, kube, machine).await
    }

    async fn observe_nodes(
        &self,
        cx: &RunContext,
        kube: &KubeClient,
        all: &[Node],
        is_unconfirmed: bool,
    ) -> Result<NodeParts, StepFailure> {
        let mut parts = NodeParts::default();
        // Of an etcd member, only the member may be missing. A run that was killed may have left the node half.
        let needs_no_node = |host: &String| {
            is_member(&cx.site, host)
                && match node::find(&cx.site, all, host) {
                    Some(node) => is_ready(node) && !maintenance_cordon::is_held(node),
                    None => !is_meant_as_node(&cx.site, all, host),
                }
        };
        if !self.nodes.iter().all(needs_no_node) {
            let request = JoinRequest {
                hosts: &self.nodes,
                replaces: None,
                patience: self.ready_timeout,
                is_unconfirmed,
            };
            parts = build_steps(cx, request, all, kube).await?;
        }
        let planes = node::planes(&cx.site);
        if let Some(plane) = self.nodes.iter().find(|host| planes.contains(host)) {
            let balancers = UpdateBalancers {
                cx: cx.clone(),
                without: None,
                with: Some(plane.clone()),
                later: None,
                former: BTreeSet::new(),
            };
            parts.move_clients = move_endpoint::build_steps(cx, kube, (None, Some(plane))).await?;
            parts.balancers = PlanPart::from_steps([balancers.step()]);
        }
        Ok(parts)
    }

    fn add_hooks(&self, cx: &RunContext, mut parts: NodeParts) -> Result<NodeParts, StepFailure> {
        for host in &self.nodes {
            let hook = |moment| hooks::step(&self.hooks, moment, cx, (COMMAND, host));
            parts.before_hook =
                PlanPart::from_steps(hook(HookMoment::Before)?).followed_by(parts.before_hook);
            parts.after_hook = parts.after_hook.ends_with(hook(HookMoment::After)?);
        }
        Ok(parts)
    }
}

/// Whether the host of an etcd member runs a kubelet too. etcd may have hosts of its own, and a control plane may do without kubelets.
pub(crate) fn is_meant_as_node(site: &ClusterSite, all: &[Node], host: &str) -> bool {
    let planes = node::planes(site);
    let is_node = |other: &String| other != host && node::find(site, all, other).is_some();
    !all.is_empty() && node::workers(site).iter().any(|worker| worker == host)
        || planes.iter().any(|plane| plane == host) && planes.iter().any(is_node)
}

/// The hosts that become nodes.
#[derive(Clone, Copy)]
pub(crate) struct JoinRequest<'a> {
    pub(crate) hosts: &'a [String],
    /// What the node was like that the only one of them replaces.
    pub(crate) replaces: Option<&'a ReplacedNode>,
    pub(crate) patience: readiness::ReadyTimeout,
    /// The host key is not confirmed: the machine isn't inspected, and the steps are only good for a plan.
    pub(crate) is_unconfirmed: bool,
}

/// The steps by which hosts become nodes. The cluster notices nothing of the first ones.
pub(crate) async fn build_steps(
    cx: &RunContext,
    request: JoinRequest<'_>,
    all: &[Node],
    kube: &KubeClient,
) -> Result<NodeParts, StepFailure> {
    let (hosts, before) = (request.hosts, request.replaces);
    if let Some(unknown) = hosts.iter().find(|host| !cx.site.inventory.has_host(host)) {
        return Err(
            StepFailure::new(format!("{unknown} is not in the inventory"))
                .suggest(unknown, &cx.site.inventory.hosts())
                .hint("add it to the inventory first, with its address and in the group kube_node"),
        );
    }
    let replaced = before.map(|before| &before.node);
    let plane = plan::joins_control_plane(hosts, replaced, &node::planes(&cx.site))?;
    let choose_template::ChosenTemplate {
        template: mut peer,
        node: peer_node,
        witness,
        notes: compared,
    } = choose_template::choose_template(&cx.site, hosts, (plane, replaced), all).await?;
    collect_facts::set_endpoint(cx, kube, (hosts, plane), before, &mut peer).await?;
    let provisioner = NodeProvisioner::for_host(&cx.site, &hosts[0], CHOICES)?;
    // Before 1.27, kubeadm turns to the API server that `cluster-info` names, which may be the one that is being replaced.
    let is_recent = kubeconfig::minor_version(&peer.version) >= 27;
    let provisioner = match provisioner {
        Some(NodeProvisioner::Kubeadm) if plane && !(peer.kubeadm && is_recent) => {
            NodeProvisioner::Binaries
        }
        Some(configured) => configured,
        None if peer.kubeadm && is_recent => NodeProvisioner::Kubeadm,
        None => NodeProvisioner::Binaries,
    };
    let marks = match before {
        Some(before) if !before.uid.is_empty() => before.marks.clone(),
        _ => {
            let workers = node::workers(&cx.site);
            let works = |host: &String| workers.contains(host);
            NodeMarks::role_of(&peer_node).for_role(
                plane,
                hosts.iter().any(works),
                works(&peer.remote.name),
            )
        }
    };
    let like = (&peer, &provisioner, &marks);
    let read = hosts
        .iter()
        .filter(|_| !request.is_unconfirmed)
        .map(|host| collect_facts::read_machine(&cx.site, host, all, like));
    let (mut new_nodes, mut machines) = (Vec::new(), Vec::new());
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
    let version = kubelet_version(&peer_node).to_owned();
    let inspected: Vec<String> = new_nodes.iter().map(|new| new.host.clone()).collect();
    let wanted = BundleVersion::Preferred(&version);
    let bundles = BundleSupply::find(cx, &inspected, wanted).await?;
    let mut notes = [vec![how], compared, bundles.notes()].concat();
    let mut work = JoinContext {
        witness,
        cx: cx.clone(),
        kube: kube.clone(),
        version,
        bundles,
        socket: join_context::socket(&peer_node),
        peer,
        provisioner,
        plane,
        new_nodes,
        bringing: tokio::sync::Mutex::default(),
        patience: request.patience.0,
    };
    work.check_step_file()?;
    notes.extend(Box::pin(work.plan_machines(before, all)).await?);
    let work = Arc::new(work);
    let mut parts = steps::parts(&work, hosts, notes);
    if work.is_kubesprays() {
        // With a new address, it is a new host to kubespray.
        let replaced = match before {
            Some(old) if old.former_addresses(cx).await.is_empty() => replaced,
            _ => None,
        };
        parts.prepare = parts
            .prepare
            .ends_with(work.plan_for_kubespray(hosts, replaced, all).await?);
    }
    if has_own_packages(&cx.site) && !request.is_unconfirmed {
        let packages = install_packages::plan_part(cx, hosts, &work.version).await?;
        parts.prepare = packages.followed_by(parts.prepare);
    }
    Ok(parts)
}
