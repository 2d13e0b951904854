//! Drains a node so that the pods of Deployments leave only when their successors are Ready.
//!
//! Such a pod is detached from its ReplicaSet, which then starts the successor. The Deployment is
//! never changed. The other pods are evicted meanwhile.

use super::choose_surges::{SurgeGroup, choose_surges};
use super::count_replicas::{ReplicaPods, SuccessorFault};
use super::evict::{API_OUTAGE_LIMIT, HeldPods, PAUSE, evict_pods, uid};
use super::{DrainSettings, advise_downtime};
use futures::future::try_join_all;
use kopsrun_cluster::kube::{
    EvictionResult, KubeClient, KubeError, Pod, is_detached, node_of, pod_is_ready,
};
use kopsrun_facts::connections::RunConnections;
use kopsrun_facts::surge::{PodDeployment, QuotaRoom};
use kopsrun_facts::workloads::{describe_unready_pod, is_terminating};
use kopsrun_journal::EventSink;
use kopsrun_step_engine::{OperationError, RunContext, pause};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::{Mutex, OwnedMutexGuard};

/// The time in which kube-proxy learns of a Ready pod, and a quota of a new one.
const SETTLE_TIME: Duration = Duration::from_secs(1);

/// Lets drains that run at the same time count and take the room for extra pods one after the other.
#[derive(Default)]
pub struct SurgeTurns(Mutex<BTreeMap<String, Arc<Mutex<()>>>>);

impl SurgeTurns {
    async fn take(&self, group: &SurgeGroup) -> OwnedMutexGuard<()> {
        let key = match &group.pods[0].metadata.namespace {
            Some(namespace) if group.has_tight_quota => namespace,
            _ => &group.deployment.name,
        };
        let turn = Arc::clone(self.0.lock().await.entry(key.clone()).or_default());
        turn.lock_owned().await
    }
}

/// Evicts the pods that have to leave, and waits until they are gone. The node must be cordoned.
/// After a failure no pod stays detached.
pub async fn drain_successors_first(
    cx: &RunContext,
    node: &str,
    settings: &DrainSettings,
    turns: &SurgeTurns,
) -> Result<(), OperationError> {
    let kube = cx.kube().await?;
    let choose = async || {
        let groups = choose_surges(kube, node, settings).await;
        Ok(groups.map_err(|why| why.message))
    };
    let what = "an API server";
    let wait = cx.wait();
    let groups = wait.until(what, PAUSE, API_OUTAGE_LIMIT, choose, OperationError::new);
    let groups = Box::pin(groups).await?;

    let pods = groups.iter().flat_map(|group| &group.pods);
    let surge = NodeSurge {
        cx,
        kube,
        settings,
        turns,
        held: HeldPods::new(pods.map(uid).collect()),
        deadline: Instant::now() + Duration::from_secs(settings.timeout) / 2,
    };
    let successors = try_join_all(groups.iter().map(|group| surge.replace_group(group)));
    let drained = tokio::select! {
        evicted = Box::pin(evict_pods(kube, node, settings, wait, &surge.held)) => evicted,
        Err(why) = successors => Err(why),
    };

    if drained.is_err()
        && !groups.is_empty()
        && let Err(why) = settle_detached_pods(kube, Some(node)).await
    {
        cx.warn(
            None,
            format!("{node} may keep extra pods until the next run: {why}"),
        );
    }
    drained
}

/// Ends the state of the detached pods of a node, or of all nodes if that is `None`. A pod is evicted
/// if its Deployment has all its replicas without it, and is attached again otherwise.
pub async fn settle_detached_pods(kube: &KubeClient, node: Option<&str>) -> Result<(), KubeError> {
    let mut pods = kube.detached_pods().await?.use_for_this_object_only();
    pods.retain(|pod| !is_terminating(pod) && node.is_none_or(|name| node_of(pod) == Some(name)));

    for pod in &pods {
        let mut is_spare = false;
        if let Some(deployment) = PodDeployment::read(kube, pod).await? {
            let replicas = read_replicas(kube, &deployment, pod).await?;
            is_spare = replicas.count_ready() >= deployment.settings.replicas;
        }
        if !is_spare || kube.evict(pod, None).await? != EvictionResult::Yes {
            kube.attach_pod(pod).await?;
        }
    }
    Ok(())
}

/// `pod` is any pod of the Deployment.
async fn read_replicas(
    kube: &KubeClient,
    deployment: &PodDeployment,
    pod: &Pod,
) -> Result<ReplicaPods, KubeError> {
    Ok(ReplicaPods::new(deployment.list_pods(kube, pod).await?))
}

/// The work of one drain for its successors.
struct NodeSurge<'a> {
    cx: &'a RunContext,
    kube: &'a KubeClient,
    settings: &'a DrainSettings,
    turns: &'a SurgeTurns,
    /// The pods that must not be evicted yet.
    held: HeldPods,
    /// The time at which all pods are evicted, with or without a successor.
    deadline: Instant,
}

/// Pods that were detached together, and the state of their Deployment before that.
struct DetachedBatch {
    pods: Vec<Pod>,
    /// The Ready pods that the Deployment needs without them.
    needed: usize,
    /// The uids of the pods that are no successors.
    earlier: BTreeSet<String>,
}

/// The reason why pods get no successor first.
struct SurgeFailure {
    text: String,
    fault: Option<SuccessorFault>,
}

impl From<String> for SurgeFailure {
    fn from(text: String) -> Self {
        Self { text, fault: None }
    }
}

impl NodeSurge<'_> {
    /// Replaces the pods of one Deployment. If that fails, leaves the rest to the plain eviction.
    ///
    /// # Errors
    /// The successor can't start at all, so the eviction would end a pod for good.
    async fn replace_group(&self, group: &SurgeGroup) -> Result<(), OperationError> {
        let name = &group.deployment.name;
        if let Err(failure) = self.replace_batches(group).await {
            let why = failure.text;
            if failure.fault == Some(SuccessorFault::CannotStart) && !self.settings.allow_downtime {
                let failure = format!("{name} can start no new pod, so its old one stays: {why}");
                return Err(OperationError::new(failure)
                    .hint("see why: kubectl get events -A --field-selector type=Warning")
                    .hint(advise_downtime()));
            }

            let replicas = read_replicas(self.kube, &group.deployment, &group.pods[0]).await?;
            for pod in replicas.detached.iter().filter(|pod| self.held.has(pod)) {
                self.kube.attach_pod(pod).await?;
            }
            let warning = format!("{name} loses a pod before its successor is Ready: {why}");
            self.cx.warn(None, warning);
        }
        self.held.release(&group.pods);
        Ok(())
    }

    async fn replace_batches(&self, group: &SurgeGroup) -> Result<(), SurgeFailure> {
        while group.pods.iter().any(|pod| self.held.has(pod)) {
            let began = Instant::now();
            if began > self.deadline {
                return Err("half of --drain-timeout has passed".to_owned().into());
            }
            match self.detach_batch(group).await {
                Ok(Some(batch)) if batch.pods.is_empty() => pause_after(began).await,
                Ok(Some(batch)) => self.replace_batch(group, &batch).await?,
                Ok(None) => return Err("a rollout has all its extra pods".to_owned().into()),
                Err(why) if why.is_final() => {
                    return Err(format!("{:.300}", why.to_string()).into());
                }
                Err(_) => pause_after(began).await,
            }
        }
        Ok(())
    }

    /// Detaches as many pods as there is room for. That may be none, until other pods have left.
    /// Returns `None` if no room will come.
    async fn detach_batch(&self, group: &SurgeGroup) -> Result<Option<DetachedBatch>, KubeError> {
        let _turn = self.turns.take(group).await;
        let sample = &group.pods[0];
        let settings = &group.deployment.settings;
        let replicas = read_replicas(self.kube, &group.deployment, sample).await?;

        // A request that seemed to fail may have detached a pod.
        let all = replicas.detached.iter().chain(&replicas.attached);
        let own = all.filter(|pod| self.held.has(pod) && (pod_is_ready(pod) || is_detached(pod)));
        let mut pods: Vec<_> = own.cloned().collect();
        let is_gone = |pod: &&Pod| !pods.iter().any(|own| uid(own) == uid(pod));
        self.held.release(group.pods.iter().filter(is_gone));

        let mut room = replicas.count_room(settings);
        if room == 0 && replicas.detached.is_empty() && !pods.is_empty() {
            return Ok(None);
        }
        if group.has_tight_quota {
            let quota = QuotaRoom::read(self.kube, sample).await?;
            room = room.min(usize::from(
                quota.is_none_or(|room| room.has_room_for([sample])),
            ));
        }

        pods.truncate(pods.iter().filter(|pod| is_detached(pod)).count() + room);
        for pod in &pods {
            self.kube.detach_pod(pod).await?;
        }
        if group.has_tight_quota && !pods.is_empty() {
            pause("the quota to count a pod", SETTLE_TIME).await;
        }
        Ok(Some(DetachedBatch {
            pods,
            needed: replicas.count_needed(settings),
            earlier: replicas.attached.iter().map(uid).collect(),
        }))
    }

    /// Waits for the successors, and then asks for the evictions. The drain repeats those that fail.
    async fn replace_batch(
        &self,
        group: &SurgeGroup,
        batch: &DetachedBatch,
    ) -> Result<(), SurgeFailure> {
        self.wait_for_successors(group, batch).await?;
        for pod in &batch.pods {
            self.kube.evict(pod, self.settings.grace).await.ok();
        }
        self.held.release(&batch.pods);
        Ok(())
    }

    async fn wait_for_successors(
        &self,
        group: &SurgeGroup,
        batch: &DetachedBatch,
    ) -> Result<(), SurgeFailure> {
        let deployment = &group.deployment;
        let mut ready_since = None;
        let mut faults_since = BTreeMap::new();
        let mut failure = SurgeFailure::from("no API server answers".to_owned());

        while Instant::now() < self.deadline {
            let began = Instant::now();
            match read_replicas(self.kube, deployment, &group.pods[0]).await {
                Ok(replicas) if replicas.count_ready() >= batch.needed => {
                    let since = ready_since.get_or_insert(began);
                    if since.elapsed() >= deployment.min_ready.max(SETTLE_TIME) {
                        return Ok(());
                    }
                }
                Ok(replicas) => {
                    ready_since = None;
                    failure = find_worst_successor(&replicas, batch);
                    faults_since.retain(|fault, _| Some(*fault) == failure.fault);
                    if let Some(fault) = failure.fault
                        && faults_since.entry(fault).or_insert(began).elapsed() > fault.patience()
                    {
                        return Err(failure);
                    }
                }
                Err(_) => {}
            }
            pause_after(began).await;
        }
        ready_since.map(drop).ok_or(failure)
    }
}

fn find_worst_successor(replicas: &ReplicaPods, batch: &DetachedBatch) -> SurgeFailure {
    let new = replicas.attached.iter();
    let unready = new.filter(|pod| !pod_is_ready(pod) && !batch.earlier.contains(&uid(pod)));
    match unready.max_by_key(|pod| SuccessorFault::find(pod)) {
        Some(pod) => SurgeFailure {
            text: describe_unready_pod(pod),
            fault: SuccessorFault::find(pod),
        },
        None => SurgeFailure {
            text: "its ReplicaSet has created no pod".to_owned(),
            fault: Some(SuccessorFault::NotCreated),
        },
    }
}

/// Pauses the longer the last request has taken, so that many or large Deployments don't overload
/// the API server.
async fn pause_after(request_began: Instant) {
    let time = (request_began.elapsed() * 4).clamp(PAUSE, PAUSE * 10);
    pause("a successor", time).await;
}
