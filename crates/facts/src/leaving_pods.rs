//! Sums over the pods that would leave some nodes. The pods of only a few nodes are in memory at a
//! time, however many nodes there are.

use crate::classify_pods::{
    AllowedLosses, PodAction, PodLoss, classify_pod, describe_owner, has_returned,
};
use crate::drain_outlook::{DrainOutlook, NodeEvictions};
use crate::node;
use crate::placement::PodPlacement;
use crate::pod_census::PodCensus;
use crate::volumes::ClaimedVolumes;
use crate::workloads::{has_finished, pod_label};
use futures::future::try_join_all;
use jiff::Timestamp;
use kopsrun_cluster::kube::{
    DisruptionBudget, KubeClient, Node, Pod, Redacted, WrittenBy, pod_is_ready,
};
use kopsrun_step_engine::OperationError;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use tokio::sync::OnceCell;

/// The number of nodes whose pods are listed at the same time.
pub const AT_ONCE: usize = 16;

/// The pods that can't be evicted without a loss.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct FragilePods(Vec<FragilePod>);

#[derive(Debug, Serialize, Deserialize)]
struct FragilePod {
    /// The pod as `namespace/name`.
    label: String,
    is_unmanaged: bool,
    has_emptydir: bool,
}

impl FragilePods {
    /// Lists the pods of the nodes `names` that match the label selector.
    pub async fn read(
        kube: &KubeClient,
        names: &[String],
        selector: &str,
    ) -> Result<Self, OperationError> {
        let mut fragile = Self::default();
        for chunk in names.chunks(AT_ONCE) {
            for pods in list_pods(kube, chunk, selector).await? {
                fragile.add_pods(&pods);
            }
        }
        Ok(fragile)
    }

    pub fn add_pods(&mut self, pods: &[Pod]) {
        for pod in pods {
            let is_refused = |allowed| matches!(classify_pod(pod, allowed), PodAction::Refuse(_));
            let is_unmanaged = is_refused(AllowedLosses {
                unmanaged: false,
                ..AllowedLosses::ALL
            });
            let has_emptydir = is_refused(AllowedLosses {
                emptydir: false,
                ..AllowedLosses::ALL
            });

            if is_unmanaged || has_emptydir {
                self.0.push(FragilePod {
                    label: pod_label(pod),
                    is_unmanaged,
                    has_emptydir,
                });
            }
        }
    }

    /// Returns the losses that are not allowed, each with its pod as `namespace/name`.
    pub fn list_losses(&self, allowed: AllowedLosses) -> Vec<(PodLoss, String)> {
        let mut losses = Vec::new();
        for pod in &self.0 {
            if pod.is_unmanaged && !allowed.unmanaged {
                losses.push((PodLoss::Unmanaged, pod.label.clone()));
            }
            if pod.has_emptydir && !allowed.emptydir {
                losses.push((PodLoss::EmptyDir, pod.label.clone()));
            }
        }
        losses
    }
}

/// The pods that leave some nodes if these are drained one after the other, and come back.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct LeavingPods {
    pub fragile: FragilePods,
    /// One of all pods that are alike, and every pod that would leave data behind on its node.
    pub samples: Redacted<Vec<Pod>>,
    /// The pods that fit on no other node, each with the reasons.
    pub stranded: Vec<String>,
    #[serde(default)]
    pub outlook: DrainOutlook,
}

/// The objects of the cluster that decide whether a pod may leave its node, and where it fits.
pub struct PodSurroundings<'a> {
    pub nodes: &'a [Node],
    pub budgets: &'a [DisruptionBudget],
    pub volumes: &'a ClaimedVolumes,
}

impl LeavingPods {
    /// Lists the pods of the nodes `names` that match the label selector. `keep_whole` gets the
    /// samples before they are redacted.
    pub async fn read(
        kube: &KubeClient,
        names: &[String],
        selector: &str,
        around: &PodSurroundings<'_>,
        keep_whole: impl FnOnce(&[Pod]),
    ) -> Result<Self, OperationError> {
        let by_name = around.nodes.iter().map(|node| (node::name(node), node));
        let by_name: BTreeMap<_, _> = by_name.collect();
        let census = OnceCell::new();
        let mut placement = None;

        let mut leaving = Self::default();
        let mut samples = Vec::new();
        let mut sampled = BTreeSet::new();
        for chunk in names.chunks(AT_ONCE) {
            for (name, mut pods) in chunk.iter().zip(list_pods(kube, chunk, selector).await?) {
                leaving.fragile.add_pods(&pods);
                let own_node = by_name.get(name.as_str()).copied();
                pods.retain(|pod| {
                    classify_pod(pod, AllowedLosses::ALL) == PodAction::Evict
                        && !has_returned(pod, own_node)
                });

                if let Some(own) = own_node {
                    let now = Timestamp::now();
                    leaving.outlook.add_stuck_pods(own, &pods, now);
                    leaving
                        .outlook
                        .add_broken_budgets(own, &pods, around.budgets, now);
                }

                // Read all pods of the cluster only when the first pod has to move.
                if placement.is_none() && !pods.is_empty() {
                    let read = || PodCensus::read(kube, around.volumes);
                    let census = census.get_or_try_init(read).await?;
                    placement = Some(PodPlacement::new(around.nodes, census, around.volumes));
                }
                if let Some((placement, census)) = placement.as_ref().zip(census.get())
                    && let Some(own) = own_node
                {
                    let stranded = placement.find_stranded(&pods, name, true);
                    let evictions =
                        NodeEvictions::new(own, &pods, stranded, around.budgets, placement, census);
                    leaving.outlook.add_node(&evictions, around.budgets, census);
                    let stranded = evictions.stranded.into_iter();
                    leaving.stranded.extend(stranded.map(|pod| pod.description));
                }

                samples.extend(pods.into_iter().filter(|pod| {
                    sampled.insert(make_sample_key(pod, around.budgets))
                        || around.volumes.has_unpinned(pod)
                }));
            }
        }

        keep_whole(&samples);
        leaving.samples = Redacted::new(samples);
        Ok(leaving)
    }
}

/// Returns the pods of each node, in the order of `names`.
async fn list_pods(
    kube: &KubeClient,
    names: &[String],
    selector: &str,
) -> Result<Vec<Vec<Pod>>, OperationError> {
    let lists = try_join_all(names.iter().map(|name| kube.pods_on(name, selector))).await?;
    Ok(lists
        .into_iter()
        .map(WrittenBy::use_for_this_object_only)
        .collect())
}

/// Returns the key by which pods are sampled. Pods with the same key add the same notes to a plan,
/// unless they have data on their node.
fn make_sample_key<'a>(
    pod: &Pod,
    budgets: &'a [DisruptionBudget],
) -> (String, [bool; 2], Vec<&'a str>) {
    let guards = budgets.iter().filter(|budget| budget.guards(pod));
    (
        describe_owner(pod),
        [pod_is_ready(pod), has_finished(pod)],
        guards.map(DisruptionBudget::name).collect(),
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_objects::make_pod;
    use serde_json::json;

    #[test]
    fn a_pod_with_two_losses_needs_consent_to_both() {
        let mut pod = make_pod(
            "db",
            "a",
            json!({ "volumes": [{ "name": "s", "emptyDir": {} }] }),
        );
        pod.metadata.owner_references = None;
        let mut fragile = FragilePods::default();
        fragile.add_pods(&[pod, make_pod("web", "a", json!({}))]);

        let list_losses = |unmanaged, emptydir| {
            fragile.list_losses(AllowedLosses {
                emptydir,
                unmanaged,
            })
        };

        let label = "default/db-a".to_owned();
        assert_eq!(
            list_losses(false, true),
            [(PodLoss::Unmanaged, label.clone())]
        );
        assert_eq!(list_losses(true, false), [(PodLoss::EmptyDir, label)]);
        assert_eq!(list_losses(false, false).len(), 2);
        assert!(list_losses(true, true).is_empty());
    }
}
