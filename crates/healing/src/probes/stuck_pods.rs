//! A node that is Ready, and on which no pod starts.

use crate::policy::CheckResult;
use jiff::{SignedDuration, Timestamp};
use kopsrun_cluster::kube::{KubeClient, KubeError, Pod, controller};
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// How long the test pod may take. The round of all nodes waits for it.
const START_LIMIT: Duration = Duration::from_secs(20);
const PAUSE: Duration = Duration::from_secs(1);
/// How long the result of a test pod counts.
const RESULT_AGE: Duration = Duration::from_mins(1);
const LABEL: &str = "heal.kopsrun.io/test";

/// A tenant can make his own pods wait, so they only raise a doubt. A pod of ours decides.
pub(super) struct PodStartProber {
    /// For the test pods. None: this daemon changes nothing, so it reports the doubt.
    namespace: Option<String>,
    /// By node: when its last test pod ended, and whether that got a sandbox.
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
            let pods = kube.pods_on(node, "").await?.take_to_confirm();
            Ok::<_, KubeError>(are_pods_stuck(&pods, limit) && !self.starts_pods(kube, node).await?)
        };
        match is_stuck.await {
            Ok(false) => CheckResult::Fine,
            Ok(true) => CheckResult::Bad(format!("new pods have not started for {limit:#}")),
            Err(error) => CheckResult::Broken(error.to_string()),
        }
    }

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
        // A daemon that was killed may have left one.
        kube.forget(&pod).await?;
        kube.create_pod(&pod).await?;
        let has_started = wait_for_sandbox(kube, node, namespace).await;
        kube.forget(&pod).await?;

        let has_started = has_started?;
        results().insert(node.to_owned(), (Instant::now(), has_started));
        Ok(has_started)
    }
}

/// Only its sandbox counts, so it has no image and runs nothing.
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

/// False: the kubelet says at the limit that the pod has no sandbox. A pod that a full node turns away shows no fault.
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
        let own = pods.first();
        let is_waiting = own.is_some_and(lacks_sandbox);
        let is_seen_by_kubelet = own
            .and_then(|pod| pod.status.as_ref()?.start_time.as_ref())
            .is_some();
        if is_seen_by_kubelet && !is_waiting || Instant::now() >= deadline {
            return Ok(!is_waiting);
        }
    }
}

/// The pods of one owner may all wait for the same missing Secret, so it takes two owners, and no pod that got further since.
fn are_pods_stuck(pods: &[Pod], limit: SignedDuration) -> bool {
    let taken = |pod: &Pod| Some(pod.status.as_ref()?.start_time.as_ref()?.0);
    let (waiting, started): (Vec<&Pod>, Vec<&Pod>) =
        pods.iter().partition(|pod| lacks_sandbox(pod));
    // The pod of a broken network plugin itself starts: it needs none.
    let has_network = |pod: &&Pod| {
        pod.spec
            .as_ref()
            .is_some_and(|spec| spec.host_network != Some(true))
    };
    let last_start = started
        .into_iter()
        .filter(has_network)
        .filter_map(taken)
        .max();
    let stuck = waiting.into_iter().filter(|pod| {
        taken(pod) > last_start
            && taken(pod).is_some_and(|at| Timestamp::now().duration_since(at) > limit)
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

/// Kubernetes 1.29 and newer say so.
fn lacks_sandbox(pod: &Pod) -> bool {
    let pending = pod
        .status
        .iter()
        .filter(|status| status.phase.as_deref() == Some("Pending"));
    pending
        .flat_map(|status| status.conditions.iter().flatten())
        .any(|one| one.type_ == "PodReadyToStartContainers" && one.status == "False")
}
