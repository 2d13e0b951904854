//! The proof that a node works: a pod starts there, resolves a name, and reaches a pod of another node.
//!
//! The pod runs the sandbox image, which every node has, so no registry is needed. That image has no tools: the host's are run in
//! the pod's network.

use crate::engine::StepFailure;
use crate::engine::cluster_site::ClusterSite;
use crate::engine::poll::poll_until;
use crate::node;
use crate::node::maintenance_cordon;
use jiff::Timestamp;
use kopsrun_cluster::RemoteHost;
use kopsrun_cluster::kube::{KubeClient, Node, Pod, is_ready, node_of, pod_is_ready};
use kopsrun_cluster::quote;
use kopsrun_journal::EventSink;
use kopsrun_journal::MessageLevel;
use kopsrun_journal::RecordedRun;
use kopsrun_journal::RunEvent;
use serde_json::json;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

/// Variable of the inventory: another image, or `none`.
const IMAGE: &str = "kopsrun_probe_image";
/// Each host is asked for its own: none chooses what another runs.
const SANDBOX_IMAGE: &str = r#"{ containerd config dump || crio config; echo 'sandbox = "registry.k8s.io/pause:3.10"'; } 2>/dev/null |
sed -nE "s/^[ #]*(sandbox_image|sandbox|pause_image) = [\"']([^\"']+).*/\2/p" | head -n 1"#;
/// After so long another node is tried: the cluster's policies may forbid the probe everywhere.
const DOUBT: Duration = Duration::from_secs(30);
const PAUSE: Duration = Duration::from_millis(700);

/// Prints what fails. /etc is covered in a mount namespace that ends with the question.
const ASK: &str = r#"p=$(grep -lszxF "KOPSRUN_PROBE=$mark" /proc/[0-9]*/environ | head -n 1); p=${p%/environ}
[ "$p" ] || { echo "doesn't start"; exit 0; }
[ -z "$other" ] || nsenter --net=$p/ns/net timeout 3 bash -c ': </dev/tcp/$0/53' "$other" 2>/dev/null || { echo "doesn't reach the DNS pod $other on another node"; exit 0; }
[ "$dns" = false ] || nsenter --net=$p/ns/net unshare -m --propagation private sh -c 'mount -t tmpfs probe /etc && cat $0/root/etc/resolv.conf >/etc/resolv.conf &&
  timeout 4 getent -s dns hosts kubernetes.default.svc' $p >/dev/null 2>&1 || echo "doesn't resolve kubernetes.default.svc"
exit 0"#;

pub(crate) struct PodProbe<'a> {
    pub(crate) site: &'a ClusterSite,
    pub(crate) run: &'a RecordedRun,
    pub(crate) kube: &'a KubeClient,
    pub(crate) stop: &'a CancellationToken,
}

impl PodProbe<'_> {
    /// Where it can't be told, a warning says so. `worked_before`: what [`Self::works_on_other_nodes`] said before the cluster was changed.
    ///
    /// # Errors
    /// After `limit` the probe still fails on this host, though it can work in this cluster.
    pub(crate) async fn verify_node(
        &self,
        host: &str,
        limit: Duration,
        worked_before: Option<bool>,
    ) -> Result<(), StepFailure> {
        if self.is_off(host) {
            return Ok(());
        }
        let nodes = self.kube.nodes().await?;
        let node = node::require_node(self.site, &nodes, host)?;
        let (level, text) = match self.probe(host, node, DOUBT.min(limit)).await {
            Ok(shown) => (MessageLevel::Info, shown),
            Err(why)
                if worked_before == Some(true)
                    || worked_before.is_none() && self.works_on_other_nodes().await =>
            {
                self.run.emit(RunEvent::Progress {
                    step: None,
                    text: format!("{why}; retrying for up to {} s", limit.as_secs()),
                    done: None,
                    total: None,
                });
                (MessageLevel::Info, self.probe(host, node, limit).await?)
            }
            Err(_) if self.stop.is_cancelled() => return Err(StepFailure::stopped_by_operator()),
            Err(why) => (
                MessageLevel::Warning,
                format!(
                    "the node can't be verified, because the test pod fails on other nodes too: {why}"
                ),
            ),
        };
        self.run.emit(RunEvent::Note {
            level,
            text,
            host: Some(host.to_owned()),
        });
        Ok(())
    }

    fn is_off(&self, host: &str) -> bool {
        (self.site.variable)(host, IMAGE).as_deref() == Some("none")
    }

    /// On one of two nodes that are in service.
    pub(crate) async fn works_on_other_nodes(&self) -> bool {
        let nodes = self.kube.nodes().await.unwrap_or_default();
        let serving = nodes
            .iter()
            .filter(|node| is_ready(node) && !maintenance_cordon::is_held(node));
        let serving: Vec<_> = serving
            .filter_map(|node| Some((node::host(self.site, &nodes, node::name(node))?, node)))
            .take(2)
            .collect();
        for (host, node) in serving {
            if !self.is_off(&host) && self.probe(&host, node, DOUBT).await.is_ok() {
                return true;
            }
        }
        false
    }

    async fn probe(&self, host: &str, node: &Node, limit: Duration) -> Result<String, StepFailure> {
        let (remote, mark) = (
            self.site.host(host).await?,
            Timestamp::now().as_nanosecond().to_string(),
        );
        let image = match (self.site.variable)(host, IMAGE) {
            Some(image) => image,
            None => remote.script(SANDBOX_IMAGE).await?,
        };
        let pod =
            manifest(node, &image, &mark).map_err(|error| StepFailure::new(error.to_string()))?;
        // A run that was killed may have left one.
        self.kube.forget(&pod).await?;
        self.kube.create_pod(&pod).await?;
        let look = || async {
            Ok(self
                .probe_from_pod(&remote, node::name(node), &mark)
                .await
                .map_err(|why| why.message))
        };
        let late = |why| {
            StepFailure::new(format!("{host} is Ready, but {why}"))
                .hint("check its network plugin, kube-proxy and firewall: kubectl get events -n kube-system")
        };
        let shown = poll_until(look, (PAUSE, limit), self.stop, late).await;
        self.kube.forget(&pod).await?;
        shown
    }

    /// DNS pods are the ones that network policies let everybody reach.
    async fn probe_from_pod(
        &self,
        remote: &RemoteHost,
        node: &str,
        mark: &str,
    ) -> Result<String, StepFailure> {
        let mut dns = self
            .kube
            .pods_with("k8s-app in (kube-dns, coredns)")
            .await?;
        dns.retain(|pod| {
            pod.metadata.deletion_timestamp.is_none()
                && pod.metadata.namespace.as_deref() == Some("kube-system")
        });
        let is_elsewhere = dns
            .iter()
            .any(|pod| node_of(pod).is_some_and(|at| at != node));
        dns.retain(pod_is_ready);
        if is_elsewhere && dns.is_empty() {
            return Err(StepFailure::new("no cluster DNS pod is Ready"));
        }
        let other = dns
            .iter()
            .filter(|pod| node_of(pod) != Some(node))
            .find_map(|pod| pod.status.as_ref()?.pod_ip.as_deref());
        let script = format!(
            "mark={mark}; dns={}; other={}; {ASK}",
            !dns.is_empty(),
            quote(other.unwrap_or_default())
        );
        let failed = remote.script(&script).await?;
        if !failed.is_empty() {
            return Err(StepFailure::new(format!("a test pod {failed}")));
        }
        let shown = match (dns.is_empty(), other) {
            (true, _) => "; the network was not tested, because no DNS pod is Ready",
            (false, None) => " and resolved a name",
            (false, Some(_)) => ", resolved a name and reached another node",
        };
        Ok(format!("a test pod ran{shown}"))
    }
}

/// It passes the Pod Security level `restricted`. The node owns it, so one that is left behind holds up no drain.
fn manifest(node: &Node, image: &str, mark: &str) -> serde_json::Result<Pod> {
    let name = node::name(node);
    serde_json::from_value(json!({
        "metadata": {
            "name": format!("kopsrun-probe-{name}"),
            "namespace": "kube-system",
            "ownerReferences": [{ "apiVersion": "v1", "kind": "Node", "name": name, "uid": node.metadata.uid, "controller": true }],
        },
        "spec": {
            "nodeName": name,
            "tolerations": [{ "operator": "Exists" }],
            "automountServiceAccountToken": false,
            "activeDeadlineSeconds": 3600,
            "terminationGracePeriodSeconds": 1,
            "securityContext": { "runAsNonRoot": true, "runAsUser": 65535, "seccompProfile": { "type": "RuntimeDefault" } },
            "containers": [{
                "name": "probe",
                "image": image,
                "env": [{ "name": "KOPSRUN_PROBE", "value": mark }],
                "securityContext": { "allowPrivilegeEscalation": false, "capabilities": { "drop": ["ALL"] } },
            }],
        },
    }))
}
