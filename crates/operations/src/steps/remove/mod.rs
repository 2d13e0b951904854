//! Drains a node for a while, or removes it from the cluster permanently.
//!
//! The order is that of the strictest tools: cordon the node, evict its pods as their
//! PodDisruptionBudgets allow, wait until its volumes are detached, ensure that the kubelet can't
//! come back, and only then delete the Node object. Until then, everything can be rolled back.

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

/// The command names that run records store.
pub const REMOVE: &str = "remove-node";
pub const DRAIN: &str = "node drain";

/// Options of `remove-node` and `node drain`. They are stored in the run record for `resume`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RemoveOptions {
    /// The host's name in the inventory, or the node's name in Kubernetes.
    pub node: String,
    pub goal: RemoveGoal,
    pub drain: drain::DrainSettings,
    /// True if the operator confirms that the unreachable machine is powered off.
    pub fenced: bool,
    pub hooks: HookFiles,
    /// The maximum age of the required verified backup, or `None` if no backup is required.
    pub backup_age: Option<Duration>,
    /// Continue although kured or another operator has cordoned nodes.
    pub despite_others: bool,
    /// Give up the volumes that have their data on the machine.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub abandon_volumes: bool,
    /// True if the node is replaced. The replacement then takes care of its machine and its roles.
    #[serde(skip)]
    pub replaced: bool,
    /// With `replaced`, the other host that takes the node's place, or `None` if the node comes
    /// back under its own name.
    #[serde(skip)]
    pub successor: Option<String>,
    /// Only for showing a plan: true if the machine at the host's address has a new host key, and
    /// so is assumed to be a different machine.
    #[serde(skip)]
    pub machine_is_new: bool,
}

/// Everything that the steps of one run work with.
pub(crate) struct RemoveContext {
    cx: RunContext,
    kube: KubeClient,
    drain: drain::DrainSettings,
    /// The host's name in the inventory.
    host: String,
    /// The node's name in Kubernetes.
    node: String,
    /// The connection to the machine, or `None` if it is unreachable, gone or not needed.
    remote: Option<RemoteHost>,
    /// True if the node is removed and doesn't come back under its name.
    is_retired: bool,
    /// True for a control-plane node, or a node with an etcd member.
    plane: bool,
    /// The systemd units of the node's etcd members and of kube-proxy, without `.service`.
    own_units: Vec<String>,
    /// The node's etcd member, if that is removed too.
    membership: Option<etcd_membership::EtcdMembership>,
    /// The text that is recorded on the node while this run keeps it cordoned.
    mark: String,
}

/// The findings about a node that the rules allow to be drained or removed.
pub(crate) struct RemoveFindings {
    facts: RemoveFacts,
    /// The options, adapted to the state of this machine.
    options: RemoveOptions,
    /// Notes for the plan, in addition to those that follow from `facts`.
    notes: Vec<String>,
    context: Arc<RemoveContext>,
    for_events: Option<Arc<etcd_membership::EventsMembership>>,
    routes: RouteFindings,
    /// Powers off the unreachable machine.
    fence: Option<Arc<HostFence>>,
}

impl RemoveFindings {
    /// Returns the node's name in Kubernetes.
    pub(crate) fn node_name(&self) -> &str {
        &self.facts.node
    }

    /// Returns true if the machine that was this node is still reachable.
    pub(crate) fn has_machine(&self) -> bool {
        self.facts.in_inventory && !self.facts.machine_is_gone()
    }

    pub(crate) fn kube(&self) -> &KubeClient {
        &self.context.kube
    }
}

/// Reads the nodes that [`observe`] needs. A drain needs only its own node and the cordoned ones,
/// unless evicted pods have to be placed on other nodes.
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

/// Reads the node's pods and its machine, and refuses if the node may not leave.
pub(crate) async fn observe(
    cx: &RunContext,
    options: &RemoveOptions,
    kube: &KubeClient,
    nodes: &[Node],
) -> Result<RemoveFindings, StepFailure> {
    let mut options = complete_options(cx, options, kube, nodes).await;
    let (facts, mut remote, membership) = collect_facts(cx, &options, kube, nodes).await?;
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
        // The machine's pods and their data are lost anyway, so no consent is needed.
        options.drain.emptydir = true;
        options.drain.unmanaged = true;
        // The hooks still run, because an external load balancer has to forget the machine. They
        // must not run for another machine at the same address.
        options.hooks.machine_is_off = true;
        if facts.other_machine || !facts.in_inventory {
            options.hooks = HookFiles::default();
        }
    }

    let for_events = match membership {
        Some(_) => etcd_membership::events_membership(cx, &options.node).await?,
        None => None,
    };
    if facts.machine_is_gone() {
        remote = None;
    }
    let mut own_units = Vec::new();
    if let Some(remote) = &remote {
        let instances = read_instances(remote).await?;
        check_leaving_machine(&cx.site, &facts, &remote.name, &instances).await?;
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
        routes = route::observe(cx, kube, Some(leaving), None).await?;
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

/// Returns the options with the host's inventory name, and with the losses that the operator
/// agrees to when asked.
async fn complete_options(
    cx: &RunContext,
    options: &RemoveOptions,
    kube: &KubeClient,
    nodes: &[Node],
) -> RemoveOptions {
    let mut options = options.clone();
    // The operator may have given the node's name in Kubernetes.
    if !cx.site.inventory.has_host(&options.node)
        && let Some(host) = node::host(&cx.site, nodes, &options.node)
    {
        options.node = host;
    }

    // Leave the refusal without consent to `collect_facts`, which knows if the machine and its data
    // are gone anyway.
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
    options
}

/// Refuses a machine whose components kopsrun can't stop, or that has a role which the inventory
/// doesn't list.
async fn check_leaving_machine(
    site: &ClusterSite,
    facts: &RemoveFacts,
    host: &str,
    instances: &EtcdInstances,
) -> Result<(), StepFailure> {
    check_node_layout(host, &instances.machine, facts.plane)?;
    check_unlisted_roles(site, facts, instances).await?;
    if facts.member {
        let obstacles = instances
            .member
            .iter()
            .flat_map(|member| member.obstacles());
        refuse_obstacles(
            host,
            obstacles
                .filter(|obstacle| obstacle.prevents_stop)
                .collect(),
        )?;
    }
    Ok(())
}

/// Reads the facts about the node, and changes nothing. Also returns the connection to its machine
/// and its etcd membership.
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

    let (remote, unreachable) = connect_to_machine(site, options, found).await;
    let other_machine = match &remote {
        Some(remote) => is_other_machine(site, kube, nodes, found, remote).await?,
        None => options.machine_is_new,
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
        drain::check_admission(kube, &survey.evict, &options.drain, cx.wait()).await?;
    }

    let unasked = survey.refuse.iter().map(|(_, pod)| pod);
    let evicted: Vec<_> = survey.evict.iter().chain(unasked).cloned().collect();
    let mut volumes = ClaimedVolumes::default();
    let mut budgets = Vec::new();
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
    let leaving = losses::LeavingNode {
        name: node,
        machine: if other_machine { None } else { remote.as_ref() },
        own_pods: &own_pods,
        evicted: &evicted,
    };
    let mut at_stake = losses::NodeLosses::read(kube, options, leaving, nodes, &volumes).await?;
    at_stake.side_effects = survey.describe_side_effects(&volumes);

    let is_member = crate::engine::groups::is_member(site, &options.node);
    // The replacement of a member has its own steps for etcd.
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

    let plane = groups::control_plane_hosts(site).contains(&options.node);
    let other_planes = if options.goal == RemoveGoal::Remove && plane && !options.replaced {
        count_other_api_servers(site, &options.node).await
    } else {
        0
    };

    let facts = RemoveFacts {
        node: node.to_owned(),
        there: found.is_some(),
        ready: match found {
            Some(found) if !options.machine_is_new => ready(found).to_owned(),
            _ => "Unknown".to_owned(),
        },
        plane,
        member: is_member,
        membership: membership_notes,
        other_planes,
        in_inventory: known,
        // Don't fence a machine whose node is gone: it may have been given to somebody else.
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

/// Connects to the machine of a node that is removed. Returns the connection, or the reason why the
/// machine is unreachable. Returns neither if no connection is needed.
async fn connect_to_machine(
    site: &ClusterSite,
    options: &RemoveOptions,
    node: Option<&Node>,
) -> (Option<RemoteHost>, Option<StepFailure>) {
    match (options.goal, site.inventory.has_host(&options.node)) {
        (RemoveGoal::Drain, _) => (None, None),
        _ if options.machine_is_new => (None, None),
        (RemoveGoal::Remove, false) => {
            let unreachable = node.is_some_and(is_unreachable);
            let why = || StepFailure::new("it is not in the inventory");
            (None, unreachable.then(why))
        }
        (RemoveGoal::Remove, true) => match site.host(&options.node).await {
            Ok(remote) => (Some(remote), None),
            Err(why) => (None, Some(StepFailure::from(why))),
        },
    }
}

/// Returns true if the node `own` exists and `remote` is not its machine. Refuses a machine that
/// belongs to another node.
async fn is_other_machine(
    site: &ClusterSite,
    kube: &KubeClient,
    nodes: &[Node],
    own: Option<&Node>,
    remote: &RemoteHost,
) -> Result<bool, StepFailure> {
    let Some(own) = own else {
        refuse_machine_in_use(site, nodes, remote, kube).await?;
        return Ok(false);
    };
    own_machine::refuse_other_node(own, nodes, remote).await?;
    Ok(!node::runs_on_machine(own, remote).await?)
}

/// Counts the control-plane hosts, other than `leaving`, whose API server is ready.
async fn count_other_api_servers(site: &ClusterSite, leaving: &str) -> usize {
    let hosts = groups::control_plane_hosts(site);
    let others = hosts.iter().filter(|host| host.as_str() != leaving);
    let answers = join_all(others.map(|host| api::answers(site, host))).await;
    answers.into_iter().filter(|answers| *answers).count()
}

/// Returns the old node's address if the new machine has none of that node's addresses, otherwise
/// `None`. Without a connection to the new machine, the inventory decides.
async fn find_former_address(
    site: &ClusterSite,
    old: &Node,
    new: Option<&RemoteHost>,
) -> Option<String> {
    let addresses: Vec<_> = node::internal_addresses(old)
        .take_to_hold_up()
        .map(str::to_owned)
        .collect();
    let has_moved = match new {
        Some(machine) => former_address::lacks_all(machine, &addresses).await,
        None => !former_address::keep_if_unlisted(site, addresses.clone()).is_empty(),
    };
    if has_moved {
        addresses.into_iter().next()
    } else {
        None
    }
}

fn refuse_unlisted_member(node: &str) -> StepFailure {
    StepFailure::new(format!(
        "{node} runs an etcd member, but is not in the inventory group '{}'",
        groups::GROUP
    ))
    .hint("add it to that group: its member is then removed first, if etcd keeps its quorum")
}

/// Refuses a machine that runs an etcd member or an API server although its host is not in the
/// matching inventory group. An etcd that no API server uses belongs to another cluster.
async fn check_unlisted_roles(
    site: &ClusterSite,
    facts: &RemoveFacts,
    instances: &EtcdInstances,
) -> Result<(), StepFailure> {
    let running = instances
        .member
        .as_ref()
        .filter(|member| member.state.process.is_some());
    if !facts.member
        && let Some(member) = running
    {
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

/// Returns true for the static pod of an etcd member.
fn is_etcd(pod: &Pod) -> bool {
    controller(pod).is_some_and(|(kind, _)| kind == "Node")
        && pod_label(pod).starts_with("kube-system/etcd-")
}

/// Refuses a machine that another cluster uses by now, or that runs a node under a name and an
/// address that the inventory doesn't have. Such a node is in service, and wouldn't be drained.
async fn refuse_machine_in_use(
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
    let name = node::name(node);
    let address = node::addresses(node).take_to_hold_up().next();
    Err(StepFailure::new(format!(
        "the machine of {} runs the node {name}, but the inventory doesn't link the two",
        machine.name
    ))
    .hint(format!(
        "set its `ip` in the inventory to {}, and try again",
        address.unwrap_or("the node's address")
    )))
}
