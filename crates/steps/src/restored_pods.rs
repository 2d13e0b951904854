//! The step that makes the pods on the hosts agree with a restored cluster.
//!
//! A kubelet that reaches the restored API removes the evidence: it unmounts the volumes of pods
//! that it doesn't find, and writes the live addresses into the status of the others. So earlier
//! steps call [`PodComparison::read_hosts_early`] and [`PodComparison::read_objects_early`].

use futures::future::join_all;
use jiff::Timestamp;
use kopsrun_cluster::kube::{KubeClient, Node};
use kopsrun_cluster::machine::{ProcessSelector, ProcessSignal};
use kopsrun_facts::node;
use kopsrun_facts::restored_pods::addresses::{
    AddressFindings, RestoredAddresses, compare_addresses,
};
use kopsrun_facts::restored_pods::host_pods::{HostPods, PodSandbox};
use kopsrun_facts::restored_pods::volumes::RestoredVolumes;
use kopsrun_facts::restored_pods::{NodeSandboxes, PodRecord, read_pods};
use kopsrun_journal::EventSink;
use kopsrun_step_engine::wording::{count_of, list_some};
use kopsrun_step_engine::{OperationError, RunContext, groups};
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::OnceLock;
use std::time::Duration;

pub const ID: &str = "pods";
pub const TITLE: &str = "Compare the pods with the restored data";
pub const SENTENCE: &str = "restart pods whose address is in use twice or counts as free, node by node; \
     list volumes that only a host or only the data knows";

const PAUSE: Duration = Duration::from_secs(1);
const READ_LIMIT: Duration = Duration::from_secs(30);
/// The time that the kubelets get to register, and to remove the pods that the API doesn't have.
const KUBELET_LIMIT: Duration = Duration::from_secs(30);
/// The time that the pods of one node get to become Ready in new sandboxes.
const RESTART_LIMIT: Duration = Duration::from_secs(120);

/// The hosts that were read, by name.
pub type HostsByName = BTreeMap<String, HostPods>;

/// What the steps of one run have read. A resumed run reads it again, as far as it is still there.
#[derive(Default)]
pub struct PodComparison {
    hosts: OnceLock<HostsByName>,
    restored: OnceLock<RestoredFindings>,
}

struct RestoredFindings {
    addresses: RestoredAddresses,
    /// The number of volumes that only one side knows.
    volume_count: usize,
}

impl PodComparison {
    /// Reads the hosts, unless that was done. Call it before the restored API serves.
    pub async fn read_hosts_early(&self, cx: &RunContext) -> &HostsByName {
        if let Some(hosts) = self.hosts.get() {
            return hosts;
        }
        let names = groups::control_planes_and_workers(&cx.site);
        let hosts = Box::pin(read_hosts(cx, &names)).await;
        self.hosts.get_or_init(|| hosts)
    }

    /// Reads the restored objects, and warns of volumes. Call it as soon as the restored API serves.
    pub async fn read_objects_early(&self, cx: &RunContext, kube: &KubeClient) {
        // The step itself tries again, and reports a failure.
        drop(Box::pin(self.read_objects(cx, kube)).await);
    }

    /// Does the work of the step, and returns its result. `taken` is the time of the backup set.
    ///
    /// # Errors
    /// The operator has stopped the run. Other failures are warnings, because the restored cluster
    /// serves and the remaining steps must run.
    pub async fn run(
        &self,
        cx: &RunContext,
        kube: &KubeClient,
        taken: Timestamp,
    ) -> Result<String, OperationError> {
        match Box::pin(self.repair_pods(cx, kube, taken)).await {
            Err(why) if !cx.stop.is_cancelled() => Ok(warn_of_failure(cx, &why)),
            result => result,
        }
    }

    async fn read_objects(
        &self,
        cx: &RunContext,
        kube: &KubeClient,
    ) -> Result<&RestoredFindings, OperationError> {
        if let Some(restored) = self.restored.get() {
            return Ok(restored);
        }
        let hosts = self.read_hosts_early(cx).await.clone();
        let pods = read_pods(kube).await?;
        let hosts = match_nodes(cx, kube, hosts).await?;
        let volumes = RestoredVolumes::read(kube).await?;

        // No name is left out of these warnings: once a volume is unmounted, nothing else lists it.
        let mut volume_count = 0;
        for host in &hosts {
            for (names, text) in [
                (
                    volumes.list_only_on_host(host, &pods),
                    "these mounted volumes are not in the restored data. The kubelet unmounts them, and their storage is not deleted",
                ),
                (
                    volumes.list_only_in_data(host, &pods),
                    "the restored data uses these volumes here, but they were not mounted. A volume that was deleted since the backup has lost its data",
                ),
            ] {
                volume_count += names.len();
                let names: Vec<String> = names.into_iter().collect();
                if !names.is_empty() {
                    cx.warn(None, format!("{}: {text}: {}", host.host, names.join(", ")));
                }
            }
        }

        let addresses = RestoredAddresses::new(&hosts, &pods);
        Ok(self.restored.get_or_init(|| RestoredFindings {
            addresses,
            volume_count,
        }))
    }

    async fn repair_pods(
        &self,
        cx: &RunContext,
        kube: &KubeClient,
        taken: Timestamp,
    ) -> Result<String, OperationError> {
        let restored = self.read_objects(cx, kube).await?;
        let mut names = groups::control_planes_and_workers(&cx.site);
        let mut restarted = BTreeSet::new();
        let mut can_continue = true;

        let mut wait = cx.wait().begin("the kubelets");
        let (hosts, findings) = loop {
            // The hosts come first, so that the API has the pod of each new sandbox.
            let hosts = read_hosts(cx, &names).await;
            names.retain(|name| hosts.contains_key(name));
            let hosts = match_nodes(cx, kube, hosts).await?;
            let pods = read_pods(kube).await?;
            let findings = compare_addresses(&hosts, &pods, &restored.addresses, taken);

            let is_settled = findings.orphans.is_empty() && findings.without_range.is_empty();
            if !is_settled && wait.duration() < KUBELET_LIMIT {
                let pending = findings.orphans.iter().chain(&findings.without_range);
                wait.pause(PAUSE, &list_some(pending)).await?;
                continue;
            }

            // Each pod is restarted at most once, so the loop ends.
            let count_before = restarted.len();
            for host in &hosts {
                let of_host = findings.to_replace.get(&host.host);
                let mut sandboxes = of_host.cloned().unwrap_or_default();
                sandboxes.retain(|sandbox| !restarted.contains(&sandbox.pod_uid));
                if can_continue && !sandboxes.is_empty() {
                    let stopped = stop_sandboxes(cx, &host.host, sandboxes).await?;
                    restarted.extend(stopped.iter().map(|sandbox| sandbox.pod_uid.clone()));
                    can_continue = wait_for_new_sandboxes(cx, kube, host, &stopped).await?;
                }
            }
            if restarted.len() == count_before {
                break (hosts, findings);
            }
        };

        let unread = self.list_unread(cx, &kube.nodes().await?, &names);
        warn_of_findings(cx, &findings, &unread);

        let mut parts = vec![describe_addresses(&findings, hosts.len())];
        let counts = [
            (restarted.len(), "pod", "restarted"),
            (findings.unrecorded.len(), "pod", "still to restart"),
            (findings.orphans.len(), "pod", "not in the API"),
            (findings.wrong_ranges.len(), "node", "with another pod CIDR"),
            (restored.volume_count, "volume", "known to one side only"),
            (findings.unknown.len(), "pod", "NOT checked"),
            (unread.len(), "node", "NOT checked"),
        ];
        for (count, noun, state) in counts {
            if count > 0 {
                parts.push(format!("{} {state}", count_of(count, noun)));
            }
        }
        Ok(parts.join(", "))
    }

    /// Lists the hosts that any reading has missed, and the nodes that are not in the inventory.
    fn list_unread(&self, cx: &RunContext, nodes: &[Node], read: &BTreeSet<String>) -> Vec<String> {
        let early = self.hosts.get();
        let mut hosts = groups::control_planes_and_workers(&cx.site);
        hosts.retain(|name| {
            !read.contains(name) || !early.is_some_and(|all| all.contains_key(name))
        });

        let unlisted = node::list_unlisted(&cx.site, nodes).into_iter();
        hosts.extend(unlisted.map(|object| node::name(object).to_owned()));
        hosts.into_iter().collect()
    }
}

/// Warns that the pods were not compared, and returns the step's result for that case.
pub fn warn_of_failure(cx: &RunContext, why: &OperationError) -> String {
    let text =
        "the pods were not compared with the restored data, so a pod address may be in use twice";
    cx.warn(None, format!("{text}: {}", why.message));
    "NOT checked".to_owned()
}

/// Reads the hosts in parallel. Those that can't be read are left out.
async fn read_hosts(cx: &RunContext, names: &BTreeSet<String>) -> HostsByName {
    let readings = names.iter().map(|name| async move {
        let remote = cx.site.host_unless_silent(name).await.ok()?;
        let found = tokio::time::timeout(READ_LIMIT, HostPods::read(&remote)).await;
        Some((name.clone(), found.ok()?.ok()?))
    });
    join_all(readings).await.into_iter().flatten().collect()
}

async fn match_nodes(
    cx: &RunContext,
    kube: &KubeClient,
    hosts: HostsByName,
) -> Result<Vec<NodeSandboxes>, OperationError> {
    let nodes = kube.nodes().await?;
    Ok(hosts
        .into_iter()
        .map(|(host, found)| NodeSandboxes::new(&cx.site, &nodes, &host, found))
        .collect())
}

/// Ends the pause process of each sandbox. The kubelet then stops the pod's containers, and starts
/// them in a new sandbox. The pod and its volumes stay, which they would not if it were deleted.
///
/// Returns the sandboxes that had such a process. CRI-O may run none.
async fn stop_sandboxes(
    cx: &RunContext,
    host: &str,
    sandboxes: Vec<PodSandbox>,
) -> Result<Vec<PodSandbox>, OperationError> {
    let remote = cx.site.host(host).await?;
    let mut stopped = Vec::new();
    for sandbox in sandboxes {
        let selector = ProcessSelector::ControlGroup(sandbox.id.clone());
        let signal = Some(ProcessSignal::Term);
        if !remote.select_processes(selector, signal).await?.is_empty() {
            stopped.push(sandbox);
        }
    }
    Ok(stopped)
}

/// Waits until the pods are Ready in new sandboxes. Returns false if a pod has got none: the pod
/// network may be down, so that the pods of the next node would not come back either.
async fn wait_for_new_sandboxes(
    cx: &RunContext,
    kube: &KubeClient,
    host: &NodeSandboxes,
    stopped: &[PodSandbox],
) -> Result<bool, OperationError> {
    let remote = cx.site.host(&host.host).await?;
    let node_name = host.node_name().unwrap_or_default();
    let mut wait = cx.wait().begin(&format!("the pods on {}", host.host));
    loop {
        let found = HostPods::read(&remote).await?;
        let pods = kube.pods_on(node_name, "").await?.use_to_refuse_or_wait();

        let mut starting = Vec::new();
        let mut has_sandboxes = true;
        for pod in &pods {
            let uid = pod.metadata.uid.as_deref().unwrap_or_default();
            let Some(old) = stopped.iter().find(|old| old.pod_uid == uid) else {
                continue;
            };
            let record = PodRecord::new(pod);
            let mut sandboxes = found.sandboxes.iter();
            let new = sandboxes.find(|new| new.pod_uid == uid && new.id != old.id);
            has_sandboxes &= new.is_some();

            // A status with the old address is from before the restart.
            let status = pod.status.as_ref();
            let address = status.and_then(|status| status.pod_ip.as_ref()?.parse::<IpAddr>().ok());
            let is_current = new
                .zip(address)
                .is_some_and(|(new, address)| new.addresses.contains(&address));
            if !is_current || !record.is_ready {
                starting.push(record.label);
            }
        }

        if starting.is_empty() {
            return Ok(true);
        }
        let starting = list_some(starting);
        if wait.duration() > RESTART_LIMIT {
            let text = format!("{}: not Ready after their restart: {starting}", host.host);
            cx.warn(None, text);
            return Ok(has_sandboxes);
        }
        wait.pause(PAUSE, &starting).await?;
    }
}

fn warn_of_findings(cx: &RunContext, findings: &AddressFindings, unread: &[String]) {
    for (host, text) in &findings.wrong_ranges {
        let advice = "Its pods may be unreachable. Drain the node and reboot it";
        cx.warn(None, format!("{host}: {text}. {advice}"));
    }

    for (names, text) in [
        (
            findings.duplicates.as_slice(),
            "these pod addresses are in use twice. Delete one pod of each",
        ),
        (
            findings.unrecorded.as_slice(),
            "the addresses of these pods may be given out again. Delete the pods when you can",
        ),
        (
            findings.orphans.as_slice(),
            "these pods still run, but are not in the restored data. Check the kubelets of their nodes",
        ),
        (
            findings.without_range.as_slice(),
            "these hosts have no pod CIDR yet, and may get another one than their pod network uses",
        ),
        (
            findings.unknown.as_slice(),
            "the addresses of these pods are unknown, and were not checked",
        ),
        (
            unread,
            "these nodes can't be read, so their pod addresses and volumes are unknown",
        ),
    ] {
        if !names.is_empty() {
            cx.warn(None, format!("{text}: {}", list_some(names)));
        }
    }
}

fn describe_addresses(findings: &AddressFindings, host_count: usize) -> String {
    let hosts = count_of(host_count, "host");
    match (findings.address_count, findings.duplicates.len()) {
        (0, _) => format!("no pod address found on {hosts}"),
        (count, 0) => format!("no pod address is in use twice ({count} checked on {hosts})"),
        (count, twice) => format!("pod addresses IN USE TWICE: {twice} of {count} on {hosts}"),
    }
}
