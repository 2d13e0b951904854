//! Waits until a node is healthy. The Ready condition alone isn't enough: it flaps after a start,
//! and the node's network and storage come back later than its kubelet.

use kopsrun_cluster::kube::{KubeClient, Pod, controller, is_ready, kubelet_version, pod_is_ready};
use kopsrun_facts::workloads::describe_unready_pod;
use kopsrun_step_engine::hint::quote_value;
use kopsrun_step_engine::{OperationError, WaitControl};
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// The number of consecutive checks that must find the node healthy.
const CHECKS_IN_A_ROW: u32 = 4;
/// The interval between those checks.
const CHECK_PAUSE: Duration = Duration::from_millis(750);
/// The priority class of the pods that a node needs to work: network plugins, kube-proxy and
/// storage drivers.
pub(crate) const CRITICAL: &str = "system-node-critical";

/// The time that a node may take to become healthy, including the pull of network plugin images.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct ReadyTimeout(pub Duration);

impl Default for ReadyTimeout {
    fn default() -> Self {
        Self(Duration::from_secs(600))
    }
}

/// The conditions that a node must meet in addition to being Ready.
#[derive(Debug, Clone, Default)]
pub struct ReadinessConditions {
    /// The required kubelet version, such as `v1.34.2`. Empty accepts any version.
    pub version: String,
    /// The storage drivers that the node had before, and that must be registered again.
    pub drivers: Vec<String>,
    /// The kubelet's last heartbeat before it was stopped. The node's status is outdated until
    /// there is a newer one.
    pub heartbeat: Option<String>,
}

/// Returns the reason why the node isn't healthy, or `None` if it is.
pub async fn unmet_condition(
    kube: &KubeClient,
    name: &str,
    wanted: &ReadinessConditions,
) -> Result<Option<String>, OperationError> {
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

    let version = kubelet_version(&node).use_for_this_node_only();
    if !wanted.version.is_empty() && version != wanted.version {
        return Ok(Some(format!(
            "{name} runs {version}, not {}",
            wanted.version
        )));
    }
    if !wanted.drivers.is_empty() {
        let registered = kube.drivers(name).await?;
        if let Some(driver) = wanted.drivers.iter().find(|d| !registered.contains(d)) {
            return Ok(Some(format!(
                "the storage driver {driver} is not registered again yet"
            )));
        }
    }

    // Check only system pods: any tenant can give a DaemonSet the critical priority class, and
    // could then block the operation on every node.
    let pods = kube.pods_on(name, "").await?.keep_system_pods();
    let unready = pods.iter().find(|pod| critical(pod) && !pod_is_ready(pod));
    Ok(unready.map(describe_unready_pod))
}

fn critical(pod: &Pod) -> bool {
    let class = pod
        .spec
        .as_ref()
        .and_then(|s| s.priority_class_name.as_deref());
    class == Some(CRITICAL) && controller(pod).is_some_and(|(kind, _)| kind == "DaemonSet")
}

/// Waits until the node is healthy in several consecutive checks.
pub async fn wait(
    kube: &KubeClient,
    name: &str,
    wanted: &ReadinessConditions,
    limit: Duration,
    wait: WaitControl<'_>,
) -> Result<(), OperationError> {
    let mut wait = wait.begin(name);
    let mut in_a_row = 0;
    loop {
        // Retry after errors: an API server may restart meanwhile, which is no fault of the node.
        let unmet = unmet_condition(kube, name, wanted).await;
        match unmet.unwrap_or_else(|error| Some(error.message)) {
            None if in_a_row + 1 == CHECKS_IN_A_ROW => return Ok(()),
            None => {
                in_a_row += 1;
                wait.pause(CHECK_PAUSE, "it is Ready, and has to stay so")
                    .await?;
            }
            Some(why) if wait.duration() > limit => {
                return Err(OperationError::new(format!(
                    "{name} isn't healthy after {} s: {why}",
                    limit.as_secs()
                ))
                .hint(format!(
                    "check journalctl -u kubelet on the node, and: kubectl describe node {}",
                    quote_value(name)
                )));
            }
            Some(why) => {
                in_a_row = 0;
                wait.pause(CHECK_PAUSE / 3, &why).await?;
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
