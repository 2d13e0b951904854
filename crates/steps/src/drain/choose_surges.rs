//! Reads which pods of a node can get their successors first. The plan has applied the same rules,
//! maybe hours ago. To read all pods again would take too long, so only those of the node's
//! Deployments count for the placement, and the scheduler has the last word.

use super::DrainSettings;
use kopsrun_cluster::kube::{KubeClient, Pod, is_detached, pod_is_ready};
use kopsrun_facts::admission::choose_samples;
use kopsrun_facts::node;
use kopsrun_facts::placement::PodPlacement;
use kopsrun_facts::pod_census::PodCensus;
use kopsrun_facts::surge::{PodDeployment, QuotaRoom, SurgeRules, SurgeSurroundings};
use kopsrun_facts::volumes::{ClaimedVolumes, list_claims};
use kopsrun_facts::workloads::{is_terminating, pod_label, workload_name};
use kopsrun_step_engine::OperationError;
use kopsrun_step_engine::fan_out::try_join_hosts;
use std::collections::BTreeSet;

/// The pods of one Deployment on the node that is drained.
pub(super) struct SurgeGroup {
    pub(super) deployment: PodDeployment,
    /// At least one.
    pub(super) pods: Vec<Pod>,
    /// True if the namespace's quota has no room for all successors at once.
    pub(super) has_tight_quota: bool,
}

/// A Deployment that has a pod on the node.
struct LeavingDeployment {
    deployment: PodDeployment,
    namespace: String,
    quota: Option<QuotaRoom>,
    /// Its pods on all nodes.
    replicas: Vec<Pod>,
}

impl LeavingDeployment {
    /// Returns `None` if the pod has no Deployment.
    async fn read(kube: &KubeClient, pod: &Pod) -> Result<Option<Self>, OperationError> {
        let Some(deployment) = PodDeployment::read(kube, pod).await? else {
            return Ok(None);
        };
        Ok(Some(Self {
            namespace: pod.metadata.namespace.clone().unwrap_or_default(),
            quota: QuotaRoom::read(kube, pod).await?,
            replicas: deployment.list_pods(kube, pod).await?,
            deployment,
        }))
    }

    /// `pods` are all that get a successor first. Returns `None` if none is this Deployment's.
    fn into_group(self, pods: &[Pod]) -> Option<SurgeGroup> {
        let is_own = |pod: &&Pod| workload_name(pod).as_ref() == Some(&self.deployment.name);
        let own: Vec<_> = pods.iter().filter(is_own).cloned().collect();
        let is_near = |pod: &&Pod| pod.metadata.namespace.as_ref() == Some(&self.namespace);
        let near = pods.iter().filter(is_near);
        (!own.is_empty()).then(|| SurgeGroup {
            has_tight_quota: self.quota.is_some_and(|room| !room.has_room_for(near)),
            deployment: self.deployment,
            pods: own,
        })
    }
}

/// Groups the node's pods that nothing keeps from getting a successor first.
pub(super) async fn choose_surges(
    kube: &KubeClient,
    name: &str,
    settings: &DrainSettings,
) -> Result<Vec<SurgeGroup>, OperationError> {
    let survey = settings.survey(kube, name).await?;
    // The drain will refuse, so no pod is touched.
    if !survey.refuse.is_empty() {
        return Ok(Vec::new());
    }
    let mut pods = survey.evict;
    pods.retain(|pod| pod_is_ready(pod) && !is_terminating(pod) && !is_detached(pod));

    let mut reads = Vec::new();
    for pod in choose_samples(&pods).into_values() {
        reads.push(LeavingDeployment::read(kube, pod));
    }
    let mut deployments: Vec<_> = try_join_hosts(reads).await?.into_iter().flatten().collect();
    if deployments.is_empty() {
        return Ok(Vec::new());
    }

    let mut rules = SurgeRules::default();
    let mut replicas = Vec::new();
    for one in &mut deployments {
        let PodDeployment { name, settings, .. } = &one.deployment;
        rules.deployments.insert(name.clone(), settings.clone());
        let quota = one.quota.map(|room| (one.namespace.clone(), room));
        rules.quotas.extend(quota);
        replicas.append(&mut one.replicas);
    }
    let census = PodCensus::from_pods(&replicas);

    let pods = keep_unhindered(kube, name, pods, &rules, &census).await?;
    let groups = deployments.into_iter();
    Ok(groups.filter_map(|one| one.into_group(&pods)).collect())
}

/// Returns those of the node's `pods` that have no obstacle, and a place for their successors.
async fn keep_unhindered(
    kube: &KubeClient,
    name: &str,
    mut pods: Vec<Pod>,
    rules: &SurgeRules,
    census: &PodCensus,
) -> Result<Vec<Pod>, OperationError> {
    let (nodes, budgets) = tokio::try_join!(kube.nodes(), kube.budgets())?;
    let mut volumes = ClaimedVolumes::default();
    if pods.iter().any(|pod| list_claims(pod).next().is_some()) {
        volumes = ClaimedVolumes::read(kube).await?;
    }
    let Some(node) = nodes.iter().find(|one| node::name(one) == name) else {
        return Ok(Vec::new());
    };

    let around = SurgeSurroundings {
        node,
        budgets: &budgets.use_to_refuse_or_wait(),
        volumes: &volumes,
    };
    pods.retain(|pod| rules.find_obstacle(pod, &around).is_none());

    let crowded = PodPlacement::new(&nodes, census, &volumes).find_crowded(&pods, name);
    let crowded: BTreeSet<_> = crowded.iter().map(|(pod, _)| pod_label(pod)).collect();
    pods.retain(|pod| !crowded.contains(&pod_label(pod)));
    Ok(pods)
}
