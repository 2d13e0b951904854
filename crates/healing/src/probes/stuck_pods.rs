//! The check `pods`, which detects a node that is Ready but starts no pods.

use crate::policy::CheckResult;
use jiff::{SignedDuration, Timestamp};
use kopsrun_cluster::kube::{KubeClient, KubeError, Pod, controller};
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Time limit for the test pod to get a sandbox. The whole reconcile pass waits for it.
const START_LIMIT: Duration = Duration::from_secs(20);
const PAUSE: Duration = Duration::from_secs(1);
/// The time for which the result of a test pod is reused.
const RESULT_AGE: Duration = Duration::from_mins(1);
const LABEL: &str = "heal.kopsrun.io/test";

/// Runs the check `pods`. A tenant can make their own pods wait, so waiting pods only raise a
/// suspicion. A test pod then decides.
pub(super) struct PodStartProber {
    /// The namespace for test pods. `None` if this daemon changes nothing; the suspicion alone then
    /// fails the check.
    namespace: Option<String>,
    /// The time at which the last test pod ended and whether it got a sandbox, by node.
    results: Mutex<BTreeMap<String, (Instant, bool)>>,
}

impl PodStartProber {
    pub(super) fn new(namespace: Option<String>) -> Self {
        Self {
            namespace,
            results: Mutex::default(),
        }
    }

    pub(super) async fn probe(
        &self,
        kube: &KubeClient,
        node: &str,
        limit: SignedDuration,
    ) -> CheckResult {
        let is_stuck = async {
            let pods = kube.pods_on(node, "").await?.use_with_cross_check();
            Ok::<_, KubeError>(are_pods_stuck(&pods, limit) && !self.starts_pods(kube, node).await?)
        };
        match is_stuck.await {
            Ok(false) => CheckResult::Fine,
            Ok(true) => CheckResult::Bad(format!("new pods have not started for {limit:#}")),
            Err(error) => CheckResult::Broken(error.to_string()),
        }
    }

    /// Returns true if a test pod gets a sandbox on the node, and false if it doesn't or if this
    /// daemon may not create one.
    async fn starts_pods(&self, kube: &KubeClient, node: &str) -> Result<bool, KubeError> {
        let Some(namespace) = &self.namespace else {
            return Ok(false);
        };
        let results = || self.results.lock().unwrap_or_else(PoisonError::into_inner);
        results().retain(|_, (at, _)| at.elapsed() < RESULT_AGE);
        if let Some((_, has_started)) = results().get(node) {
            return Ok(*has_started);
        }

        let pod = make_test_pod(namespace, node);
        // A daemon that was killed may have left its test pod behind.
        kube.force_delete_pod(&pod).await?;
        kube.create_pod(&pod).await?;
        let has_started = wait_for_sandbox(kube, node, namespace).await;
        kube.force_delete_pod(&pod).await?;

        let has_started = has_started?;
        results().insert(node.to_owned(), (Instant::now(), has_started));
        Ok(has_started)
    }
}

/// Builds the test pod. Only its sandbox matters, so its image doesn't exist and it runs nothing.
fn make_test_pod(namespace: &str, node: &str) -> Pod {
    let pod = json!({
        "metadata": { "name": format!("kopsrun-heal-test-{node}"), "namespace": namespace, "labels": { LABEL: "" } },
        "spec": {
            "nodeName": node,
            "tolerations": [{ "operator": "Exists" }],
            "automountServiceAccountToken": false,
            "activeDeadlineSeconds": 120,
            "securityContext": { "runAsNonRoot": true, "runAsUser": 65535, "seccompProfile": { "type": "RuntimeDefault" } },
            "containers": [{
                "name": "test",
                "image": "localhost/kopsrun/none:1",
                "imagePullPolicy": "Never",
                "securityContext": { "allowPrivilegeEscalation": false, "capabilities": { "drop": ["ALL"] } },
            }],
        },
    });
    serde_json::from_value(pod).unwrap_or_default()
}

/// Waits for the test pod's sandbox. Returns false only if the kubelet still reports at the time
/// limit that there is none. A full node that rejects the pod does not count as faulty.
async fn wait_for_sandbox(
    kube: &KubeClient,
    node: &str,
    namespace: &str,
) -> Result<bool, KubeError> {
    let deadline = Instant::now() + START_LIMIT;
    loop {
        sleep(PAUSE).await;
        let pods = kube
            .pods_on(node, LABEL)
            .await?
            .keep_namespaces(&[namespace]);
        let test_pod = pods.first();
        let is_waiting = test_pod.is_some_and(lacks_sandbox);
        let is_seen_by_kubelet = test_pod
            .and_then(|pod| pod.status.as_ref()?.start_time.as_ref())
            .is_some();
        if is_seen_by_kubelet && !is_waiting || Instant::now() >= deadline {
            return Ok(!is_waiting);
        }
    }
}

/// Returns true if pods of at least two owners have had no sandbox for longer than `limit`, and no
/// pod has started since. One owner is not enough: its pods may all wait for one missing Secret.
fn are_pods_stuck(pods: &[Pod], limit: SignedDuration) -> bool {
    let start_time = |pod: &Pod| Some(pod.status.as_ref()?.start_time.as_ref()?.0);
    let (waiting, started): (Vec<&Pod>, Vec<&Pod>) =
        pods.iter().partition(|pod| lacks_sandbox(pod));

    // Ignore pods on the host network: they start even if the network plugin is broken.
    let has_network = |pod: &&Pod| {
        pod.spec
            .as_ref()
            .is_some_and(|spec| spec.host_network != Some(true))
    };
    let last_start = started
        .into_iter()
        .filter(has_network)
        .filter_map(start_time)
        .max();

    let stuck = waiting.into_iter().filter(|pod| {
        start_time(pod) > last_start
            && start_time(pod).is_some_and(|at| Timestamp::now().duration_since(at) > limit)
    });
    let owners: BTreeSet<_> = stuck
        .map(|pod| {
            (
                &pod.metadata.namespace,
                controller(pod)
                    .map(|(_, name)| name)
                    .or(pod.metadata.name.clone()),
            )
        })
        .collect();
    owners.len() > 1
}

/// Returns true if a pending pod has no sandbox yet. Kubernetes reports that since 1.29.
fn lacks_sandbox(pod: &Pod) -> bool {
    let pending = pod
        .status
        .iter()
        .filter(|status| status.phase.as_deref() == Some("Pending"));
    pending
        .flat_map(|status| status.conditions.iter().flatten())
        .any(|condition| {
            condition.type_ == "PodReadyToStartContainers" && condition.status == "False"
        })
}
