//! The state of a node before it was replaced. Its successor gets its labels and taints.

use super::inherited_marks::InheritedMarks;
use crate::engine::PlanPart;
use crate::engine::cluster_site::ClusterSite;
use crate::engine::{RunContext, StepFailure};
use crate::facts::api_route::former_address;
use crate::facts::node;
use crate::facts::node::rewrite_settings::NodeNames;
use crate::facts::settings::items;
use crate::steps::maintenance_cordon;
use jiff::{SignedDuration, Timestamp};
use kopsrun_cluster::kube::{KubeClient, Node};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// The file of a run record that holds the [`ReplacedNode`].
const BEFORE: &str = "node.json";
/// After this time, a node in service no longer counts as the work of an interrupted run.
const MAX_INTERRUPTED_AGE: SignedDuration = SignedDuration::from_hours(24);

/// The state of a node, recorded before the node is deleted because nothing else keeps it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ReplacedNode {
    pub(crate) node: String,
    /// The UID of the Node object. An object with another UID is the new node.
    pub(crate) uid: String,
    #[serde(flatten)]
    pub(super) inherited: InheritedMarks,
    /// The name of the node in Kubernetes. `node` is its name in the inventory.
    #[serde(default)]
    name: String,
    /// The node's InternalIP addresses.
    #[serde(default)]
    addresses: Vec<String>,
    /// The start of the first attempt to replace the node.
    #[serde(default)]
    since: Timestamp,
}

/// Returns the state of `node` before the first run that replaces it: its current state, or the
/// one that an interrupted run has recorded. `successor` is the host that takes its place.
pub(crate) async fn state_before_replacement(
    cx: &RunContext,
    kube: &KubeClient,
    node: &str,
    successor: &str,
    now: Option<&Node>,
) -> Result<ReplacedNode, StepFailure> {
    let earlier = cx
        .find_node_intent(BEFORE, node, |before: &ReplacedNode| &before.node)
        .await?;
    let counts = match (&earlier, now) {
        // The old node is still there, and its labels may have changed since.
        (Some(earlier), Some(now)) if now.metadata.uid.as_ref() == Some(&earlier.uid) => false,
        // This run doesn't create a node of this name, so the existing one is the one that leaves.
        (Some(_), Some(_)) if successor != node => false,
        (Some(earlier), Some(now))
            if !maintenance_cordon::is_held(now)
                && Timestamp::now().duration_since(earlier.since) > MAX_INTERRUPTED_AGE =>
        {
            false
        }
        // If the successor's machine is gone too, the successor is the node to replace now.
        (Some(_), Some(now)) => match cx.site.host(node).await {
            Ok(machine) => node::runs_on_machine(now, &machine).await?,
            Err(_) => false,
        },
        _ => true,
    };
    if counts && let Some(earlier) = earlier {
        return Ok(earlier);
    }

    let inherited = match now {
        Some(now) => read_inherited(kube, now).await?,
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
            .flat_map(|object| node::internal_addresses(object).take_to_confirm())
            .map(str::to_owned)
            .collect(),
        since: Timestamp::now(),
    })
}

/// Reads what the successor inherits. The node is fetched again, because `listed` comes from a list
/// of nodes, which has no managed fields.
async fn read_inherited(kube: &KubeClient, listed: &Node) -> Result<InheritedMarks, StepFailure> {
    let name = node::name(listed);
    let path = format!("/apis/storage.k8s.io/v1/csinodes/{name}");
    // Trust only kube-system: a tenant may be able to write in another namespace.
    let healing = kube.config_map("kube-system", node::HEALING_CONFIG_MAP);
    let (whole, storage, healing) = tokio::try_join!(kube.node(name), kube.object(&path), healing)?;
    let healing =
        healing.and_then(|map| serde_json::from_str(map.data?.get(node::HEALING_KEY)?).ok());

    let storage = storage.unwrap_or_default();
    let keys = items(&storage["spec"]["drivers"]).flat_map(|driver| items(&driver["topologyKeys"]));
    let keys: Vec<&str> = keys.filter_map(|key| key.as_str()).collect();
    Ok(InheritedMarks::from_node(
        whole.as_ref().unwrap_or(listed),
        &keys,
        &healing.unwrap_or_default(),
    ))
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
    pub(crate) async fn former_addresses(&self, cx: &RunContext) -> BTreeSet<String> {
        match cx.site.host(&self.node).await {
            Ok(machine) => former_address::find(&cx.site, &machine, self.addresses.clone()).await,
            // The host key may be unconfirmed, so the plan relies on the inventory.
            Err(_) if cx.mode.plan_only => {
                former_address::keep_if_unlisted(&cx.site, self.addresses.clone())
            }
            Err(_) => BTreeSet::new(),
        }
    }

    /// Adds this state to the plan, so that it is recorded before the first change.
    pub(crate) fn add_as_intent(&self, part: PlanPart) -> PlanPart {
        part.with_intent(BEFORE, Some(&self.node), self)
    }
}
