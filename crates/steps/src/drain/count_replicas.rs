//! Counts the pods of a Deployment while some are detached, and finds why a successor is not Ready.
//! No I/O.

use kopsrun_cluster::kube::{Pod, is_detached, pod_is_ready};
use kopsrun_facts::surge::SurgeSettings;
use kopsrun_facts::workloads::{has_finished, is_terminating, is_unschedulable, list_containers};
use std::time::Duration;

/// The kubelet's reasons for a container that would not start without the old pod either.
const START_FAILURES: [&str; 5] = [
    "CreateContainerConfigError",
    "ErrImageNeverPull",
    "ErrImagePull",
    "ImagePullBackOff",
    "InvalidImageName",
];

/// The pods of one Deployment that have not ended.
pub(super) struct ReplicaPods {
    pub(super) attached: Vec<Pod>,
    pub(super) detached: Vec<Pod>,
}

impl ReplicaPods {
    pub(super) fn new(mut pods: Vec<Pod>) -> Self {
        pods.retain(|pod| !has_finished(pod) && !is_terminating(pod));
        let (detached, attached) = pods.into_iter().partition(is_detached);
        Self { attached, detached }
    }

    /// Counts the Ready pods that will stay.
    pub(super) fn count_ready(&self) -> usize {
        self.attached.iter().filter(|pod| pod_is_ready(pod)).count()
    }

    /// Counts the Ready pods that must be there when the detached ones have left.
    pub(super) fn count_needed(&self, settings: &SurgeSettings) -> usize {
        (self.count_ready() + self.detached.len()).min(settings.replicas)
    }

    /// Counts the pods that may still be detached. A rollout may be using the extra pods.
    pub(super) fn count_room(&self, settings: &SurgeSettings) -> usize {
        let of_rollout = self.attached.len().saturating_sub(settings.replicas);
        let taken = of_rollout + self.detached.len();
        settings.max_surge.saturating_sub(taken)
    }
}

/// A sign that a successor will not become Ready. The worst comes last.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum SuccessorFault {
    NotCreated,
    Unschedulable,
    /// The old pod may be the cause, for example by a lock.
    Crashes,
    CannotStart,
}

impl SuccessorFault {
    /// Returns the fault of a successor that is not Ready, or `None` if it may just need time.
    pub(super) fn find(pod: &Pod) -> Option<Self> {
        let mut reasons = list_containers(pod)
            .filter_map(|one| one.state.as_ref()?.waiting.as_ref()?.reason.as_deref());
        let mut statuses = pod.status.iter();
        let is_preempting = statuses.any(|status| status.nominated_node_name.is_some());

        if reasons.any(|reason| START_FAILURES.contains(&reason)) {
            Some(Self::CannotStart)
        } else if list_containers(pod).any(|one| one.restart_count > 1) {
            Some(Self::Crashes)
        } else {
            (is_unschedulable(pod) && !is_preempting).then_some(Self::Unschedulable)
        }
    }

    /// Returns how long the fault may last. A new controller manager fills its caches first, and a
    /// kubelet repeats a pull twice within a minute.
    pub(super) fn patience(self) -> Duration {
        Duration::from_secs(match self {
            Self::Unschedulable => 10,
            Self::NotCreated | Self::Crashes => 30,
            Self::CannotStart => 60,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use kopsrun_cluster::kube::TEMPLATE_HASH;
    use kopsrun_facts::test_objects::make_replica;
    use serde_json::{from_value, json};

    /// `kinds` has a letter for each pod: Ready, starting, detached or terminating.
    fn count(kinds: &str, replicas: usize, max_surge: usize) -> [usize; 3] {
        let pods = kinds.chars().map(|kind| {
            let mut pod = make_replica("web", "a", json!({}));
            let labels = pod.metadata.labels.get_or_insert_default();
            match kind {
                'd' => drop(labels.insert(TEMPLATE_HASH.into(), "kopsrun-leaving".into())),
                's' => pod.status = None,
                't' => {
                    pod.metadata.deletion_timestamp =
                        from_value(json!("2027-01-01T00:00:00Z")).ok();
                }
                _ => {}
            }
            pod
        });
        let pods = ReplicaPods::new(pods.collect());
        let settings =
            json!({ "replicas": replicas, "max_surge": max_surge, "is_turned_off": false });
        let settings = from_value(settings).expect("settings");
        [
            pods.count_ready(),
            pods.count_needed(&settings),
            pods.count_room(&settings),
        ]
    }

    #[test]
    fn detached_pods_and_a_rollout_share_the_extra_pods() {
        assert_eq!(count("r", 1, 1), [1, 1, 1]);
        assert_eq!(count("d", 1, 1), [0, 1, 0]);
        assert_eq!(count("dr", 1, 1), [1, 1, 0]);
        assert_eq!(count("tr", 1, 1), [1, 1, 1]);
        assert_eq!(count("rs", 1, 1), [1, 1, 0]);
        assert_eq!(count("drsr", 3, 2), [2, 3, 1]);
        assert_eq!(
            count("rs", 2, 1),
            [1, 1, 1],
            "a broken replica is not awaited"
        );
    }

    #[test]
    fn a_successor_that_only_needs_time_has_no_fault() {
        let find = |status| {
            let mut pod = make_replica("web", "a", json!({}));
            pod.status = from_value(status).expect("a status");
            SuccessorFault::find(&pod)
        };
        let waits = |reason: &str, restarts: u8| {
            let container =
                json!({ "restartCount": restarts, "state": { "waiting": { "reason": reason } } });
            find(json!({ "initContainerStatuses": [container] }))
        };
        assert_eq!(waits("ContainerCreating", 1), None);
        assert_eq!(waits("CrashLoopBackOff", 2), Some(SuccessorFault::Crashes));
        assert_eq!(waits("ErrImagePull", 0), Some(SuccessorFault::CannotStart));

        let mut pending = json!({ "conditions": [{ "type": "PodScheduled", "status": "False", "reason": "Unschedulable" }] });
        assert_eq!(find(pending.clone()), Some(SuccessorFault::Unschedulable));
        pending["nominatedNodeName"] = json!("b");
        assert_eq!(find(pending), None);
    }
}
