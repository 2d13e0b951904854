//! A node leaves: drained for a while, or removed from the cluster for good.
//!
//! The order is that of the strictest tools: no new pods, the old ones end as their budgets allow, volumes are free, the
//! kubelet can't come back, and only then the node's object goes. Until then everything can be taken back.

mod etcd_membership;
#[cfg(test)]
mod findings_for_tests;
mod losses;
#[cfg(test)]
mod model_tests;
mod plan;
mod remove_context;
mod steps;

pub(crate) use losses::advise_wiping;
pub use plan::{RemoveFacts, RemoveGoal};

use crate::engine::cluster_site::ClusterSite;
use crate::engine::groups;
use crate::engine::hooks::HookFiles;
use crate::engine::{RunContext, StepFailure};
use crate::facts::addresses;
use crate::facts::api_route::endpoint_change::LeavingPlane;
use crate::facts::api_route::former_address;
use crate::facts::etcd::etcd_service::read_instances;
use crate::facts::host::read_machine_id;
use crate::facts::kubelet;
use crate::facts::machine::{check_node_layout, refuse_obstacles};
use crate::facts::node::{self, api, own_machine};
use crate::facts::volumes::ClaimedVolumes;
use crate::facts::workloads::pod_label;
use crate::facts::{concurrent_maintenance, control_plane, fence, recent_backup};
use crate::steps::drain;
use crate::steps::fence::HostFence;
use crate::steps::maintenance_cordon;
use crate::steps::route::{self, RouteFindings};
use futures::future::join_all;
use kopsrun_cluster::RemoteHost;
use kopsrun_cluster::etcd::etcd_instance::EtcdInstances;
use kopsrun_cluster::kube::{
    KubeClient, Node, Pod, controller, cordoned_by, is_ready, is_unreachable, machine_id, ready,
};
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;

/// The verbs, as runs record them.
pub const REMOVE: &str = "remove-node";
pub const DRAIN: &str = "node drain";

/// What the person asked for. Kept in the run, so that it can be resumed.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RemoveOptions {
    /// The host, as the inventory names it, or the node, as Kubernetes does.
    pub node: String,
    pub goal: RemoveGoal,
    pub drain: drain::DrainSettings,
    /// The person says that the unreachable machine is off.
    pub fenced: bool,
    pub hooks: HookFiles,
    /// How old a proven backup may be; none: there needn't be one.
    pub backup_age: Option<Duration>,
    /// Others may be at work on the nodes.
    pub despite_others: bool,
    /// Volumes that have their data on the machine are given up.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub abandon_volumes: bool,
    /// It comes back as another node: what is said of its machine and its roles is looked after elsewhere.
    #[serde(skip)]
    pub replaced: bool,
    /// With `replaced`: the other host that takes its place. None: it comes back under its own name.
    #[serde(skip)]
    pub successor: Option<String>,
    /// For a plan: the machine at its address has a new host key, and is taken for another one.
    #[serde(skip)]
    pub machine_is_new: bool,
}

/// Everything that the steps of one run work with.
pub(crate) struct RemoveContext {
    cx: RunContext,
    kube: KubeClient,
    drain: drain::DrainSettings,
    /// The inventory's name of the host.
    host: String,
    /// Kubernetes' name of the node.
    node: String,
    /// The machine; none where it can't be reached.
    remote: Option<RemoteHost>,
    /// The node doesn't come back.
    is_retired: bool,
    /// It is of the control plane.
    plane: bool,
    /// The units of its etcd members and of kube-proxy, without `.service`.
    own_units: Vec<String>,
    /// Its member of etcd, where that leaves too.
    membership: Option<etcd_membership::EtcdMembership>,
    /// What is noted on the node while this run keeps pods off it.
    mark: String,
}

/// A node that may leave.
pub(crate) struct RemoveFindings {
    facts: RemoveFacts,
    /// As they count for this machine.
    options: RemoveOptions,
    /// Beside those that follow from `facts`.
    notes: Vec<String>,
    context: Arc<RemoveContext>,
    for_events: Option<Arc<etcd_membership::EventsMembership>>,
    routes: RouteFindings,
    /// Powers off the unreachable machine.
    fence: Option<Arc<HostFence>>,
}

impl RemoveFindings {
    /// In Kubernetes.
    pub(crate) fn node_name(&self) -> &str {
        &self.facts.node
    }

    /// The machine that was this node can still be reached.
    pub(crate) fn has_machine(&self) -> bool {
        self.facts.in_inventory && !self.facts.machine_is_gone()
    }

    pub(crate) fn kube(&self) -> &KubeClient {
        &self.context.kube
    }
}

/// The nodes that [`observe`] needs. A drain needs only its own and the cordoned ones, unless pods have to find a place.
pub(crate) async fn read_nodes(
    site: &ClusterSite,
    options: &RemoveOptions,
    kube: &KubeClient,
) -> Result<Vec<Node>, StepFailure> {
    if options.goal == RemoveGoal::Drain
        && let Some(own) = node::read_namesake(kube, &options.node).await
        // A host with another name may turn out to be another node.
        && (site.inventory.has_host(&options.node) || node::host(site, std::slice::from_ref(&own), node::name(&own)).is_none())
        && options.drain.survey(kube, node::name(&own)).await?.evict.is_empty()
    {
        let mut nodes = kube.cordoned_nodes().await?;
        nodes.retain(|other| node::name(other) != node::name(&own));
        nodes.push(own);
        return Ok(nodes);
    }
    addresses::list_nodes(site, kube).await
}

/// Reads the node's pods and its machine, and refuses where it may not leave.
pub(crate) async fn observe(
    cx: &RunContext,
    options: &RemoveOptions,
    kube: &KubeClient,
    nodes: &[Node],
) -> Result<RemoveFindings, StepFailure> {
    let mut options = options.clone();
    // Named as Kubernetes calls it.
    if !cx.site.inventory.has_host(&options.node)
        && let Some(host) = node::host(&cx.site, nodes, &options.node)
    {
        options.node = host;
    }
    // Without consent, `collect_facts` refuses. It knows whether the machine is gone, and its data with it.
    let serving = node::find(&cx.site, nodes, &options.node)
        .filter(|node| is_ready(node) && !options.machine_is_new);
    if let Some(serving) = serving
        && !cx.mode.yes
        && let Ok(agreed) = options
            .drain
            .ask_about_losses(cx, kube, &[node::name(serving)])
            .await
    {
        options.drain = agreed;
    }
    let (facts, remote, membership) = collect_facts(cx, &options, kube, nodes).await?;
    plan::check_rules(&facts, &options)?;
    let mut notes = Vec::new();
    let mut fence = None;
    if facts.will_be_fenced {
        let found = node::find(&cx.site, nodes, &options.node).map(|node| (kube, node));
        fence = HostFence::observe(cx, &options.node, found, false).await?;
    }
    if let Some(fence) = &fence {
        let by_hand =
            "or power the machine off by hand, then confirm that with this option: --fenced";
        notes = fence
            .check_device()
            .await
            .map_err(|why| why.hint(by_hand))?;
    }
    if facts.membership.is_some()
        && !facts.machine_is_gone()
        && let Some(limit) = options.backup_age
    {
        let set = recent_backup::require_recent_backup(&cx.site, limit).await?;
        notes.push(format!("the backup {set} is recent and verified"));
    }
    if options.goal == RemoveGoal::Remove
        && let Some(finalizers) = node::find(&cx.site, nodes, &options.node)
            .and_then(|node| node.metadata.finalizers.as_ref())
    {
        notes.push(format!(
            "deleting the node will wait for its finalizers: {}",
            finalizers.join(", ")
        ));
    }
    if facts.machine_is_gone() {
        // What was on the machine is lost, whoever agrees.
        (options.drain.emptydir, options.drain.unmanaged) = (true, true);
        // An external balancer still has to forget it. Another machine at its address isn't meant.
        options.hooks.machine_is_off = true;
        if facts.other_machine || !facts.in_inventory {
            options.hooks = HookFiles::default();
        }
    }
    let for_events = match membership {
        Some(_) => etcd_membership::events_membership(cx, &options.node).await?,
        None => None,
    };
    let remote = remote.filter(|_| !facts.machine_is_gone());
    let mut own_units = Vec::new();
    if let Some(remote) = &remote {
        let instances = read_instances(remote).await?;
        check_node_layout(&remote.name, &instances.machine, facts.plane)?;
        check_unlisted_roles(&cx.site, &facts, &instances).await?;
        if facts.member {
            let obstacles = instances
                .member
                .iter()
                .flat_map(|member| member.obstacles());
            refuse_obstacles(
                &remote.name,
                obstacles.filter(|one| one.prevents_stop).collect(),
            )?;
        }
        own_units = remove_context::list_own_units(&instances, facts.member, for_events.is_some());
    }
    let removal = Arc::new(RemoveContext {
        cx: cx.clone(),
        kube: kube.clone(),
        remote,
        own_units,
        is_retired: options.goal == RemoveGoal::Remove && !losses::comes_back(&options),
        plane: facts.plane || facts.member,
        membership,
        drain: options.drain.clone(),
        host: options.node.clone(),
        node: facts.node.clone(),
        mark: maintenance_cordon::mark(&cx.run),
    });
    removal.check_step_file()?;
    options.hooks.check(cx, REMOVE, &removal.host)?;
    let mut routes = RouteFindings::default();
    if removal.takes_address_away(&options) {
        let leaving = LeavingPlane::with_all_addresses(&removal.host);
        routes = route::observe(cx, kube, (Some(leaving), None)).await?;
    }
    Ok(RemoveFindings {
        facts,
        options,
        notes,
        context: removal,
        for_events,
        routes,
        fence,
    })
}

/// Facts, read now. Changes nothing.
async fn collect_facts(
    cx: &RunContext,
    options: &RemoveOptions,
    kube: &KubeClient,
    nodes: &[Node],
) -> Result<
    (
        RemoveFacts,
        Option<RemoteHost>,
        Option<etcd_membership::EtcdMembership>,
    ),
    StepFailure,
> {
    let site = &cx.site;
    let known = site.inventory.has_host(&options.node);
    let found = node::find(site, nodes, &options.node);
    if found.is_none() && !(known && options.goal == RemoveGoal::Remove) {
        node::require_node(site, nodes, &options.node)?;
    }
    let node = found.map_or(options.node.as_str(), node::name);
    let (remote, unreachable) = match (options.goal, known) {
        (RemoveGoal::Drain, _) => (None, None),
        _ if options.machine_is_new => (None, None),
        (RemoveGoal::Remove, false) => {
            let silent = found.is_some_and(is_unreachable);
            let why = || StepFailure::new("it is not in the inventory");
            (None, silent.then(why))
        }
        (RemoveGoal::Remove, true) => match site.host(&options.node).await {
            Ok(remote) => (Some(remote), None),
            Err(why) => (None, Some(StepFailure::from(why))),
        },
    };
    let other_machine = match (&remote, found) {
        (Some(remote), Some(node)) => {
            own_machine::refuse_other_node(node, nodes, remote).await?;
            !node::runs_on_machine(node, remote).await?
        }
        (Some(remote), None) => {
            is_no_other(site, nodes, remote, kube).await?;
            false
        }
        _ => options.machine_is_new,
    };
    if found.is_none() && !options.replaced {
        node::require_absent(site, nodes, &options.node)?;
    }
    let former_address = match found {
        Some(found) if other_machine => find_former_address(site, found, remote.as_ref()).await,
        _ => None,
    };
    let survey = options.drain.survey(kube, node).await?;
    if unreachable.is_none() && !other_machine {
        survey.check_allowed_losses()?;
        drain::check_admission(kube, (&survey.evict, &options.drain), cx.wait()).await?;
    }
    let unasked = survey.refuse.iter().map(|(_, pod)| pod);
    let evicted = Vec::from_iter(survey.evict.iter().chain(unasked).cloned());
    let (mut volumes, mut budgets) = (ClaimedVolumes::default(), Vec::new());
    if !evicted.is_empty() {
        budgets = kube.budgets().await?.take_to_hold_up();
    }
    if !evicted.is_empty() || options.goal == RemoveGoal::Remove {
        volumes = ClaimedVolumes::read(kube).await?;
    }
    let own_pods = match options.goal {
        RemoveGoal::Remove => kube.pods_on(node, "").await?.take_to_hold_up(),
        RemoveGoal::Drain => Vec::new(),
    };
    let leaving = (node, remote.as_ref().filter(|_| !other_machine));
    let pods = (own_pods.as_slice(), evicted.as_slice());
    let mut at_stake =
        losses::NodeLosses::read(kube, options, leaving, (nodes, &volumes), pods).await?;
    at_stake.side_effects = survey.describe_side_effects(&volumes);
    let is_member = crate::engine::groups::is_member(site, &options.node);
    // A member that is replaced has its steps already.
    let (membership, membership_notes) =
        if options.goal == RemoveGoal::Remove && is_member && !options.replaced {
            let (membership, notes) = etcd_membership::membership(site, &options.node).await?;
            (Some(membership), notes)
        } else {
            (None, None)
        };
    if let (RemoveGoal::Remove, Some(found)) = (options.goal, found) {
        node::check_inventory_groups(site, found, &options.node)?;
        if !is_member && own_pods.iter().any(is_etcd) {
            return Err(refuse_unlisted_member(node));
        }
    }
    let control_plane_hosts = groups::control_plane_hosts(site);
    let plane = control_plane_hosts.contains(&options.node);
    let other_planes = if options.goal == RemoveGoal::Remove && plane && !options.replaced {
        let others = control_plane_hosts
            .iter()
            .filter(|host| **host != options.node);
        let answers = join_all(others.map(|host| api::answers(site, host))).await;
        answers.into_iter().filter(|answers| *answers).count()
    } else {
        0
    };
    let facts = RemoveFacts {
        node: node.to_owned(),
        there: found.is_some(),
        ready: found
            .filter(|_| !options.machine_is_new)
            .map_or("Unknown", ready)
            .to_owned(),
        plane,
        member: is_member,
        membership: membership_notes,
        other_planes,
        in_inventory: known,
        // Without its node, the machine may have been given to somebody else.
        will_be_fenced: unreachable.is_some()
            && found.is_some()
            && !options.fenced
            && fence::has_device(site, &options.node),
        unreachable,
        other_machine,
        former_address,
        cordoned: found.and_then(cordoned_by),
        others_at_work: concurrent_maintenance::find_maintenance_beside(kube, nodes, node).await?,
        evict: survey.evict.len(),
        stay: survey.stay,
        losses: survey
            .refuse
            .iter()
            .map(|(_, pod)| pod_label(pod))
            .collect(),
        blocked: survey.blocking_budgets(&budgets).collect(),
        at_stake,
    };
    Ok((facts, remote, membership))
}

/// The node's address, if the new machine has none of the node's. Without a connection to it, the inventory decides.
async fn find_former_address(
    site: &ClusterSite,
    old: &Node,
    new: Option<&RemoteHost>,
) -> Option<String> {
    let addresses = Vec::from_iter(
        node::internal_addresses(old)
            .take_to_hold_up()
            .map(str::to_owned),
    );
    let has_moved = match new {
        Some(machine) => former_address::lacks_all(machine, &addresses).await,
        None => !former_address::keep_if_unlisted(site, addresses.clone()).is_empty(),
    };
    addresses.into_iter().next().filter(|_| has_moved)
}

fn refuse_unlisted_member(node: &str) -> StepFailure {
    StepFailure::new(format!(
        "{node} runs an etcd member, but is not in the inventory group '{}'",
        groups::GROUP
    ))
    .hint("add it to that group: its member is then removed first, if etcd keeps its quorum")
}

/// A group that the inventory lacks says nothing about the machine. An etcd that no API server names is another cluster's.
async fn check_unlisted_roles(
    site: &ClusterSite,
    facts: &RemoveFacts,
    instances: &EtcdInstances,
) -> Result<(), StepFailure> {
    let running = instances
        .member
        .as_ref()
        .filter(|one| one.state.process.is_some());
    if let Some(member) = running.filter(|_| !facts.member) {
        let named = control_plane::list_etcd_servers(site).await;
        let is_named = |url: &String| !crate::facts::urls::is_local(url) && named.contains(url);
        if facts.plane || member.settings.client_urls().iter().any(is_named) {
            return Err(refuse_unlisted_member(&facts.node));
        }
    }
    if !facts.plane && control_plane::api_address(&instances.machine).is_some() {
        return Err(StepFailure::new(format!(
            "{} runs an API server, but is not in the inventory group '{}'",
            facts.node,
            groups::PLANES[0]
        ))
        .hint("add it to that group, and to 'etcd' if it is an etcd member"));
    }
    Ok(())
}

/// The static pod of a member.
fn is_etcd(pod: &Pod) -> bool {
    controller(pod).is_some_and(|(kind, _)| kind == "Node")
        && pod_label(pod).starts_with("kube-system/etcd-")
}

/// Kubernetes may know the machine by a name and an address that the inventory hasn't: then it is at work, and wouldn't be drained. Or
/// another cluster has it by now.
async fn is_no_other(
    site: &ClusterSite,
    nodes: &[Node],
    machine: &RemoteHost,
    kube: &KubeClient,
) -> Result<(), StepFailure> {
    if kubelet::is_of_another_cluster(&kubelet::read_authority(machine).await?, kube.authorities())
    {
        return Err(StepFailure::new(format!(
            "the machine of {} belongs to another cluster; nothing was changed on it",
            machine.name
        ))
        .hint("remove it from this inventory"));
    }
    let id = read_machine_id(machine).await?;
    let mut unlisted = node::list_unlisted(site, nodes).into_iter();
    let Some(node) = unlisted.find(|node| machine_id(node).take_to_hold_up() == Some(&id)) else {
        return Ok(());
    };
    let (name, address) = (
        node::name(node),
        node::addresses(node).take_to_hold_up().next(),
    );
    Err(StepFailure::new(format!(
        "the machine of {} runs the node {name}, but the inventory doesn't link the two",
        machine.name
    ))
    .hint(format!(
        "set its `ip` in the inventory to {}, and try again",
        address.unwrap_or("the node's address")
    )))
}
