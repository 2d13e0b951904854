//! The state of a node before it was replaced. Its successor gets its labels and taints.

use super::inherited_marks::InheritedMarks;
use crate::maintenance_cordon;
use jiff::{SignedDuration, Timestamp};
use kopsrun_cluster::kube::Node;
use kopsrun_facts::api_route::former_address;
use kopsrun_facts::node;
use kopsrun_facts::node::rewrite_settings::NodeNames;
use kopsrun_state::{ClusterState, PlanOutcome, PlanResult};
use kopsrun_step_engine::cluster_site::ClusterSite;
use kopsrun_step_engine::{PlanPart, RunContext};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// The file of a run record that holds the [`ReplacedNode`].
const BEFORE: &str = "node.json";
/// After this time, a node in service no longer counts as the work of an interrupted run.
const MAX_INTERRUPTED_AGE: SignedDuration = SignedDuration::from_hours(24);

/// The state of a node, recorded before the node is deleted because nothing else keeps it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplacedNode {
    pub node: String,
    /// The UID of the Node object. An object with another UID is the new node.
    pub uid: String,
    #[serde(flatten)]
    pub(super) inherited: InheritedMarks,
    /// The name of the node in Kubernetes. `node` is its name in the inventory.
    #[serde(default)]
    name: String,
    /// The node's InternalIP addresses.
    #[serde(default)]
    addresses: Vec<String>,
    /// The version that its kubelet has reported, or empty.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub version: String,
    /// The start of the first attempt to replace the node.
    #[serde(default)]
    since: Timestamp,
}

/// Returns the state of `node` before the first run that replaces it: its current state, or the
/// one that an interrupted run has recorded. `successor` is the host that takes its place.
pub fn state_before_replacement(
    node: &str,
    successor: &str,
    now: Option<&Node>,
    state: &ClusterState,
) -> PlanResult<ReplacedNode> {
    let earlier = state.node_intent(BEFORE, node, |before: &ReplacedNode| &before.node)?;
    let counts = match (earlier, now) {
        // The old node is still there, and its labels may have changed since.
        (Some(earlier), Some(now)) if now.metadata.uid.as_ref() == Some(&earlier.uid) => false,
        // This run doesn't create a node of this name, so the existing one is the one that leaves.
        (Some(_), Some(_)) if successor != node => false,
        (Some(earlier), Some(now))
            if !maintenance_cordon::is_held(now)
                && state.now().duration_since(earlier.since) > MAX_INTERRUPTED_AGE =>
        {
            false
        }
        // If the successor's machine is gone too, the successor is the node to replace now.
        (Some(_), Some(now)) => {
            let host = state.host(node);
            host.why_unreachable()?.is_none() && host.runs_node(now)?
        }
        _ => true,
    };
    if counts && let Some(earlier) = earlier {
        return Ok(earlier.clone());
    }

    let inherited = match now {
        Some(now) => InheritedMarks::from_node(state.node_details(now)?),
        None => InheritedMarks::default(),
    };
    Ok(ReplacedNode {
        node: node.to_owned(),
        uid: now
            .and_then(|node| node.metadata.uid.clone())
            .unwrap_or_default(),
        name: now.map_or(node, node::name).to_owned(),
        inherited,
        addresses: now
            .into_iter()
            .flat_map(|object| node::internal_addresses(object).use_with_cross_check())
            .map(str::to_owned)
            .collect(),
        version: now
            .and_then(|node| node::parse_kubelet_version(node).ok())
            .map_or_else(String::new, |version| format!("v{version}")),
        since: state.now(),
    })
}

impl ReplacedNode {
    pub(super) fn names(&self, site: &ClusterSite) -> NodeNames {
        NodeNames {
            name: self.name.clone(),
            address: self
                .addresses
                .first()
                .cloned()
                .or_else(|| node::address(site, &self.node))
                .unwrap_or_default(),
            second_address: self.addresses.get(1).cloned().unwrap_or_default(),
        }
    }

    /// Returns the old node's addresses if the machine that now has its name has different ones.
    /// Otherwise the set is empty.
    pub fn former_addresses(
        &self,
        cx: &RunContext,
        state: &ClusterState,
    ) -> PlanResult<BTreeSet<String>> {
        let former = state.host(&self.node).former_addresses(&self.addresses);
        Ok(match former.attempt()? {
            Ok(former) => former.clone(),
            // The host key may be unconfirmed, so the plan relies on the inventory.
            Err(_) if cx.mode.plan_only => {
                former_address::keep_if_unlisted(&cx.site, self.addresses.clone())
            }
            // A machine that is unreachable doesn't show that the address has changed.
            Err(_) => BTreeSet::new(),
        })
    }

    /// Adds this state to the plan, so that it is recorded before the first change.
    pub fn add_as_intent(&self, part: PlanPart) -> PlanPart {
        part.with_intent(BEFORE, Some(&self.node), self)
    }
}
