//! The workloads of a cluster: how many pods each should have, and how many are Ready.

use crate::node;
use futures::future::try_join_all;
use futures::stream::{self, StreamExt, TryStreamExt};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::ContainerStatus;
use kopsrun_cluster::kube::{
    KubeClient, KubeError, Node, Pod, controller, is_ready, node_of, pod_is_ready,
};
use kopsrun_step_engine::OperationError;
use kopsrun_step_engine::wording::list_some;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

/// The kinds of workloads, each with its resource and the field with the desired number of pods.
const OWNERS: [(&str, &str, &str); 3] = [
    ("Deployment", "deployments", "/spec/replicas"),
    ("StatefulSet", "statefulsets", "/spec/replicas"),
    ("DaemonSet", "daemonsets", "/status/desiredNumberScheduled"),
];

/// The limit on concurrent reads of namespaces. Each read holds a page of pods in memory.
const NAMESPACES_AT_ONCE: usize = 4;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
struct ReplicaCount {
    ready: u64,
    desired: u64,
    /// True if an operator keeps the pods running. Their desired number is then unknown, so the
    /// number at the start of a run stands for it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    is_of_operator: bool,
    /// The reason why one of the pods is not Ready.
    #[serde(skip)]
    reason: Option<String>,
    /// The number of pods whose node is not Ready.
    #[serde(skip)]
    on_dead_nodes: u64,
    /// The number of pods for which the scheduler has found no node.
    #[serde(skip)]
    unschedulable: u64,
}

impl ReplicaCount {
    fn count_missing(&self) -> u64 {
        self.desired.saturating_sub(self.ready)
    }

    /// Returns `None` if no Ready pod was lost since `then`, or only by scaling down.
    fn describe_loss(&self, name: &str, then: &Self) -> Option<String> {
        let mut now = self.clone();
        if then.is_of_operator {
            now.desired = now.desired.max(then.desired);
        }
        (now.ready < then.ready && now.count_missing() > then.count_missing())
            .then(|| now.describe(name, Some(then.ready)))
    }

    fn describe(&self, name: &str, before: Option<u64>) -> String {
        let before = before.map(|count| format!(" ({count} before)"));
        format!(
            "{name} has {} of {} pods Ready{}: {}",
            self.ready,
            self.desired,
            before.unwrap_or_default(),
            self.reason.as_deref().unwrap_or("a pod was not created")
        )
    }
}

/// The pod counts of workloads, by [`workload_name`]. The pods themselves are counted, because a
/// workload's status is not updated while no controller manager is running.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct WorkloadSet {
    counts: BTreeMap<String, ReplicaCount>,
    /// The pods without a controller that are not Ready, by [`pod_label`]. They belong to no
    /// workload, so nothing waits for them.
    #[serde(skip)]
    unready_unmanaged: BTreeSet<String>,
}

impl WorkloadSet {
    /// Reads all workloads in the namespaces of those in `only`, or in the whole cluster if `None`.
    pub async fn read(
        kube: &KubeClient,
        nodes: &[Node],
        only: Option<&BTreeSet<String>>,
    ) -> Result<Self, OperationError> {
        let namespaces = only.map_or(BTreeSet::from([None]), |names| {
            names.iter().map(|name| namespace_of(name)).collect()
        });
        let ready_nodes = list_ready_nodes(nodes);
        let reads: Vec<_> = namespaces
            .into_iter()
            .map(|namespace| Self::read_namespace(kube, namespace, &ready_nodes))
            .collect();
        let sets = stream::iter(reads).buffer_unordered(NAMESPACES_AT_ONCE);
        let sets: Vec<Self> = sets.try_collect().await?;
        let mut all = Self::default();
        for set in sets {
            all.counts.extend(set.counts);
            all.unready_unmanaged.extend(set.unready_unmanaged);
        }
        Ok(all)
    }

    /// Reads all workloads of a cluster whose data comes from a backup of the time `taken`. That
    /// data still shows the pods of the old machines as Ready, so only later containers count.
    /// That doesn't apply to the nodes `kept`, whose machines have run all the time.
    pub async fn read_after_restore(
        kube: &KubeClient,
        nodes: &[Node],
        taken: Timestamp,
        kept: &BTreeSet<String>,
    ) -> Result<Self, OperationError> {
        let ready_nodes = list_ready_nodes(nodes);
        let count = |set: &mut Self, pod: Pod| {
            let is_kept = node_of(&pod).is_some_and(|name| kept.contains(name));
            set.count_pod(&pod, &ready_nodes, (!is_kept).then_some(taken));
        };
        Ok(Self::read_with(kube, None, count).await?)
    }

    async fn read_namespace(
        kube: &KubeClient,
        namespace: Option<&str>,
        ready_nodes: &BTreeSet<&str>,
    ) -> Result<Self, KubeError> {
        let count = |set: &mut Self, pod: Pod| set.count_pod(&pod, ready_nodes, None);
        Self::read_with(kube, namespace, count).await
    }

    /// Reads the desired numbers, and gives each pod to `count`, which calls [`Self::count_pod`].
    pub(crate) async fn read_with(
        kube: &KubeClient,
        namespace: Option<&str>,
        mut count: impl FnMut(&mut Self, Pod) + Send,
    ) -> Result<Self, KubeError> {
        let mut set = Self::default();
        let pods = kube.for_each_pod(namespace, |pod| {
            count(&mut set, pod.use_to_refuse_or_wait());
        });
        let ((), desired) = tokio::try_join!(pods, read_desired(kube, namespace))?;
        set.set_desired(desired);
        Ok(set)
    }

    #[cfg(any(test, feature = "test-support"))]
    pub fn count_pods(pods: &[Pod], desired: &BTreeMap<String, u64>, nodes: &[Node]) -> Self {
        let mut set = Self::default();
        let ready_nodes = list_ready_nodes(nodes);
        for pod in pods {
            set.count_pod(pod, &ready_nodes, None);
        }
        set.set_desired(desired.clone());
        set
    }

    /// Counts a pod. With `since`, it is Ready only if its containers have started after that time.
    pub(crate) fn count_pod(
        &mut self,
        pod: &Pod,
        ready_nodes: &BTreeSet<&str>,
        since: Option<Timestamp>,
    ) {
        let dead_node = node_of(pod).filter(|name| !ready_nodes.contains(name));
        // Such a pod gets no successor until it is gone, and on a dead node it never goes.
        let keeps_its_place = || {
            dead_node.is_some()
                && controller(pod)
                    .is_some_and(|(kind, _)| kind == "DaemonSet" || kind == "StatefulSet")
        };
        if has_finished(pod) || is_terminating(pod) && !keeps_its_place() {
            return;
        }
        let is_current = since.is_none_or(|time| has_started_after(pod, time));
        let Some(name) = workload_name(pod) else {
            let has_ready_node = node_of(pod).is_some_and(|name| ready_nodes.contains(name));
            let is_running = has_ready_node && pod_is_ready(pod) && is_current;
            if controller(pod).is_none() && !is_running {
                self.unready_unmanaged.insert(pod_label(pod));
            }
            return;
        };

        let count = self.counts.entry(name).or_default();
        count.desired += 1;
        count.is_of_operator |= is_of_operator(pod);
        count.unschedulable += u64::from(is_unschedulable(pod));
        // The pods of a failed node may still be reported as Ready for minutes.
        match dead_node {
            Some(name) => {
                count.on_dead_nodes += 1;
                count.reason = Some(format!("the node {name} is not Ready"));
            }
            None if pod_is_ready(pod) && is_current => count.ready += 1,
            None => count.reason = Some(describe_unready_pod(pod)),
        }
    }

    /// Sets the desired numbers; call it after counting the pods. A workload that is missing from
    /// `desired`, such as an operator's, keeps the number of its pods as the desired number.
    fn set_desired(&mut self, desired: impl IntoIterator<Item = (String, u64)>) {
        for (name, desired) in desired {
            self.counts.entry(name).or_default().desired = desired;
        }
    }

    /// Returns a message for each workload that has lost Ready pods since `before`, by name. A
    /// workload that was scaled down or deleted doesn't count.
    pub fn find_regressions(&self, before: &Self) -> BTreeMap<String, String> {
        let worse = self.counts.iter().filter_map(|(name, now)| {
            let then = before.counts.get(name)?;
            Some((name.clone(), now.describe_loss(name, then)?))
        });
        worse.collect()
    }

    /// Returns a message for each workload of an operator that had Ready pods `before`, and has no
    /// pod now. It may have been deleted, so that counts only right after an eviction of its pods.
    pub fn find_vanished(&self, before: &Self) -> BTreeMap<String, String> {
        let counts = before.counts.iter();
        let gone = counts.filter(|(name, _)| !self.counts.contains_key(*name));
        let losses = gone.filter_map(|(name, then)| {
            let loss = ReplicaCount::default().describe_loss(name, then)?;
            Some((name.clone(), loss))
        });
        losses.collect()
    }

    /// Returns a message for each workload that has fewer Ready pods than desired, by name.
    pub fn find_short(&self) -> BTreeMap<String, String> {
        let short = self
            .counts
            .iter()
            .filter(|(_, now)| now.count_missing() > 0);
        short
            .map(|(name, now)| (name.clone(), now.describe(name, None)))
            .collect()
    }

    /// Returns the names of the workloads that lack pods which may still become Ready.
    pub fn list_starting(&self) -> Vec<&str> {
        self.list_names(|count| count.count_missing() > count.unschedulable)
    }

    /// Like [`Self::list_starting`], but without the pods whose node is not Ready.
    pub fn list_starting_on_ready_nodes(&self) -> Vec<&str> {
        self.list_names(|count| count.count_missing() > count.unschedulable + count.on_dead_nodes)
    }

    /// Returns the names of the workloads that lack pods for which no node has been found.
    pub fn list_unschedulable(&self) -> Vec<&str> {
        self.list_names(|count| count.count_missing() > 0 && count.unschedulable > 0)
    }

    fn list_names(&self, is_wanted: impl Fn(&ReplicaCount) -> bool) -> Vec<&str> {
        let wanted = self.counts.iter().filter(|(_, count)| is_wanted(count));
        wanted.map(|(name, _)| name.as_str()).collect()
    }

    pub fn count_ready_pods(&self) -> u64 {
        self.counts.values().map(|count| count.ready).sum()
    }

    fn count_missing_pods(&self) -> u64 {
        self.counts.values().map(ReplicaCount::count_missing).sum()
    }

    /// Counts the pods that are not Ready, for a run's last line, and names the unmanaged ones
    /// among them. Returns `None` if all are Ready.
    pub fn describe_unready_pods(&self) -> Option<String> {
        let unmanaged = &self.unready_unmanaged;
        let count = self.count_missing_pods() + unmanaged.len() as u64;
        if unmanaged.is_empty() {
            return (count > 0).then(|| format!("{count} NOT Ready"));
        }
        let names = list_some(unmanaged);
        Some(format!("{count} NOT Ready (unmanaged: {names})"))
    }

    pub fn forget(&mut self, names: &[String]) {
        self.counts.retain(|name, _| !names.contains(name));
    }

    /// Raises this baseline to the `earlier` one of an interrupted run, so that pods lost in that
    /// run count against the run that finishes its work. Pods on nodes that have failed don't
    /// count.
    pub fn keep_better(&mut self, earlier: &Self) {
        for name in self.find_regressions(earlier).into_keys() {
            let now = &self.counts[&name];
            let mut then = earlier.counts[&name].clone();
            then.ready = then.ready.saturating_sub(now.on_dead_nodes).max(now.ready);
            self.counts.insert(name, then);
        }
    }
}

/// Returns true if the pod is meant to run for good, and its controller is not one of Kubernetes.
/// The pods of workflows and CI runners end by themselves, and have another restart policy.
fn is_of_operator(pod: &Pod) -> bool {
    let policy = pod
        .spec
        .as_ref()
        .and_then(|one| one.restart_policy.as_deref());
    let mut owners = pod.metadata.owner_references.iter().flatten();
    let owner = owners.find(|owner| owner.controller == Some(true));
    policy.is_none_or(|policy| policy == "Always")
        && owner.is_some_and(|owner| !["v1", "apps/v1"].contains(&owner.api_version.as_str()))
}

pub(crate) fn list_ready_nodes(nodes: &[Node]) -> BTreeSet<&str> {
    let ready = nodes.iter().filter(|one| is_ready(one));
    ready.map(node::name).collect()
}

/// Reads the desired number of pods of each workload. It is 0 for one that is being deleted.
async fn read_desired(
    kube: &KubeClient,
    namespace: Option<&str>,
) -> Result<Vec<(String, u64)>, KubeError> {
    let scope = namespace.map(|name| format!("namespaces/{name}/"));
    let scope = scope.as_deref().unwrap_or_default();
    let owners = OWNERS.map(|(kind, resource, field)| async move {
        let read = |owner: Value| {
            let meta = &owner["metadata"];
            let name = format!(
                "{kind} {}/{}",
                meta["namespace"].as_str()?,
                meta["name"].as_str()?
            );
            let desired = owner.pointer(field)?.as_u64()?;
            Some((
                name,
                if meta["deletionTimestamp"].is_null() {
                    desired
                } else {
                    0
                },
            ))
        };

        let path = format!("/apis/apps/v1/{scope}{resource}");
        let mut all = Vec::new();
        kube.for_each_object(&path, |owner| {
            all.extend(read(owner.use_to_refuse_or_wait()));
        })
        .await?;
        Ok::<_, KubeError>(all)
    });
    Ok(try_join_all(owners).await?.concat())
}

/// Returns the pod templates of Jobs, CronJobs and workloads that are scaled to zero, as far as
/// `is_wanted` accepts them. Each pod is named after its owner, such as `cronjobs/report`.
///
/// # Errors
/// One of the lists can't be read.
pub async fn read_idle_templates(
    kube: &KubeClient,
    is_wanted: &impl Fn(&Pod) -> bool,
) -> Result<Vec<Pod>, OperationError> {
    let lists = [
        ("apps", "deployments", "/spec/template/spec"),
        ("apps", "statefulsets", "/spec/template/spec"),
        ("batch", "jobs", "/spec/template/spec"),
        ("batch", "cronjobs", "/spec/jobTemplate/spec/template/spec"),
    ];
    let reads = lists.map(|(group, resource, template)| async move {
        let read = |owner: Value| {
            if owner["spec"]["replicas"].as_u64().unwrap_or(0) > 0 {
                return None;
            }
            let meta = &owner["metadata"];
            let name = format!("{resource}/{}", meta["name"].as_str()?);
            let meta = json!({ "name": name, "namespace": meta["namespace"] });
            serde_json::from_value(json!({ "metadata": meta, "spec": owner.pointer(template)? }))
                .ok()
        };

        let path = format!("/apis/{group}/v1/{resource}");
        let mut pods = Vec::<Pod>::new();
        kube.for_each_object(&path, |owner| {
            pods.extend(read(owner.use_to_refuse_or_wait()).filter(is_wanted));
        })
        .await?;
        Ok::<_, OperationError>(pods)
    });
    Ok(try_join_all(reads).await?.concat())
}

fn namespace_of(workload: &str) -> Option<&str> {
    Some(workload.split_once(' ')?.1.split_once('/')?.0)
}

/// Returns the pod's workload, such as `Deployment default/web`. Returns `None` if no controller
/// keeps the pod running: it has none, is a static pod, or belongs to a Job.
pub fn workload_name(pod: &Pod) -> Option<String> {
    let (kind, name) = controller(pod).filter(|(kind, _)| kind != "Node" && kind != "Job")?;
    let namespace = pod.metadata.namespace.as_deref().unwrap_or_default();
    Some(format!("{kind} {namespace}/{name}"))
}

/// Returns the pod's `namespace/name`.
pub fn pod_label(pod: &Pod) -> String {
    let meta = &pod.metadata;
    format!(
        "{}/{}",
        meta.namespace.as_deref().unwrap_or_default(),
        meta.name.as_deref().unwrap_or_default()
    )
}

/// Returns true for a DaemonSet pod or a static pod. Neither moves to another node.
pub fn is_bound_to_node(pod: &Pod) -> bool {
    controller(pod).is_some_and(|(kind, _)| kind == "DaemonSet" || kind == "Node")
}

pub fn has_finished(pod: &Pod) -> bool {
    let phase = pod.status.as_ref().and_then(|s| s.phase.as_deref());
    matches!(phase, Some("Succeeded" | "Failed"))
}

pub fn is_terminating(pod: &Pod) -> bool {
    pod.metadata.deletion_timestamp.is_some()
}

/// Returns true if the kubelet is done with a deleted pod, so that only finalizers keep its object.
/// The kubelet says so by deleting it again, without a grace period.
pub fn awaits_only_finalizers(pod: &Pod) -> bool {
    let statuses = pod.status.iter();
    let mut containers = statuses.flat_map(|status| status.container_statuses.iter().flatten());
    let is_running = containers.any(|one| one.state.iter().any(|state| state.running.is_some()));
    pod.metadata.deletion_grace_period_seconds == Some(0) && !is_running
}

pub fn is_unschedulable(pod: &Pod) -> bool {
    let mut conditions = pod
        .status
        .iter()
        .flat_map(|status| status.conditions.iter().flatten());
    conditions.any(|condition| condition.reason.as_deref() == Some("Unschedulable"))
}

/// Returns true if all containers of the pod are running, and have started after `time`.
fn has_started_after(pod: &Pod, time: Timestamp) -> bool {
    let containers = pod
        .status
        .iter()
        .flat_map(|status| status.container_statuses.iter().flatten());
    let mut starts =
        containers.map(|one| one.state.as_ref()?.running.as_ref()?.started_at.as_ref());
    starts.all(|start| start.is_some_and(|start| start.0 > time))
}

/// Returns the status of each init container, and then of each other one.
pub fn list_containers(pod: &Pod) -> impl Iterator<Item = &ContainerStatus> {
    pod.status.iter().flat_map(|status| {
        let first = status.init_container_statuses.iter().flatten();
        first.chain(status.container_statuses.iter().flatten())
    })
}

/// Describes a pod that is not Ready, with the reason of the scheduler or of the kubelet (such as
/// `CrashLoopBackOff`) if there is one.
pub fn describe_unready_pod(pod: &Pod) -> String {
    let label = pod_label(pod);
    if node_of(pod).is_none() {
        let conditions = pod
            .status
            .iter()
            .flat_map(|status| status.conditions.iter().flatten());
        let why = conditions.filter_map(|one| one.message.as_deref()).next();
        // Only the first sentence is useful: the rest is about preemption.
        let why = why.and_then(|text| text.split(". ").next());
        return format!(
            "the pod {label} is Pending ({:.200})",
            why.unwrap_or("no scheduler has looked at it")
        );
    }

    let mut reasons = list_containers(pod)
        .filter_map(|one| one.state.as_ref()?.waiting.as_ref()?.reason.as_ref());
    let reason = reasons.next().map(|reason| format!(" ({reason:.100})"));
    format!("the pod {label} is not Ready{}", reason.unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_objects::{make_node, make_pod};
    use serde_json::json;

    fn count(ready: usize, desired: u64) -> WorkloadSet {
        let pods = vec![make_pod("web", "a", json!({})); ready];
        let desired = [("StatefulSet default/web".to_owned(), desired)].into();
        WorkloadSet::count_pods(&pods, &desired, &[make_node("a", json!({}))])
    }

    #[test]
    fn only_a_pod_that_is_lost_is_a_regression() {
        let is_worse = |before: (usize, u64), now: (usize, u64)| {
            !count(now.0, now.1)
                .find_regressions(&count(before.0, before.1))
                .is_empty()
        };
        assert!(is_worse((2, 2), (1, 2)));
        assert!(!is_worse((3, 3), (2, 2)), "scaled down");
        assert!(!is_worse((2, 2), (2, 5)), "scaled up");
        assert!(
            !is_worse((4, 5), (3, 4)),
            "a DaemonSet with one broken pod has one node fewer"
        );
        assert!(
            WorkloadSet::default()
                .find_regressions(&count(2, 2))
                .is_empty(),
            "deleted"
        );
    }

    #[test]
    fn a_missing_pod_of_an_operator_is_not_scaled_down() {
        let count_instances = |ready: usize, policy: &str| {
            let mut pod = make_pod("db", "a", json!({ "restartPolicy": policy }));
            for owner in pod.metadata.owner_references.iter_mut().flatten() {
                owner.api_version = "postgresql.cnpg.io/v1".to_owned();
                owner.kind = "Cluster".to_owned();
            }
            let nodes = [make_node("a", json!({}))];
            WorkloadSet::count_pods(&vec![pod; ready], &BTreeMap::new(), &nodes)
        };

        let before = count_instances(3, "Always");
        assert_eq!(
            count_instances(2, "Always").find_regressions(&before)["Cluster default/db"],
            "Cluster default/db has 2 of 3 pods Ready (3 before): a pod was not created"
        );
        assert_eq!(WorkloadSet::default().find_vanished(&before).len(), 1);
        assert!(
            WorkloadSet::default()
                .find_vanished(&count(2, 2))
                .is_empty()
        );

        let tasks = count_instances(2, "Never").find_regressions(&count_instances(3, "Never"));
        assert!(tasks.is_empty());
    }

    #[test]
    fn a_pod_that_cannot_end_on_a_dead_node_is_not_awaited() {
        let mut pod = make_pod("web", "dead", json!({}));
        pod.metadata.deletion_timestamp =
            serde_json::from_value(json!("2027-01-01T00:00:00Z")).ok();
        let desired = [("StatefulSet default/web".to_owned(), 1)].into();

        let now = WorkloadSet::count_pods(&[pod], &desired, &[]);

        assert!(now.list_starting_on_ready_nodes().is_empty());
        let said = &now.find_short()["StatefulSet default/web"];
        assert!(said.ends_with("the node dead is not Ready"), "{said}");
    }

    #[test]
    fn a_later_try_is_not_blamed_for_a_node_that_has_died() {
        let pods = [make_pod("web", "dead", json!({}))];
        let now = WorkloadSet::count_pods(&pods, &BTreeMap::new(), &[]);
        let mut baseline = now.clone();
        assert_eq!(now.find_regressions(&count(1, 1)).len(), 1);
        baseline.keep_better(&count(1, 1));
        assert!(now.find_regressions(&baseline).is_empty());
    }

    #[test]
    fn a_later_try_is_measured_against_the_first() {
        let mut baseline = count(1, 2);
        baseline.keep_better(&count(2, 2));
        assert_eq!(count(1, 2).find_regressions(&baseline).len(), 1);
    }

    #[test]
    fn a_pod_that_was_ready_before_the_backup_is_not_ready_now() {
        let taken = "2026-01-02T00:00:00Z".parse().ok();
        let mut set = WorkloadSet::default();
        for (name, started) in [("old", "2026-01-01"), ("new", "2026-01-03")] {
            let mut pod = make_pod(name, "a", json!({}));
            let status = json!({
                "conditions": [{ "type": "Ready", "status": "True" }],
                "containerStatuses": [{
                    "name": "web", "image": "", "imageID": "", "ready": true, "restartCount": 0,
                    "state": { "running": { "startedAt": format!("{started}T00:00:00Z") } },
                }],
            });
            pod.status = serde_json::from_value(status).expect("a status");
            set.count_pod(&pod, &["a"].into(), taken);
        }
        set.set_desired([("DaemonSet shop/agent".to_owned(), 2)]);

        assert_eq!(set.count_ready_pods(), 1);
        assert_eq!(set.count_missing_pods(), 3);
        assert_eq!(set.list_starting()[0], "DaemonSet shop/agent");
    }

    #[test]
    fn an_unmanaged_pod_is_counted_and_named_but_not_waited_for() {
        let mut pod = make_pod("bare", "gone", json!({}));
        pod.metadata.owner_references = None;
        let expected = format!("1 NOT Ready (unmanaged: {})", pod_label(&pod));
        let set = WorkloadSet::count_pods(&[pod], &BTreeMap::new(), &[]);
        assert_eq!(set.describe_unready_pods(), Some(expected));
        assert!(set.list_starting().is_empty());
    }

    #[test]
    fn a_pod_of_a_dead_node_is_not_ready() {
        let pods = [make_pod("web", "gone", json!({}))];
        let short = WorkloadSet::count_pods(&pods, &BTreeMap::new(), &[]).find_short();
        assert_eq!(
            short["StatefulSet default/web"],
            "StatefulSet default/web has 0 of 1 pods Ready: the node gone is not Ready"
        );
    }
}
