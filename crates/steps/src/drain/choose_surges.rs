//! Reads which pods of a node can get their successors first. The plan has applied the same rules,
//! maybe hours ago. Whether a node has room is left to the scheduler here.

use super::DrainSettings;
use kopsrun_cluster::kube::{KubeClient, Pod, is_detached, pod_is_ready};
use kopsrun_facts::admission::choose_samples;
use kopsrun_facts::node;
use kopsrun_facts::placement::PodPlacement;
use kopsrun_facts::pod_census::PodCensus;
use kopsrun_facts::surge::{PodDeployment, QuotaRoom, SurgeRules, SurgeSurroundings};
use kopsrun_facts::volumes::{ClaimedVolumes, list_claims};
use kopsrun_facts::workloads::{is_terminating, workload_name};
use kopsrun_step_engine::OperationError;
use kopsrun_step_engine::fan_out::try_join_hosts;

/// The pods of one Deployment on the node that is drained.
pub(super) struct SurgeGroup {
    pub(super) deployment: PodDeployment,
    /// At least one.
    pub(super) pods: Vec<Pod>,
    pub(super) has_quota: bool,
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
        reads.push(read_rules(kube, pod));
    }

    let mut rules = SurgeRules::default();
    let mut deployments = Vec::new();
    for (deployment, namespace, quota) in try_join_hosts(reads).await?.into_iter().flatten() {
        let settings = deployment.settings.clone();
        rules.deployments.insert(deployment.name.clone(), settings);
        rules.quotas.extend(quota.map(|room| (namespace, room)));
        deployments.push((deployment, quota.is_some()));
    }
    pods.retain(|pod| workload_name(pod).is_some_and(|name| rules.deployments.contains_key(&name)));
    if pods.is_empty() {
        return Ok(Vec::new());
    }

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
    let no_pods = PodCensus::default();
    let placement = PodPlacement::new(&nodes, &no_pods, &volumes);
    pods.retain(|pod| {
        rules.find_obstacle(pod, &around).is_none()
            && placement.list_other_nodes(pod).next().is_some()
    });

    let groups = deployments
        .into_iter()
        .filter_map(|(deployment, has_quota)| {
            let is_own = |pod: &mut Pod| workload_name(pod).as_ref() == Some(&deployment.name);
            let pods: Vec<_> = pods.extract_if(.., is_own).collect();
            (!pods.is_empty()).then_some(SurgeGroup {
                deployment,
                pods,
                has_quota,
            })
        });
    Ok(groups.collect())
}

/// Returns the pod's Deployment, its namespace and the room there, or `None` if it has no Deployment.
async fn read_rules(
    kube: &KubeClient,
    pod: &Pod,
) -> Result<Option<(PodDeployment, String, Option<QuotaRoom>)>, OperationError> {
    let Some(deployment) = PodDeployment::read(kube, pod).await? else {
        return Ok(None);
    };
    let namespace = pod.metadata.namespace.clone().unwrap_or_default();
    Ok(Some((
        deployment,
        namespace,
        QuotaRoom::read(kube, pod).await?,
    )))
}
