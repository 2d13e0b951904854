//! The proof that a node works: a pod starts there, resolves a name, and reaches a pod of another node.
//!
//! The pod runs the sandbox image, which every node has, so no registry is needed. That image has no tools: the host's are run in
//! the pod's network.

use crate::engine::cluster_site::ClusterSite;
use crate::engine::variables::KOPSRUN_PROBE_IMAGE;
use crate::engine::{StepFailure, WaitControl};
use crate::facts::addresses;
use crate::facts::node;
use crate::steps::{maintenance_cordon, readiness};
use jiff::Timestamp;
use kopsrun_cluster::kube::{
    KubeClient, Node, NodeTaint, Pod, is_ready, node_of, pod_is_ready, taints,
};
use kopsrun_cluster::machine::{ProcessSelector, process_root};
use kopsrun_cluster::{RemoteHost, quote};
use kopsrun_journal::{MessageLevel, RunEvent};
use serde_json::json;
use std::time::Duration;

/// Prints the image of the container runtime that runs.
const SANDBOX_IMAGE: &str = r#"{ systemctl cat 'cri-docker*.service' | sed -n 's/^[^#].*--pod-infra-container-image[= ]\([^ ]*\).*/sandbox = "\1"/p' | tail -n 1
! systemctl -q is-active crio || crio config; "/proc/$(systemctl show -p MainPID --value containerd)/exe" config dump || containerd config dump; echo 'sandbox = "registry.k8s.io/pause:3.10"'; } 2>/dev/null |
sed -nE "s/^[ #]*(sandbox_image|sandbox|pause_image) = [\"']([^\"']+).*/\2/p" | head -n 1"#;
/// After so long another node is tried: the cluster's policies may forbid the probe everywhere.
const DOUBT: Duration = Duration::from_secs(30);
/// The taint of a cordon, which lasts until the probe has passed.
const CORDON: &str = "node.kubernetes.io/unschedulable";
/// By this label a pod is found among those of its node.
const LABEL: &str = "kopsrun.io/probe";
const UNSCHEDULED: &str = "a test pod is not scheduled there";
const NO_SCHEDULER: &str = "no scheduler has looked at a test pod";
const PAUSE: Duration = Duration::from_millis(300);

/// Prints what fails. /etc is covered in a mount namespace that ends with the question. `ahosts` asks for both address families at once.
/// `hosts` would first go through all search domains for IPv6, and wait for a DNS server outside of the cluster.
const ASK: &str = r#"[ -z "$other" ] || nsenter -n -t $pid timeout 3 bash -c ': </dev/tcp/$0/53' "$other" 2>/dev/null || { echo "doesn't reach the DNS pod $other on another node"; exit 0; }
[ "$dns" = false ] || nsenter -n -t $pid unshare -m --propagation private sh -c 'mount -t tmpfs probe /etc && cat $0/etc/resolv.conf >/etc/resolv.conf &&
  timeout 4 getent -s dns ahosts kubernetes.default.svc' $root >/dev/null 2>&1 ||
  echo "doesn't resolve kubernetes.default.svc with the name server $(sed -n 's/^nameserver //p' $root/etc/resolv.conf | head -n 1)"
exit 0"#;

/// Each host is asked for its own: none chooses what another runs.
pub(crate) async fn read_sandbox_image(remote: &RemoteHost) -> Result<String, StepFailure> {
    Ok(remote.script(SANDBOX_IMAGE).await?.trim().to_owned())
}

pub(crate) struct PodProbe<'a> {
    pub(crate) site: &'a ClusterSite,
    pub(crate) wait: WaitControl<'a>,
    pub(crate) kube: &'a KubeClient,
}

/// Where the pod is to run.
#[derive(Clone, Copy)]
pub(crate) struct ProbeTarget<'a> {
    pub(crate) host: &'a str,
    pub(crate) node: &'a Node,
    /// The taints that the node is meant to have: the scheduler has to place a pod that tolerates no others. None: the pod is bound to
    /// the node, whatever its taints, and needs no scheduler.
    pub(crate) taints: Option<&'a [NodeTaint]>,
}

impl<'a> ProbeTarget<'a> {
    fn without_scheduler(host: &'a str, node: &'a Node) -> Self {
        let taints = None;
        Self { host, node, taints }
    }
}

impl PodProbe<'_> {
    /// [`Self::verify_target`] for a node that was in service.
    pub(crate) async fn verify_node(
        &self,
        host: &str,
        limit: Duration,
        worked_before: Option<bool>,
    ) -> Result<(), StepFailure> {
        let nodes =
            addresses::read_nodes_of_hosts(self.site, self.kube, &[host.to_owned()]).await?;
        let node = node::require_node(self.site, &nodes, host)?;
        let target = ProbeTarget::without_scheduler(host, node);
        self.verify_target(target, limit, worked_before).await
    }

    /// Where that is unknown, a warning says so. `worked_before`: what [`Self::works_on_other_nodes`] said before the cluster was changed.
    ///
    /// # Errors
    /// After `limit` the probe still fails on this host, though it can work in this cluster.
    pub(crate) async fn verify_target(
        &self,
        target: ProbeTarget<'_>,
        limit: Duration,
        worked_before: Option<bool>,
    ) -> Result<(), StepFailure> {
        if self.is_off(target.host)? {
            return Ok(());
        }
        let (level, text) = match self.probe(target, DOUBT.min(limit)).await {
            Ok(shown) => (MessageLevel::Info, shown),
            // That is no fault of this node.
            Err(why) if why.message.ends_with(NO_SCHEDULER) => {
                self.wait.sink.warn(
                    Some(target.host),
                    format!("{NO_SCHEDULER}: check kube-scheduler"),
                );
                let bound = ProbeTarget::without_scheduler(target.host, target.node);
                return Box::pin(self.verify_target(bound, limit, worked_before)).await;
            }
            Err(why)
                if worked_before == Some(true)
                    || worked_before.is_none() && self.works_on_other_nodes().await =>
            {
                self.wait
                    .sink
                    .progress(format!("{why}; retrying for up to {} s", limit.as_secs()));
                (MessageLevel::Info, self.probe(target, limit).await?)
            }
            Err(_) if self.wait.is_cancelled() => return Err(StepFailure::stopped_by_operator()),
            Err(why) => (
                MessageLevel::Warning,
                format!(
                    "the node can't be verified, because the test pod fails on other nodes too: {why}"
                ),
            ),
        };
        self.wait.sink.emit(RunEvent::Note {
            level,
            text,
            host: Some(target.host.to_owned()),
        });
        Ok(())
    }

    fn is_off(&self, host: &str) -> Result<bool, StepFailure> {
        Ok(self.site.variable(host, KOPSRUN_PROBE_IMAGE)?.as_deref() == Some("none"))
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
            let target = ProbeTarget::without_scheduler(&host, node);
            if self.is_off(&host) == Ok(false) && self.probe(target, DOUBT).await.is_ok() {
                return true;
            }
        }
        false
    }

    async fn probe(&self, target: ProbeTarget<'_>, limit: Duration) -> Result<String, StepFailure> {
        let (host, name) = (target.host, node::name(target.node));
        let remote = self.site.host(host).await?;
        let mark = Timestamp::now().as_nanosecond().to_string();
        let image = match self.site.variable(host, KOPSRUN_PROBE_IMAGE)? {
            Some(image) => image,
            None => read_sandbox_image(&remote).await?,
        };
        let pod =
            manifest(target, &image, &mark).map_err(|error| StepFailure::new(error.to_string()))?;
        // A run that was killed may have left one.
        self.kube.forget(&pod).await?;
        self.kube.create_pod(&pod).await?;
        let look = || async {
            let shown = async {
                if target.taints.is_some() {
                    self.check_scheduled(name, &mark).await?;
                }
                self.probe_from_pod(&remote, name, &mark).await
            };
            Ok(shown.await.map_err(|why| why.message))
        };
        let late = |why: String| {
            let hint = if why.starts_with(UNSCHEDULED) {
                "list the taints that it should have in `node_taints` in the inventory; check the kubelet's `registerWithTaints`"
            } else {
                "check its network plugin, kube-proxy and firewall: kubectl get events -n kube-system"
            };
            StepFailure::new(format!("{host} is Ready, but {why}")).hint(hint)
        };
        let shown = self
            .wait
            .until(
                &format!("the test pod on {host}"),
                (PAUSE, limit),
                look,
                late,
            )
            .await;
        self.kube.forget(&pod).await?;
        let Err(mut why) = shown else { return shown };
        // A new node that fails is removed again, and its pods with it. One of them may have failed since the node was found fit.
        let any_version = readiness::ReadinessConditions::default();
        let unmet = readiness::unmet_condition(self.kube, name, &any_version).await;
        why.hints.extend(unmet.unwrap_or_default());
        Err(why)
    }

    /// The taints are named now: a node that fails is removed again.
    async fn check_scheduled(&self, name: &str, mark: &str) -> Result<(), StepFailure> {
        let pods = self.kube.system_pods(&format!("{LABEL}={mark}")).await?;
        if pods.iter().any(|pod| node_of(pod) == Some(name)) {
            return Ok(());
        }
        // A scheduler that refuses a pod sets the condition `PodScheduled`.
        let mut statuses = pods.iter().filter_map(|pod| pod.status.as_ref());
        if statuses.all(|status| status.conditions.as_ref().is_none_or(Vec::is_empty)) {
            return Err(StepFailure::new(NO_SCHEDULER));
        }
        let node = self.kube.node(name).await?;
        let taints = node.iter().flat_map(taints);
        let taints = taints.filter(|taint| taint.key != CORDON);
        let taints: Vec<String> = taints.map(|taint| taint.to_string()).collect();
        Err(StepFailure::new(if taints.is_empty() {
            UNSCHEDULED.to_owned()
        } else {
            format!("{UNSCHEDULED} (its taints: {})", taints.join(", "))
        }))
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
            .system_pods("k8s-app in (kube-dns, coredns)")
            .await?;
        dns.retain(|pod| pod.metadata.deletion_timestamp.is_none());
        let is_elsewhere = dns
            .iter()
            .any(|pod| node_of(pod).is_some_and(|at| at != node));
        if is_elsewhere && !dns.iter().any(pod_is_ready) {
            let first = crate::facts::workloads::describe_unready_pod(&dns[0]);
            return Err(StepFailure::new(format!(
                "no cluster DNS pod is Ready: {first}"
            )));
        }
        dns.retain(pod_is_ready);
        let other = dns
            .iter()
            .filter(|pod| node_of(pod) != Some(node))
            .find_map(|pod| pod.status.as_ref()?.pod_ip.as_deref());
        let marked = ProcessSelector::Variable(format!("KOPSRUN_PROBE={mark}"));
        let Some(process) = remote.select_processes(marked, None).await?.pop() else {
            return Err(StepFailure::new("a test pod doesn't start"));
        };
        let script = format!(
            "pid={}; root={}; dns={}; other={}; {ASK}",
            process.pid,
            process_root(process.pid),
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
fn manifest(target: ProbeTarget<'_>, image: &str, mark: &str) -> serde_json::Result<Pod> {
    let (node, name) = (target.node, node::name(target.node));
    let tolerations = match target.taints {
        Some(taints) => (taints.iter().map(|taint| taint.key.as_str()))
            .chain([CORDON])
            .map(|key| json!({ "key": key, "operator": "Exists" }))
            .collect(),
        None => vec![json!({ "operator": "Exists" })],
    };
    serde_json::from_value(json!({
        "metadata": {
            "name": format!("kopsrun-probe-{name}"),
            "namespace": "kube-system",
            "labels": { LABEL: mark },
            "ownerReferences": [{ "apiVersion": "v1", "kind": "Node", "name": name, "uid": node.metadata.uid, "controller": true }],
        },
        "spec": {
            "nodeName": target.taints.is_none().then_some(name),
            "affinity": target.taints.map(|_| json!({ "nodeAffinity": { "requiredDuringSchedulingIgnoredDuringExecution": {
                "nodeSelectorTerms": [{ "matchFields": [{ "key": "metadata.name", "operator": "In", "values": [name] }] }],
            } } })),
            "tolerations": tolerations,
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_pod_of_a_new_worker_goes_through_the_scheduler() {
        let node: Node = serde_json::from_value(json!({ "metadata": { "name": "a", "uid": "1" } }))
            .expect("a node");
        let spec = |taints| {
            let target = ProbeTarget {
                host: "a",
                node: &node,
                taints,
            };
            json!(manifest(target, "pause", "7").expect("a pod").spec)
        };
        let (bound, placed) = (spec(None), spec(Some(&[])));
        assert!(bound["nodeName"] == "a" && bound["affinity"].is_null());
        assert!(placed["nodeName"].is_null());
        assert!(placed["affinity"].to_string().contains(r#"["a"]"#));
        assert_eq!(
            placed["tolerations"],
            json!([{ "key": CORDON, "operator": "Exists" }])
        );
    }
}
