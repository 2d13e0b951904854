//! Kubelets that should run and don't.

use crate::engine::cluster_site::ClusterSite;
use crate::node;
use constcat::concat;
use futures::future::join_all;
use kopsrun_cluster::RemoteHost;
use kopsrun_cluster::machine::layout::KUBELET_KUBECONFIG;

/// One that is disabled was stopped on purpose; one without a kubeconfig has no cluster yet, or no more.
const STOPPED: &str = concat!(
    "kubeconfig=",
    KUBELET_KUBECONFIG,
    "\n",
    r#"[ -e $kubeconfig ] && [ "$(systemctl is-enabled kubelet 2>/dev/null)" = enabled ] || exit 0
case $(systemctl is-active kubelet) in inactive|failed) echo stopped;; esac"#
);

/// Among the nodes of the inventory that can be entered.
pub(crate) async fn find_stopped(site: &ClusterSite) -> Vec<RemoteHost> {
    let hosts = node::planes_and_workers(site);
    let look = hosts.iter().map(|host| async move {
        let remote = site.host(host).await.ok()?;
        (!remote.script(STOPPED).await.ok()?.is_empty()).then_some(remote)
    });
    join_all(look).await.into_iter().flatten().collect()
}
