//! Finds the node that is drained or removed, and the machine at its address. No I/O.

use super::{RemoveFacts, RemoveGoal, RemoveOptions};
use crate::drain::PodSurvey;
use kopsrun_cluster::kube::{Node, cordoned_by, is_on, is_unreachable, machine_id, ready};
use kopsrun_cluster::machine::layout::ETCD_DATA;
use kopsrun_facts::api_route::former_address;
use kopsrun_facts::fence;
use kopsrun_facts::node;
use kopsrun_state::{ClusterHost, ClusterState, PlanOutcome, PlanResult};
use kopsrun_step_engine::cluster_site::ClusterSite;
use kopsrun_step_engine::{OperationError, groups};
use std::borrow::Cow;

/// Returns the nodes that the plan needs. A drain needs only its own node and the cordoned ones,
/// unless pods have to be placed on other nodes.
pub(super) fn select_nodes<'a>(
    site: &ClusterSite,
    options: &RemoveOptions,
    state: &'a ClusterState,
) -> PlanResult<Cow<'a, [Node]>> {
    if options.goal == RemoveGoal::Drain
        && let Some(own) = state.node_named(&options.node)?
    {
        let name = node::name(own);
        // A host with another name may turn out to be another node.
        let is_certain = site.inventory.has_host(&options.node)
            || node::host(site, std::slice::from_ref(own), name).is_none();
        if is_certain
            && survey_pods(options, name, Some(own), state)?
                .list_leaving()
                .is_empty()
        {
            let others = state
                .cordoned_nodes()?
                .filter(|other| node::name(other) != name);
            return Ok(others.chain([own]).cloned().collect());
        }
    }
    Ok(Cow::Borrowed(state.nodes()?))
}

/// Returns the inventory's name for `name`, which may be the name of a host or of a node.
pub(super) fn find_host_name(site: &ClusterSite, nodes: &[Node], name: &str) -> String {
    if site.inventory.has_host(name) {
        return name.to_owned();
    }
    node::host(site, nodes, name).unwrap_or_else(|| name.to_owned())
}

/// Groups the pods of the node `name`. `node` is `None` if an earlier run has deleted it.
pub(super) fn survey_pods(
    options: &RemoveOptions,
    name: &str,
    node: Option<&Node>,
    state: &ClusterState,
) -> PlanResult<PodSurvey> {
    let pods = state.pods_on(name, &options.drain.selector)?;
    Ok(options.drain.sort_pods(pods.to_vec(), node))
}

/// Returns the facts about the node, its roles and its machine. Those about its pods are still
/// empty. `options.node` must be the result of [`find_host_name`].
///
/// Refuses if it is unknown which node or which machine is meant. No other check means anything
/// then.
pub(super) fn identify_node(
    site: &ClusterSite,
    options: &RemoveOptions,
    nodes: &[Node],
    state: &ClusterState,
) -> PlanResult<RemoveFacts> {
    let host = state.host(&options.node);
    let is_removal = options.goal == RemoveGoal::Remove;
    let in_inventory = site.inventory.has_host(host.name);
    let node = node::find(site, nodes, host.name);
    // A removal continues without a node, because an earlier run may have deleted it.
    if !(in_inventory && is_removal) {
        node::require_node(site, nodes, host.name)?;
    }

    let readiness = match node {
        Some(node) if !options.machine_is_new && !options.kubelet_is_awaited => ready(node),
        _ => "Unknown",
    };
    let mut facts = RemoveFacts {
        node: node.map_or(host.name, node::name).to_owned(),
        there: node.is_some(),
        ready: readiness.to_owned(),
        is_control_plane: site.roles()(host.name).control_plane,
        member: groups::is_member(site, host.name),
        in_inventory,
        cordoned: node.and_then(cordoned_by),
        ..RemoveFacts::default()
    };

    if options.machine_is_new {
        // The machine can't be asked, so the inventory says whether the address has changed.
        facts.other_machine = true;
        let addresses = node.map(list_internal_addresses).unwrap_or_default();
        if !former_address::keep_if_unlisted(site, addresses.clone()).is_empty() {
            facts.former_address = addresses.into_iter().next();
        }
    } else if is_removal && in_inventory {
        identify_machine(site, host, node, nodes, &mut facts)?;
    } else if is_removal && node.is_some_and(is_unreachable) {
        facts.unreachable = Some(OperationError::new("it is not in the inventory"));
    }

    // After `etcd remove`, the host may have left the group with its data.
    let is_unlisted = facts.is_control_plane && !facts.member;
    if is_removal && is_unlisted && !options.replaced && !facts.machine_is_gone() {
        let has_data = host.has_path(&format!("{ETCD_DATA}/member")).attempt()?;
        facts.has_unlisted_etcd_data = has_data.unwrap_or(true);
    }

    if node.is_none() && !options.replaced {
        node::require_absent(site, nodes, host.name)?;
    }
    // Without its node, the machine may have been given to somebody else.
    facts.will_be_fenced = facts.unreachable.is_some()
        && node.is_some_and(is_unreachable)
        && !options.fenced
        && fence::has_device(site, host.name);
    Ok(facts)
}

/// Fills in whether the machine at the host's address is reachable, and whether it is the node's.
fn identify_machine(
    site: &ClusterSite,
    host: ClusterHost<'_>,
    node: Option<&Node>,
    nodes: &[Node],
    facts: &mut RemoveFacts,
) -> PlanResult<()> {
    if let Some(why) = host.why_unreachable()? {
        facts.unreachable = Some(why);
        return Ok(());
    }
    let Some(node) = node else {
        return refuse_machine_in_use(site, nodes, host);
    };

    let has_kubelet = host.has_kubelet();
    host.refuse_other_node(node)?;

    facts.other_machine = !(has_kubelet? && is_on(node, host.machine_id()?));
    let addresses = list_internal_addresses(node);
    if facts.other_machine && former_address::has_none_of(host.addresses()?, &addresses) {
        facts.former_address = addresses.into_iter().next();
    }
    Ok(())
}

fn list_internal_addresses(node: &Node) -> Vec<String> {
    let addresses = node::internal_addresses(node).use_to_refuse_or_wait();
    addresses.map(str::to_owned).collect()
}

/// Refuses a machine that another cluster uses by now, or that runs a node under a name and an
/// address that the inventory doesn't have. Such a node is in service, and wouldn't be drained.
fn refuse_machine_in_use(
    site: &ClusterSite,
    nodes: &[Node],
    host: ClusterHost<'_>,
) -> PlanResult<()> {
    if host.is_of_other_cluster()? {
        return Err(OperationError::new(format!(
            "the machine of {} belongs to another cluster; nothing was changed on it",
            host.name
        ))
        .hint("remove it from this inventory")
        .into());
    }

    let id = host.machine_id()?;
    let mut unlisted = node::list_unlisted(site, nodes).into_iter();
    let Some(node) = unlisted.find(|node| machine_id(node).use_to_refuse_or_wait() == Some(id))
    else {
        return Ok(());
    };

    let address = node::addresses(node).use_to_refuse_or_wait().next();
    Err(OperationError::new(format!(
        "the machine of {} runs the node {}, but the inventory doesn't link the two",
        host.name,
        node::name(node)
    ))
    .hint(format!(
        "set its `ip` in the inventory to {}, and try again",
        address.unwrap_or("the node's address")
    ))
    .into())
}
