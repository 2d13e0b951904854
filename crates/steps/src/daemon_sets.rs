//! Follows the rollouts of the DaemonSets that nodes need, such as the network add-on and kube-proxy.

use crate::readiness::CRITICAL;
use kopsrun_cluster::kube::{KubeClient, Pod, controller, is_ready};
use kopsrun_step_engine::{OperationError, WaitControl};
use serde_json::Value as Json;
use std::collections::BTreeSet;
use std::time::{Duration, Instant};

const NAMESPACE: &str = "kube-system";
const DAEMON_SETS: &str = "/apis/apps/v1/namespaces/kube-system/daemonsets";
const PAUSE: Duration = Duration::from_millis(500);

/// Lists the critical DaemonSets in `kube-system` that replace their pods by themselves.
async fn list_critical(kube: &KubeClient) -> Result<Vec<Json>, OperationError> {
    let sets = kube.objects(DAEMON_SETS).await?.trust_as_admin_written();
    let mut sets = sets.unwrap_or_default();
    sets.retain(|set| {
        set["spec"]["template"]["spec"]["priorityClassName"] == CRITICAL
            && set["spec"]["updateStrategy"]["type"] == "RollingUpdate"
    });
    Ok(sets)
}

/// Says how far the rollout of a DaemonSet is, or returns `None` if it has ended. `down` is the
/// number of nodes that are NotReady: their pods are not awaited, and they can stop a rollout.
pub fn describe_rollout(set: &Json, down: u64) -> Option<String> {
    let count = |name: &str| set["status"][name].as_u64().unwrap_or_default();
    let all = count("desiredNumberScheduled");
    let updated = count("updatedNumberScheduled");
    let available = count("numberAvailable");

    let limit = &set["spec"]["updateStrategy"]["rollingUpdate"]["maxUnavailable"];
    let percent = limit
        .as_str()
        .and_then(|text| text.strip_suffix('%')?.parse::<u64>().ok());
    let limit = percent.map_or(limit.as_u64().unwrap_or(1), |percent| {
        (all * percent).div_ceil(100)
    });
    let is_stalled = down >= limit.max(1);

    let has_ended = set["status"]["observedGeneration"] == set["metadata"]["generation"]
        && available + down >= all
        && (updated + down >= all || is_stalled);
    (!has_ended).then(|| format!("{} of {all} pods are new and ready", updated.min(available)))
}

/// Waits until no critical DaemonSet is rolling out, as far as NotReady nodes allow that.
///
/// # Errors
/// A rollout has made no progress for `limit`.
pub async fn wait_for_rollouts(
    kube: &KubeClient,
    limit: Duration,
    wait: WaitControl<'_>,
) -> Result<(), OperationError> {
    let read = async || {
        let nodes = kube.nodes().await?;
        let down = nodes.iter().filter(|node| !is_ready(node)).count() as u64;
        let sets = list_critical(kube).await?;
        Ok::<_, OperationError>(sets.iter().find_map(|set| {
            let name = set["metadata"]["name"].as_str()?;
            Some(format!("{name}: {}", describe_rollout(set, down)?))
        }))
    };

    let mut wait = wait.begin("the DaemonSets of the nodes");
    let mut seen = BTreeSet::new();
    let mut progress_at = Instant::now();
    // An API server may restart meanwhile, so an error only prolongs the wait.
    while let Some(why) = read().await.unwrap_or_else(|error| Some(error.message)) {
        if seen.insert(why.clone()) {
            progress_at = Instant::now();
        }
        if progress_at.elapsed() > limit {
            return Err(OperationError::new(format!(
                "a rollout has made no progress for {} s: {why}",
                limit.as_secs()
            ))
            .hint("see which pods are not ready: kubectl -n kube-system get pods -o wide"));
        }
        wait.pause(PAUSE, &why).await?;
    }
    Ok(())
}

/// Deletes those pods of critical DaemonSets on a drained node that have other images than their
/// DaemonSet. A dead node stops a rollout, which would leave the old version on every node.
pub async fn renew_pods(kube: &KubeClient, node: &str) -> Result<(), OperationError> {
    let sets = list_critical(kube).await?;
    for pod in kube.pods_on(node, "").await?.keep_namespaces(&[NAMESPACE]) {
        if sets.iter().any(|set| is_outdated(&pod, set)) {
            kube.delete_pod(&pod).await?;
        }
    }
    Ok(())
}

fn is_outdated(pod: &Pod, set: &Json) -> bool {
    let is_own = controller(pod)
        .is_some_and(|(kind, name)| kind == "DaemonSet" && set["metadata"]["name"] == name);
    let has_image = |wanted: &Json| {
        let mut containers = pod.spec.iter().flat_map(|spec| &spec.containers);
        containers.any(|own| own.image.as_deref() == wanted["image"].as_str())
    };
    let wanted = set["spec"]["template"]["spec"]["containers"].as_array();
    is_own && !wanted.into_iter().flatten().all(has_image)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_rollout_is_awaited_as_far_as_dead_nodes_let_it_go() {
        let is_awaited = |limit: Json, updated: u64, available: u64, down| {
            let set = json!({
                "metadata": { "generation": 2 },
                "spec": { "updateStrategy": { "rollingUpdate": { "maxUnavailable": limit } } },
                "status": {
                    "observedGeneration": 2, "desiredNumberScheduled": 10,
                    "updatedNumberScheduled": updated, "numberAvailable": available,
                },
            });
            describe_rollout(&set, down).is_some()
        };

        assert!(is_awaited(json!(1), 9, 10, 0));
        assert!(is_awaited(json!(1), 10, 9, 0));
        assert!(!is_awaited(json!(1), 10, 10, 0));
        assert!(!is_awaited(json!(1), 0, 9, 1));
        assert!(is_awaited(json!(1), 1, 8, 1));
        assert!(is_awaited(json!("20%"), 5, 9, 1));
        assert!(!is_awaited(json!("20%"), 9, 9, 1));
    }
}
