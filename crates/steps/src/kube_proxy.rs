//! Replaces the pods of kube-proxy, which reads its ConfigMap only when it starts.

use jiff::Timestamp;
use kopsrun_cluster::kube::{
    ConfigMap, KubeClient, Pod, WriteResult, is_ready, node_of, pod_is_ready,
};
use kopsrun_facts::api_route::PROXY_KUBECONFIG;
use kopsrun_facts::node::kubeconfig;
use kopsrun_step_engine::wording::describe_last_error;
use kopsrun_step_engine::{OperationError, WaitControl};
use std::time::{Duration, Instant};

const NAMESPACE: &str = "kube-system";
pub const SELECTOR: &str = "k8s-app=kube-proxy";
const PAUSE: Duration = Duration::from_millis(500);
/// A kube-proxy that has run for this long has accepted its settings and its machine.
pub const MIN_UPTIME: Duration = Duration::from_secs(3);
pub const START_LIMIT: Duration = Duration::from_secs(120);
/// The annotation on kube-proxy's ConfigMap from its change until the pods have been restarted. If
/// its value is a time, the pods that were started before that time need no restart.
pub(crate) const RESTART_DUE: &str = "kopsrun.io/restart-due";

/// Makes `server` the API server in kube-proxy's ConfigMap again, and replaces the pods that were
/// started while it had another. Does nothing if there is no such ConfigMap.
pub async fn restore_server(
    kube: &KubeClient,
    server: &str,
    wait: WaitControl<'_>,
) -> Result<(), OperationError> {
    let Some(mut map) = kube.config_map(NAMESPACE, PROXY_KUBECONFIG.0).await? else {
        return Ok(());
    };
    if set_server(&mut map, server) {
        map = match kube.replace_config_map(&map).await? {
            WriteResult::Done(written) => written,
            WriteResult::Conflict => return Box::pin(restore_server(kube, server, wait)).await,
        };
    }

    let until = find_change_time(&map).unwrap_or(Timestamp::MAX);
    let annotations = map.metadata.annotations.get_or_insert_default();
    let Some(since) = annotations.remove(RESTART_DUE) else {
        return Ok(());
    };
    let since = since.parse().unwrap_or(Timestamp::MIN);

    let pods = kube.system_pods(SELECTOR).await?;
    let stale = pods.iter().filter(|pod| has_started_in(pod, since, until));
    for node in stale.filter_map(node_of) {
        if kube.node(node).await?.as_ref().is_some_and(is_ready) {
            replace_pod(kube, node, Duration::ZERO, wait).await?;
        }
    }
    // After a conflict the annotation stays, and the next call looks at the pods again.
    kube.replace_config_map(&map).await?;
    Ok(())
}

/// Sets the server, and notes since when it was another. Returns false if it is right already.
fn set_server(map: &mut ConfigMap, server: &str) -> bool {
    let since = find_change_time(map).unwrap_or(Timestamp::UNIX_EPOCH);
    let data = map.data.as_mut();
    let Some(text) = data.and_then(|data| data.get_mut(PROXY_KUBECONFIG.1)) else {
        return false;
    };
    let Some(other) = kubeconfig::value(text, "server").filter(|url| url != server) else {
        return false;
    };

    *text = text.replace(&other, server);
    let annotations = map.metadata.annotations.get_or_insert_default();
    annotations
        .entry(RESTART_DUE.to_owned())
        .or_insert_with(|| since.to_string());
    true
}

/// Returns when the kubeconfig was last written, by the API server's clock and in whole seconds.
/// Returns `None` if the API server has not recorded that.
fn find_change_time(map: &ConfigMap) -> Option<Timestamp> {
    let field = format!("f:{}", PROXY_KUBECONFIG.1);
    let mut entries = map.metadata.managed_fields.iter().flatten();
    let owner = entries.find(|entry| {
        let fields = entry.fields_v1.as_ref();
        fields.is_some_and(|fields| fields.0["f:data"].get(&field).is_some())
    })?;
    Some(owner.time.as_ref()?.0)
}

/// Returns true if the pod may have read the ConfigMap as it was between the two times.
fn has_started_in(pod: &Pod, since: Timestamp, until: Timestamp) -> bool {
    let created = pod.metadata.creation_timestamp.as_ref();
    let created = created.map_or(since, |time| time.0);
    let statuses = pod.status.iter();
    let containers = statuses.flat_map(|status| status.container_statuses.iter().flatten());
    let starts = containers.filter_map(|container| {
        container
            .state
            .as_ref()?
            .running
            .as_ref()?
            .started_at
            .as_ref()
    });
    created <= until && starts.map(|time| time.0).fold(created, Timestamp::max) >= since
}

fn path_of(pod: &Pod) -> String {
    format!(
        "/api/v1/namespaces/{NAMESPACE}/pods/{}",
        pod.metadata.name.as_deref().unwrap_or_default()
    )
}

/// Lists the node's kube-proxy pods, only in `kube-system`: a tenant can give pods the same label.
async fn list_proxy_pods(kube: &KubeClient, node: &str) -> Result<Vec<Pod>, OperationError> {
    Ok(kube
        .pods_on(node, SELECTOR)
        .await?
        .keep_namespaces(&[NAMESPACE]))
}

/// Deletes the node's kube-proxy pod, and waits until the new one has run for `watch` without a
/// restart.
pub async fn replace_pod(
    kube: &KubeClient,
    node: &str,
    watch: Duration,
    wait: WaitControl<'_>,
) -> Result<(), OperationError> {
    let old = list_proxy_pods(kube, node).await?;
    for pod in &old {
        kube.delete_pod(pod).await?;
    }

    let mut wait = wait.begin(&format!("kube-proxy on {node}"));
    let mut since = None;
    while since.is_none_or(|since: Instant| since.elapsed() < watch) {
        if since.is_none() && wait.duration() > START_LIMIT {
            return Err(OperationError::new(format!(
                "kube-proxy on {node} isn't ready after {} s",
                START_LIMIT.as_secs()
            )));
        }
        wait.pause(PAUSE, "").await?;
        let pods = list_proxy_pods(kube, node).await?;
        let new = pods.iter().find(|pod| {
            old.iter()
                .all(|deleted| deleted.metadata.uid != pod.metadata.uid)
        });
        since = if new.is_some_and(pod_is_ready) {
            since.or(Some(Instant::now()))
        } else {
            None
        };

        let mut containers = new
            .and_then(|pod| pod.status.as_ref()?.container_statuses.as_ref())
            .into_iter()
            .flatten();
        if let Some(pod) = new
            && containers.any(|container| container.restart_count > 0)
        {
            let log = kube
                .text(&format!("{}/log?tailLines=1000", path_of(pod)))
                .await;
            let why = describe_last_error(&log.unwrap_or_default());
            return Err(OperationError::new(format!(
                "kube-proxy on {node} ends after its start: {why}"
            )));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    const LOCAL: &str = "https://127.0.0.1:6443";

    #[test]
    fn the_first_wrong_server_starts_the_time_of_stale_pods() {
        let entry =
            |field: &str, time| json!({ "time": time, "fieldsV1": { "f:data": { field: {} } } });
        let entries = [
            entry("f:config.conf", "2026-01-01T00:00:00Z"),
            entry("f:kubeconfig.conf", "2027-01-06T10:00:00Z"),
        ];
        let mut map: ConfigMap = serde_json::from_value(json!({
            "metadata": { "managedFields": entries },
            "data": { "kubeconfig.conf": "clusters:\n- cluster:\n    server: https://10.0.0.1:6443\n" },
        }))
        .expect("a ConfigMap");

        assert!(set_server(&mut map, LOCAL));
        assert!(!set_server(&mut map, LOCAL));

        let map = json!(map);
        let text = map["data"]["kubeconfig.conf"].as_str().expect("a text");
        assert!(
            text.ends_with("    server: https://127.0.0.1:6443\n"),
            "{text}"
        );
        assert_eq!(
            map["metadata"]["annotations"][RESTART_DUE],
            "2027-01-06T10:00:00Z"
        );
    }

    #[test]
    fn only_pods_that_started_with_the_wrong_server_are_stale() {
        let at = |minute: u8| format!("2027-01-06T10:{minute:02}:00Z");
        let is_stale = |created, started| {
            let state = json!({ "running": { "startedAt": at(started) } });
            let container = json!({
                "name": "kube-proxy", "image": "", "imageID": "", "ready": true, "restartCount": 0, "state": state,
            });
            let pod = json!({
                "metadata": { "creationTimestamp": at(created) },
                "status": { "containerStatuses": [container] },
            });
            let [since, until] = [10, 20].map(|minute| at(minute).parse().expect("a time"));
            has_started_in(&serde_json::from_value(pod).expect("a pod"), since, until)
        };

        assert!(!is_stale(1, 2));
        assert!(is_stale(1, 15));
        assert!(is_stale(10, 10));
        assert!(is_stale(20, 21));
        assert!(!is_stale(21, 21));
    }
}
