//! Waits until a node is fit for work. "Ready" alone isn't: it flaps after a start, and the network and storage of the node come
//! back later than its kubelet.

use crate::engine::{StepFailure, WaitControl};
use crate::facts::workloads::describe_unready_pod;
use kopsrun_cluster::kube::{KubeClient, Pod, controller, is_ready, kubelet_version, pod_is_ready};
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// So many looks in a row have to find the node fit…
const SAMPLES: u32 = 4;
/// …with this long between them.
const BETWEEN: Duration = Duration::from_millis(750);
/// The class of pods without which a node can't do its work: network plugins, kube-proxy, storage drivers.
const CRITICAL: &str = "system-node-critical";

/// How long a node may take until it is fit: images of the network plugin are fetched.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct ReadyTimeout(pub Duration);

impl Default for ReadyTimeout {
    fn default() -> Self {
        Self(Duration::from_secs(600))
    }
}

/// What has to be true of a node beyond that it is ready.
#[derive(Debug, Clone, Default)]
pub struct ReadinessConditions {
    /// Its kubelet's version, like `v1.34.2`; empty: any.
    pub version: String,
    /// Storage drivers that it had before.
    pub drivers: Vec<String>,
    /// Its kubelet's last sign of life from before it was stopped: without a newer one, nothing is known of the node.
    pub heartbeat: Option<String>,
}

/// What keeps the node from being fit; none: it is.
pub async fn unmet_condition(
    kube: &KubeClient,
    name: &str,
    wanted: &ReadinessConditions,
) -> Result<Option<String>, StepFailure> {
    let Some(node) = kube.node(name).await? else {
        return Ok(Some(format!("there is no node {name}")));
    };
    if wanted.heartbeat.is_some() && kube.heartbeat(name).await? == wanted.heartbeat {
        return Ok(Some(format!(
            "the kubelet on {name} has not sent a heartbeat yet"
        )));
    }
    if !is_ready(&node) {
        return Ok(Some(format!("{name} is NotReady")));
    }
    let version = kubelet_version(&node).take_for_own_node();
    if !wanted.version.is_empty() && version != wanted.version {
        return Ok(Some(format!(
            "{name} runs {version}, not {}",
            wanted.version
        )));
    }
    if !wanted.drivers.is_empty() {
        let there = kube.drivers(name).await?;
        if let Some(driver) = wanted.drivers.iter().find(|d| !there.contains(d)) {
            return Ok(Some(format!(
                "the storage driver {driver} is not registered again yet"
            )));
        }
    }
    // Any tenant can give a DaemonSet that priority class, and would then hold up the work on every node.
    let pods = kube.pods_on(name, "").await?.keep_system_pods();
    let waits = pods.iter().find(|pod| critical(pod) && !pod_is_ready(pod));
    Ok(waits.map(describe_unready_pod))
}

fn critical(pod: &Pod) -> bool {
    let class = pod
        .spec
        .as_ref()
        .and_then(|s| s.priority_class_name.as_deref());
    class == Some(CRITICAL) && controller(pod).is_some_and(|(kind, _)| kind == "DaemonSet")
}

/// Returns when the node was found fit several times in a row.
pub(crate) async fn wait(
    kube: &KubeClient,
    name: &str,
    wanted: &ReadinessConditions,
    limit: Duration,
    wait: WaitControl<'_>,
) -> Result<(), StepFailure> {
    let (mut wait, mut in_a_row) = (wait.begin(name), 0);
    loop {
        // An API server may start anew meanwhile: that is no fault of the node.
        let unmet = unmet_condition(kube, name, wanted).await;
        match unmet.unwrap_or_else(|error| Some(error.message)) {
            None if in_a_row + 1 == SAMPLES => return Ok(()),
            None => {
                in_a_row += 1;
                wait.pause(BETWEEN, "it is Ready, and has to stay so")
                    .await?;
            }
            Some(why) if wait.duration() > limit => {
                return Err(StepFailure::new(format!(
                    "{name} isn't healthy after {} s: {why}",
                    limit.as_secs()
                ))
                .hint(format!(
                    "check journalctl -u kubelet on the node, and: kubectl describe node {name}"
                )));
            }
            Some(why) => {
                in_a_row = 0;
                wait.pause(BETWEEN / 3, &why).await?;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unready_pod_is_named_with_its_state() {
        let container = serde_json::json!({
            "name": "dns", "image": "", "imageID": "", "ready": false, "restartCount": 4,
            "state": { "waiting": { "reason": "CrashLoopBackOff" } },
        });
        let pod = serde_json::from_value(serde_json::json!({
            "metadata": { "namespace": "kube-system", "name": "coredns-1" },
            "spec": { "nodeName": "node4", "containers": [] },
            "status": { "containerStatuses": [container] },
        }));
        assert_eq!(
            describe_unready_pod(&pod.expect("a pod")),
            "the pod kube-system/coredns-1 is not Ready (CrashLoopBackOff)"
        );
    }
}
