//! Verifies that a node works: a pod starts on it, resolves a name, and reaches a pod on another
//! node.
//!
//! The pod runs the sandbox image, which every node has, so no registry is needed. That image has
//! no tools, so the host's tools are run in the pod's network namespace.

use crate::{maintenance_cordon, readiness};
use http::Method;
use jiff::Timestamp;
use kopsrun_cluster::kube::{
    KubeClient, Node, NodeTaint, Pod, is_ready, node_of, pod_is_ready, taints,
};
use kopsrun_cluster::machine::{ProcessSelector, process_root};
use kopsrun_cluster::{RemoteHost, quote};
use kopsrun_facts::addresses;
use kopsrun_facts::node;
use kopsrun_facts::settings::items;
use kopsrun_journal::{MessageLevel, RunEvent};
use kopsrun_step_engine::hint::OperatorHint;
use kopsrun_step_engine::variables::KOPSRUN_PROBE_IMAGE;
use kopsrun_step_engine::{OperationError, RunContext, WaitControl};
use serde_json::{Value as Json, json};
use std::time::Duration;

/// A script that prints the sandbox image of the running container runtime. With dockershim, no
/// runtime's settings have it, so it is taken from a running pod.
const SANDBOX_IMAGE: &str = r#"{ systemctl cat 'cri-docker*.service' | sed -n 's/^[^#].*--pod-infra-container-image[= ]\([^ ]*\).*/sandbox = "\1"/p' | tail -n 1
! systemctl -q is-active docker || timeout 5 docker ps --filter label=io.kubernetes.docker.type=podsandbox --format 'sandbox = "{{.Image}}"'
! systemctl -q is-active crio || crio config; "/proc/$(systemctl show -p MainPID --value containerd)/exe" config dump || containerd config dump; echo 'sandbox = "registry.k8s.io/pause:3.10"'; } 2>/dev/null |
sed -nE "s/^[ #]*(sandbox_image|sandbox|pause_image) = [\"']([^\"']+).*/\2/p" | head -n 1"#;
/// The time after which a failing probe is tried on other nodes, because the cluster's policies may
/// forbid it everywhere.
const OTHER_NODES_DELAY: Duration = Duration::from_secs(30);
/// The taint of a cordon, which lasts until the probe has passed.
const CORDON: &str = "node.kubernetes.io/unschedulable";
/// The label by which a test pod is found.
const LABEL: &str = "kopsrun.io/probe";
const POLICIES: &str = "/apis/networking.k8s.io/v1/namespaces/kube-system/networkpolicies";
const UNSCHEDULED: &str = "a test pod is not scheduled there";
const NO_SCHEDULER: &str = "no scheduler has looked at a test pod";
const PAUSE: Duration = Duration::from_millis(300);

/// A script that tests the pod's network and prints what fails. It mounts over /etc only in a mount
/// namespace that ends with the DNS query.
///
/// `getent ahosts` asks for both address families at once. `getent hosts` would first try all
/// search domains for IPv6, and wait for a DNS server outside the cluster.
const ASK: &str = r#"[ -z "$other" ] || nsenter -n -t $pid timeout 3 bash -c ': </dev/tcp/$0/53' "$other" 2>/dev/null || { echo "doesn't reach the DNS pod $other on another node"; exit 0; }
[ "$dns" = false ] || nsenter -n -t $pid unshare -m --propagation private sh -c 'mount -t tmpfs probe /etc && cat $0/etc/resolv.conf >/etc/resolv.conf &&
  timeout 4 getent -s dns ahosts kubernetes.default.svc' $root >/dev/null 2>&1 ||
  echo "doesn't resolve kubernetes.default.svc with the name server $(sed -n 's/^nameserver //p' $root/etc/resolv.conf | head -n 1)"
exit 0"#;

/// Reads the name of the host's sandbox image. Each host is asked for its own, so that no host can
/// choose what another one runs.
pub(crate) async fn read_sandbox_image(remote: &RemoteHost) -> Result<String, OperationError> {
    Ok(remote.script(SANDBOX_IMAGE).await?.trim().to_owned())
}

pub struct PodProbe<'a> {
    pub cx: &'a RunContext,
    pub wait: WaitControl<'a>,
    pub kube: &'a KubeClient,
}

/// The node on which the test pod runs.
#[derive(Clone, Copy)]
pub(crate) struct ProbeTarget<'a> {
    pub(crate) host: &'a str,
    pub(crate) node: &'a Node,
    /// The taints that the node is meant to have. The scheduler has to place a pod that tolerates
    /// no others. If `None`, the pod is bound to the node without a scheduler, whatever its taints.
    pub(crate) taints: Option<&'a [NodeTaint]>,
}

impl<'a> ProbeTarget<'a> {
    fn without_scheduler(host: &'a str, node: &'a Node) -> Self {
        let taints = None;
        Self { host, node, taints }
    }
}

impl PodProbe<'_> {
    /// Runs [`Self::verify_target`], without the scheduler, for a node that was in service.
    pub async fn verify_node(
        &self,
        host: &str,
        limit: Duration,
        worked_before: Option<bool>,
    ) -> Result<(), OperationError> {
        let nodes =
            addresses::read_nodes_of_hosts(&self.cx.site, self.kube, &[host.to_owned()]).await?;
        let node = node::require_node(&self.cx.site, &nodes, host)?;
        let target = ProbeTarget::without_scheduler(host, node);
        self.verify_target(target, limit, worked_before).await
    }

    /// Verifies that a test pod works on the node. Only warns if it fails on other nodes too.
    /// `worked_before` is the result of [`Self::works_on_other_nodes`] before the cluster changed.
    ///
    /// # Errors
    /// After `limit` the probe still fails on this host, though it can work in this cluster.
    pub(crate) async fn verify_target(
        &self,
        target: ProbeTarget<'_>,
        limit: Duration,
        worked_before: Option<bool>,
    ) -> Result<(), OperationError> {
        if self.is_off(target.host)? {
            return Ok(());
        }

        let (level, text) = match self.probe(target, OTHER_NODES_DELAY.min(limit)).await {
            Ok(summary) => (MessageLevel::Info, summary),
            // A missing scheduler is no fault of this node, so try again with a bound pod.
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
            Err(_) if self.wait.is_cancelled() => return Err(OperationError::stopped_by_operator()),
            Err(why) => {
                self.cx.note_unverified(target.host);
                let text = format!(
                    "the node can't be verified, because the test pod fails on other nodes too: {why}"
                );
                (MessageLevel::Warning, text)
            }
        };

        self.wait.sink.emit(RunEvent::Note {
            level,
            text,
            host: Some(target.host.to_owned()),
        });
        Ok(())
    }

    fn is_off(&self, host: &str) -> Result<bool, OperationError> {
        Ok(self.cx.site.variable(host, KOPSRUN_PROBE_IMAGE)?.as_deref() == Some("none"))
    }

    /// Returns true if the probe passes on at least one of two nodes that are in service.
    pub async fn works_on_other_nodes(&self) -> bool {
        let nodes = self.kube.nodes().await.unwrap_or_default();
        let serving = nodes
            .iter()
            .filter(|node| is_ready(node) && !maintenance_cordon::is_held(node));
        let serving: Vec<_> = serving
            .filter_map(|node| Some((node::host(&self.cx.site, &nodes, node::name(node))?, node)))
            .take(2)
            .collect();
        for (host, node) in serving {
            let target = ProbeTarget::without_scheduler(&host, node);
            if self.is_off(&host) == Ok(false)
                && self.probe(target, OTHER_NODES_DELAY).await.is_ok()
            {
                return true;
            }
        }
        false
    }

    async fn probe(
        &self,
        target: ProbeTarget<'_>,
        limit: Duration,
    ) -> Result<String, OperationError> {
        let host = target.host;
        let name = node::name(target.node);
        let remote = self.cx.site.host(host).await?;
        let mark = Timestamp::now().as_nanosecond().to_string();
        let image = match self.cx.site.variable(host, KOPSRUN_PROBE_IMAGE)? {
            Some(image) => image,
            None => read_sandbox_image(&remote).await?,
        };
        let pod = manifest(target, &image, &mark)
            .map_err(|error| OperationError::new(error.to_string()))?;

        // Delete a test pod that a killed run may have left behind.
        self.kube.force_delete_pod(&pod).await?;
        self.kube.create_pod(&pod).await?;
        if let Err(why) = self.allow_dns(&mark).await {
            let text = format!("a NetworkPolicy may stop the test pod: {why}");
            self.wait.sink.warn(Some(host), text);
        }

        let attempt = || async {
            let result = async {
                if target.taints.is_some() {
                    self.check_scheduled(name, &mark).await?;
                }
                self.probe_from_pod(&remote, name, &mark).await
            };
            Ok(result.await.map_err(|why| why.message))
        };
        let on_timeout = |why: String| {
            let hint = if why.starts_with(UNSCHEDULED) {
                "list the taints that it should have in `node_taints` in the inventory; check the kubelet's `registerWithTaints`"
            } else {
                "check its network plugin, kube-proxy and firewall: kubectl get events -n kube-system"
            };
            OperationError::new(format!("{host} is Ready, but {why}")).hint(hint)
        };
        let result = self
            .wait
            .until(
                &format!("the test pod on {host}"),
                PAUSE,
                limit,
                attempt,
                on_timeout,
            )
            .await;

        self.kube.force_delete_pod(&pod).await?;
        let Err(mut why) = result else { return result };

        // One of the node's pods may have failed since the node was found healthy. Name it now,
        // because a new node that fails is removed again, together with its pods.
        let any_version = readiness::ReadinessConditions::default();
        let unmet = readiness::unmet_condition(self.kube, name, &any_version).await;
        why.hints
            .extend(unmet.unwrap_or_default().map(OperatorHint::from));
        Err(why)
    }

    /// Exempts the DNS queries of the test pod, if NetworkPolicies limit the connections of system
    /// pods. The pod owns the exemption, so Kubernetes deletes both together.
    async fn allow_dns(&self, mark: &str) -> Result<(), OperationError> {
        let policies = self.kube.objects(POLICIES).await?.use_to_refuse_or_wait();
        let limits_egress =
            |policy: &Json| items(&policy["spec"]["policyTypes"]).any(|kind| kind == "Egress");
        if !policies.iter().flatten().any(limits_egress) {
            return Ok(());
        }

        for pod in self.kube.system_pods(&format!("{LABEL}={mark}")).await? {
            let owner = json!({ "apiVersion": "v1", "kind": "Pod", "name": pod.metadata.name, "uid": pod.metadata.uid });
            let ports = ["UDP", "TCP"].map(|protocol| json!({ "protocol": protocol, "port": 53 }));
            let policy = json!({
                "metadata": { "generateName": "kopsrun-probe-", "ownerReferences": [owner] },
                "spec": {
                    "podSelector": { "matchLabels": { LABEL: mark } },
                    "policyTypes": ["Egress"],
                    "egress": [{ "ports": ports }],
                },
            });
            self.kube
                .send("exempt it", Method::POST, POLICIES, &policy)
                .await?;
        }
        Ok(())
    }

    /// Checks that the scheduler has placed the test pod on the node. The error lists the node's
    /// taints, because a new node that fails is removed and can't be inspected later.
    async fn check_scheduled(&self, name: &str, mark: &str) -> Result<(), OperationError> {
        let pods = self.kube.system_pods(&format!("{LABEL}={mark}")).await?;
        if pods.iter().any(|pod| node_of(pod) == Some(name)) {
            return Ok(());
        }

        // A scheduler that refuses a pod sets the condition `PodScheduled`.
        let mut statuses = pods.iter().filter_map(|pod| pod.status.as_ref());
        if statuses.all(|status| status.conditions.as_ref().is_none_or(Vec::is_empty)) {
            return Err(OperationError::new(NO_SCHEDULER));
        }

        let node = self.kube.node(name).await?;
        let taints = node.iter().flat_map(taints);
        let taints = taints.filter(|taint| taint.key != CORDON);
        let taints: Vec<String> = taints.map(|taint| taint.to_string()).collect();
        Err(OperationError::new(if taints.is_empty() {
            UNSCHEDULED.to_owned()
        } else {
            format!("{UNSCHEDULED} (its taints: {})", taints.join(", "))
        }))
    }

    /// Tests DNS and the connection to another node from the test pod's network. A DNS pod is the
    /// peer, because network policies allow every pod to reach it.
    async fn probe_from_pod(
        &self,
        remote: &RemoteHost,
        node: &str,
        mark: &str,
    ) -> Result<String, OperationError> {
        let mut dns = self
            .kube
            .system_pods("k8s-app in (kube-dns, coredns)")
            .await?;
        dns.retain(|pod| pod.metadata.deletion_timestamp.is_none());
        let is_elsewhere = dns
            .iter()
            .any(|pod| node_of(pod).is_some_and(|at| at != node));
        if is_elsewhere && !dns.iter().any(pod_is_ready) {
            let first = kopsrun_facts::workloads::describe_unready_pod(&dns[0]);
            return Err(OperationError::new(format!(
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
            return Err(OperationError::new("a test pod doesn't start"));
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
            return Err(OperationError::new(format!("a test pod {failed}")));
        }

        let details = match (dns.is_empty(), other) {
            (true, _) => "; the network was not tested, because no DNS pod is Ready",
            (false, None) => " and resolved a name",
            (false, Some(_)) => ", resolved a name and reached another node",
        };
        Ok(format!("a test pod ran{details}"))
    }
}

/// Builds the test pod, which passes the Pod Security level `restricted`. The node owns the pod, so
/// that one that is left behind blocks no drain.
fn manifest(target: ProbeTarget<'_>, image: &str, mark: &str) -> serde_json::Result<Pod> {
    let node = target.node;
    let name = node::name(node);
    let tolerations = match target.taints {
        Some(taints) => taints
            .iter()
            .map(|taint| taint.key.as_str())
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

        let bound = spec(None);
        let placed = spec(Some(&[]));
        assert!(bound["nodeName"] == "a" && bound["affinity"].is_null());
        assert!(placed["nodeName"].is_null());
        assert!(placed["affinity"].to_string().contains(r#"["a"]"#));
        assert_eq!(
            placed["tolerations"],
            json!([{ "key": CORDON, "operator": "Exists" }])
        );
    }
}
