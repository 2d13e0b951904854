//! The API server of one host: not any that answers, but this one.

use crate::engine::cluster_site::ClusterSite;
use crate::engine::{StepFailure, WaitControl};
use kopsrun_cluster::host_access::HostAccess;
use kopsrun_cluster::kube::KubeClient;
use std::sync::Arc;
use std::time::Duration;

const PAUSE: Duration = Duration::from_millis(500);

/// The API server that runs on this host.
pub async fn plane(site: &ClusterSite, host: &str) -> Result<KubeClient, StepFailure> {
    let remote = site.host(host).await?;
    Ok(KubeClient::open(vec![Arc::new(remote) as Arc<dyn HostAccess>]).await?)
}

/// The API server of the host says that it is ready.
pub async fn answers(site: &ClusterSite, host: &str) -> bool {
    readiness(site, host).await.is_ok()
}

/// The same, or why not.
pub async fn readiness(site: &ClusterSite, host: &str) -> Result<(), String> {
    let kube = plane(site, host).await.map_err(|error| error.message)?;
    readiness_of(&kube).await
}

/// Whether the API server that this client speaks to is ready, or why not.
pub async fn readiness_of(kube: &KubeClient) -> Result<(), String> {
    let ready = kube.readyz().await;
    ready.map_err(|error| unready(&error.to_string()))
}

/// An API server lists everything that it looks at: only what isn't ready counts.
fn unready(report: &str) -> String {
    let waits = report.split("[-]").skip(1);
    let waits: Vec<&str> = waits.filter_map(|rest| rest.split(' ').next()).collect();
    if waits.is_empty() {
        report.to_owned()
    } else {
        format!("failing checks: {}", waits.join(", "))
    }
}

/// Returns when the API server of the host says that it is ready.
pub(crate) async fn wait_for_apiserver(
    site: &ClusterSite,
    host: &str,
    limit: Duration,
    wait: WaitControl<'_>,
) -> Result<(), StepFailure> {
    let look = async || Ok(readiness(site, host).await);
    let late = |why| {
        StepFailure::new(format!(
            "the API server on {host} isn't ready after {} s: {why}",
            limit.as_secs()
        ))
        .hint("check its log on the node: journalctl -u kube-apiserver (for a static pod: crictl logs)")
    };
    wait.until(
        &format!("the API server on {host}"),
        (PAUSE, limit),
        look,
        late,
    )
    .await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_an_api_server_waits_for_is_named() {
        let report = "failed to get /readyz: [+]ping ok\n[-]informer-sync failed: reason withheld\n[+]log ok\n[-]etcd failed: x\nreadyz check failed";
        assert_eq!(unready(report), "failing checks: informer-sync, etcd");
        assert_eq!(unready("no connection"), "no connection");
    }
}
