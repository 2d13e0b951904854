//! Decides which pods of a node are evicted, which stay, and which need the operator's consent.

use crate::workloads::{has_finished, pod_label};
use kopsrun_cluster::kube::{Node, Pod, controller, cordoned_at};

/// The losses that the operator has accepted.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct AllowedLosses {
    /// Evict pods although the data in their emptyDir volumes is lost.
    pub emptydir: bool,
    /// Evict pods although no controller recreates them.
    pub unmanaged: bool,
}

impl AllowedLosses {
    pub const ALL: Self = Self {
        emptydir: true,
        unmanaged: true,
    };
}

/// The treatment of a pod when its node is drained.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PodAction {
    Evict,
    /// The pod belongs to the node (a static or DaemonSet pod), and would come back if evicted.
    Stay,
    /// The eviction would cause a loss that the operator has not accepted.
    Refuse(PodLoss),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum PodLoss {
    EmptyDir,
    Unmanaged,
}

/// Returns true if a kubelet has created the pod, to show one of its static pods.
pub(crate) fn is_mirror_pod(pod: &Pod) -> bool {
    let annotations = pod.metadata.annotations.as_ref();
    annotations.is_some_and(|all| all.contains_key("kubernetes.io/config.mirror"))
}

pub fn classify_pod(pod: &Pod, consent: AllowedLosses) -> PodAction {
    if is_mirror_pod(pod) {
        return PodAction::Stay;
    }
    // A finished pod has nothing left to lose.
    if has_finished(pod) {
        return PodAction::Evict;
    }

    let owner = controller(pod);
    match &owner {
        Some((kind, _)) if kind == "DaemonSet" => return PodAction::Stay,
        None if !consent.unmanaged => return PodAction::Refuse(PodLoss::Unmanaged),
        _ => {}
    }

    let volumes = pod.spec.as_ref().and_then(|s| s.volumes.as_ref());
    let mut directories = volumes
        .into_iter()
        .flatten()
        .filter_map(|volume| volume.empty_dir.as_ref());
    // An emptyDir in memory doesn't count: it holds nothing that would survive a reboot.
    let emptydir =
        directories.any(|directory| directory.medium.as_deref().is_none_or(str::is_empty));
    if emptydir && !consent.emptydir {
        PodAction::Refuse(PodLoss::EmptyDir)
    } else {
        PodAction::Evict
    }
}

/// Returns true if the pod's controller may put its successor on the same node although that is
/// cordoned. The operators of network plugins are such pods.
pub fn ignores_cordon(pod: &Pod) -> bool {
    let mut tolerations = pod
        .spec
        .iter()
        .flat_map(|spec| spec.tolerations.iter().flatten());
    controller(pod).is_some()
        && tolerations.any(|toleration| {
            matches!(
                toleration.key.as_deref(),
                None | Some("" | "node.kubernetes.io/unschedulable")
            ) && matches!(toleration.effect.as_deref(), None | Some("" | "NoSchedule"))
        })
}

/// Returns true if the pod has come to its node although that was cordoned. Each eviction would
/// create another such pod there. kubectl also evicts only the pods that existed when the drain began.
pub fn has_returned(pod: &Pod, node: Option<&Node>) -> bool {
    let created = pod.metadata.creation_timestamp.as_ref().map(|time| time.0);
    let cordoned = node.and_then(cordoned_at);
    cordoned.is_some() && created >= cordoned && ignores_cordon(pod)
}

/// Returns the pod's controller, such as `Deployment default/web`, or the pod if it has none.
pub fn describe_owner(pod: &Pod) -> String {
    match controller(pod) {
        Some((kind, name)) => format!(
            "{kind} {}/{name}",
            pod.metadata.namespace.as_deref().unwrap_or_default()
        ),
        None => pod_label(pod),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    fn pod(owner: &str, more: &Value) -> Pod {
        let mut pod = json!({
            "apiVersion": "v1", "kind": "Pod",
            "metadata": { "name": "a", "ownerReferences": [] },
            "spec": { "containers": [], "volumes": [] },
            "status": { "phase": "Running" },
        });
        if !owner.is_empty() {
            pod["metadata"]["ownerReferences"] = json!([{
                "apiVersion": "apps/v1", "kind": owner, "name": "x", "uid": "1", "controller": true,
            }]);
        }
        for (path, value) in more.as_object().expect("an object") {
            *pod.pointer_mut(path).expect("a place") = value.clone();
        }
        serde_json::from_value(pod).expect("a pod")
    }

    #[test]
    fn nothing_is_lost_without_consent() {
        let none = AllowedLosses::default();
        let all = AllowedLosses::ALL;
        let scratch = json!({ "/spec/volumes": [{ "name": "s", "emptyDir": {} }] });
        let ended = json!({ "/status/phase": "Succeeded", "/spec/volumes": [{ "name": "s", "emptyDir": {} }] });
        let nothing = json!({});

        for (owner, more, without, with) in [
            ("ReplicaSet", &nothing, PodAction::Evict, PodAction::Evict),
            ("DaemonSet", &scratch, PodAction::Stay, PodAction::Stay),
            (
                "",
                &nothing,
                PodAction::Refuse(PodLoss::Unmanaged),
                PodAction::Evict,
            ),
            (
                "StatefulSet",
                &scratch,
                PodAction::Refuse(PodLoss::EmptyDir),
                PodAction::Evict,
            ),
            ("Job", &ended, PodAction::Evict, PodAction::Evict),
        ] {
            let pod = pod(owner, more);
            assert_eq!(classify_pod(&pod, none), without, "{owner}");
            assert_eq!(classify_pod(&pod, all), with, "{owner}");
        }

        let mut mirror = pod("", &nothing);
        mirror.metadata.annotations =
            Some([("kubernetes.io/config.mirror".to_owned(), "1".to_owned())].into());
        assert_eq!(classify_pod(&mirror, all), PodAction::Stay);
    }

    #[test]
    fn an_emptydir_in_memory_is_no_loss() {
        let classify = |directory: Value| {
            let mut pod = pod("ReplicaSet", &json!({}));
            let spec =
                json!({ "containers": [], "volumes": [{ "name": "a", "emptyDir": directory }] });
            pod.spec = serde_json::from_value(spec).expect("a spec");
            classify_pod(&pod, AllowedLosses::default())
        };
        assert_eq!(classify(json!({ "medium": "Memory" })), PodAction::Evict);
        assert_eq!(classify(json!({})), PodAction::Refuse(PodLoss::EmptyDir));
    }
}
