//! What a node was like before it was replaced. Its successor gets its labels and taints.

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

/// The file of a run that has it.
const BEFORE: &str = "node.json";
/// After so long, a node in service is no longer taken for the work of an interrupted run.
const STALE: SignedDuration = SignedDuration::from_hours(24);

/// Written down before the node is deleted, because nothing else remembers it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ReplacedNode {
    pub(crate) node: String,
    /// The id of its object: one that has another is the new node.
    pub(crate) uid: String,
    #[serde(flatten)]
    pub(super) inherited: InheritedMarks,
    /// In Kubernetes.
    #[serde(default)]
    name: String,
    /// Its InternalIPs.
    #[serde(default)]
    addresses: Vec<String>,
    /// When the first try began.
    #[serde(default)]
    since: Timestamp,
}

/// What the node was like before the first run that replaces it: as it is now, or as an interrupted run has written it down.
/// `successor`: the host that takes its place.
pub(crate) async fn state_before_replacement(
    cx: &RunContext,
    kube: &KubeClient,
    (node, successor): (&str, &str),
    now: Option<&Node>,
) -> Result<ReplacedNode, StepFailure> {
    let earlier = cx
        .find_node_intent((BEFORE, node), |before: &ReplacedNode| &before.node)
        .await?;
    let counts = match (&earlier, now) {
        // The old node is still there, and its labels may have changed since.
        (Some(earlier), Some(now)) if now.metadata.uid.as_ref() == Some(&earlier.uid) => false,
        // The node that has this name now is not what this run makes, so it is the one that leaves.
        (Some(_), Some(_)) if successor != node => false,
        (Some(earlier), Some(now))
            if !maintenance_cordon::is_held(now)
                && Timestamp::now().duration_since(earlier.since) > STALE =>
        {
            false
        }
        // A successor whose machine is gone in its turn is the next one to be replaced.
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
            .flat_map(|one| node::internal_addresses(one).take_to_confirm())
            .map(str::to_owned)
            .collect(),
        since: Timestamp::now(),
    })
}

/// `listed` comes from a list of nodes, which has no managed fields.
async fn read_inherited(kube: &KubeClient, listed: &Node) -> Result<InheritedMarks, StepFailure> {
    let name = node::name(listed);
    let path = format!("/apis/storage.k8s.io/v1/csinodes/{name}");
    // Whoever can write in another namespace may be a tenant.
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

    /// Those that it had, if the machine that has its name now has others.
    pub(crate) async fn former_addresses(&self, cx: &RunContext) -> BTreeSet<String> {
        match cx.site.host(&self.node).await {
            Ok(machine) => former_address::find(&cx.site, &machine, self.addresses.clone()).await,
            // Its host key may be unconfirmed: the plan goes by the inventory.
            Err(_) if cx.mode.plan_only => {
                former_address::keep_if_unlisted(&cx.site, self.addresses.clone())
            }
            Err(_) => BTreeSet::new(),
        }
    }

    /// To be written down before the first change.
    pub(crate) fn add_as_intent(&self, part: PlanPart) -> PlanPart {
        part.with_intent(BEFORE, Some(&self.node), self)
    }
}
