//! Access to the API server of one specific host, as opposed to any API server that answers.

use kopsrun_cluster::ReleaseVersion;
use kopsrun_cluster::host_access::HostAccess;
use kopsrun_cluster::kube::{KubeClient, KubeError};
use kopsrun_step_engine::cluster_site::ClusterSite;
use kopsrun_step_engine::{OperationError, WaitControl};
use std::sync::Arc;
use std::time::Duration;

const PAUSE: Duration = Duration::from_millis(500);

/// Connects to the API server that runs on the host.
pub async fn connect_control_plane(
    site: &ClusterSite,
    host: &str,
) -> Result<KubeClient, OperationError> {
    let remote = site.host(host).await?;
    Ok(KubeClient::open(vec![Arc::new(remote) as Arc<dyn HostAccess>]).await?)
}

/// Returns whether the host's API server reports that it is ready.
pub async fn answers(site: &ClusterSite, host: &str) -> bool {
    readiness(site, host).await.is_ok()
}

/// Returns whether the host's API server is ready, or `None` if that is unknown: the host or the
/// server has not answered, or the server can't be asked.
pub async fn probe_readiness(site: &ClusterSite, host: &str) -> Option<bool> {
    let remote = site.host(host).await.ok()?;
    let answer = match KubeClient::open(vec![Arc::new(remote) as Arc<dyn HostAccess>]).await {
        Ok(kube) => kube.readyz().await,
        Err(error) => Err(error),
    };
    classify_answer(&answer)
}

/// Returns false only if the server has answered with an error, or if nothing listens on its port.
/// Returns `None` for any other failure.
fn classify_answer(answer: &Result<(), KubeError>) -> Option<bool> {
    // A tunnel through sshd has the first text for a closed port, and any other tunnel the second.
    let is_closed =
        |reason: &str| reason.contains("no connection from") || reason.contains("refused");
    match answer {
        Ok(()) => Some(true),
        Err(KubeError::Api { .. }) => Some(false),
        Err(KubeError::Unreachable { reason, .. }) if is_closed(reason) => Some(false),
        Err(_) => None,
    }
}

/// Returns the version of the host's API server, or `None` if that reports no valid one.
pub async fn read_version(
    site: &ClusterSite,
    host: &str,
) -> Result<Option<ReleaseVersion>, OperationError> {
    let version = connect_control_plane(site, host).await?.version().await?;
    Ok(ReleaseVersion::parse(&version))
}

/// Checks that the host's API server is ready. The error says why it is not.
pub async fn readiness(site: &ClusterSite, host: &str) -> Result<(), String> {
    let kube = connect_control_plane(site, host)
        .await
        .map_err(|error| error.message)?;
    readiness_of(&kube).await
}

/// Checks that the client's API server is ready. The error says why it is not.
pub async fn readiness_of(kube: &KubeClient) -> Result<(), String> {
    let ready = kube.readyz().await;
    ready.map_err(|error| unready(&error.to_string()))
}

/// Shortens a `/readyz` report, which lists every check, to the names of the failing checks.
fn unready(report: &str) -> String {
    let failing = report.split("[-]").skip(1);
    let failing: Vec<&str> = failing.filter_map(|rest| rest.split(' ').next()).collect();
    if failing.is_empty() {
        report.to_owned()
    } else {
        format!("failing checks: {}", failing.join(", "))
    }
}

/// Waits until the host's API server reports that it is ready.
pub async fn wait_for_apiserver(
    site: &ClusterSite,
    host: &str,
    limit: Duration,
    wait: WaitControl<'_>,
) -> Result<(), OperationError> {
    let probe = async || Ok(readiness(site, host).await);
    let on_timeout = |why| {
        OperationError::new(format!(
            "the API server on {host} isn't ready after {} s: {why}",
            limit.as_secs()
        ))
        .hint("check its log on the node: journalctl -u kube-apiserver (for a static pod: crictl logs)")
    };
    wait.until(
        &format!("the API server on {host}"),
        PAUSE,
        limit,
        probe,
        on_timeout,
    )
    .await
}

/// Returns the addresses of the running API servers, from the EndpointSlice of their Service.
pub async fn list_server_addresses(kube: &KubeClient) -> Result<Vec<String>, OperationError> {
    let path = |version| {
        format!("/apis/discovery.k8s.io/{version}/namespaces/default/endpointslices/kubernetes")
    };
    let slice = match kube.object(&path("v1")).await? {
        Some(slice) => slice,
        // Kubernetes 1.20 serves only the earlier API version.
        None => kube.object(&path("v1beta1")).await?.unwrap_or_default(),
    };
    let servers = slice["endpoints"].as_array().into_iter().flatten();
    let addresses = servers.filter_map(|server| server["addresses"][0].as_str());
    Ok(addresses.map(str::to_owned).collect())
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

    #[test]
    fn a_timeout_does_not_show_that_an_api_server_is_not_ready() {
        let unreachable = |reason: &str| KubeError::Unreachable {
            what: "get /readyz".to_owned(),
            reason: reason.to_owned(),
        };
        let timeout = KubeError::Timeout {
            what: "get /readyz".to_owned(),
            limit: PAUSE,
        };

        assert_eq!(classify_answer(&Ok(())), Some(true));
        assert_eq!(classify_answer(&Err(timeout)), None);
        let slow = unreachable("node2: no connection in time");
        assert_eq!(classify_answer(&Err(slow)), None);
        let closed = unreachable("no connection from node2 to 127.0.0.1:6443");
        assert_eq!(classify_answer(&Err(closed)), Some(false));
    }
}
