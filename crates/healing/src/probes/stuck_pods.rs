//! A node that is Ready, and on which no pod starts.

use crate::policy::CheckResult;
use jiff::{SignedDuration, Timestamp};
use kopsrun_cluster::kube::{KubeClient, Pod, controller};
use std::collections::BTreeSet;

/// The pods of one owner may all wait for the same missing Secret, so it takes two owners, and no pod that got further since.
pub(super) async fn probe(kube: &KubeClient, node: &str, limit: SignedDuration) -> CheckResult {
    let pods = match kube.pods_on(node, "").await {
        Ok(pods) => pods,
        Err(error) => return CheckResult::Broken(error.to_string()),
    };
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
    match owners.len() {
        0 | 1 => CheckResult::Fine,
        _ => CheckResult::Bad(format!("new pods have not started for {limit:#}")),
    }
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
