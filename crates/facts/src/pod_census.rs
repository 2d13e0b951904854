//! Sums over all pods of a cluster. They are enough to find out where a pod fits, and far smaller
//! than the pods themselves.

use crate::capacity::{ResourceAmount, resource_requests};
use crate::surge::SurgeRules;
use crate::volumes::ClaimedVolumes;
use crate::workloads::{
    WorkloadSet, has_finished, is_bound_to_node, is_terminating, list_ready_nodes, pod_label,
    workload_name,
};
use k8s_openapi::api::core::v1::PodAffinityTerm;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use kopsrun_cluster::kube::{KubeClient, Node, Pod, Redacted, is_detached, node_of, pod_is_ready};
use kopsrun_step_engine::OperationError;
use kube::core::{ResourceExt, Selector, SelectorExt};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::OnceLock;

/// The number, protocol and host address of a host port.
pub(crate) type HostPort = (i32, Option<String>, Option<String>);

#[derive(Debug, Default, Serialize, Deserialize)]
pub struct PodCensus {
    /// By node.
    pub(crate) loads: BTreeMap<String, NodeLoad>,
    pub groups: Vec<PodGroup>,
    /// The number of Ready pods, by workload.
    #[serde(default)]
    pub(crate) ready_counts: BTreeMap<String, usize>,
    #[serde(default)]
    pub(crate) surge_rules: SurgeRules,
    /// The pods that can move to another node, but would leave data behind on theirs.
    pub with_host_data: Redacted<Vec<Pod>>,
    /// The index in `groups`, by [`PodProfile::key_of`].
    #[serde(skip)]
    group_indices: BTreeMap<String, usize>,
}

/// The resources that the pods of one node take together.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct NodeLoad {
    pub(crate) requests: ResourceAmount,
    pub(crate) host_ports: Vec<HostPort>,
}

/// All pods that have the same profile.
#[derive(Debug, Serialize, Deserialize)]
pub struct PodGroup {
    pub(crate) profile: PodProfile,
    /// The node of each pod.
    pub nodes: Vec<String>,
}

/// Returns true if the pod can move to another node, but its data can't.
fn leaves_data_behind(pod: &Pod, volumes: &ClaimedVolumes) -> bool {
    !is_bound_to_node(pod) && volumes.has_unpinned(pod)
}

/// The results of the one pass over all pods that `doctor` makes.
#[derive(Debug, Serialize, Deserialize)]
pub struct WorkloadSurvey {
    /// A sentence for each workload that has fewer Ready pods than desired.
    pub short: Vec<String>,
    /// The pods that a drain has detached from their ReplicaSets.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub detached: Vec<String>,
    /// The same as [`PodCensus::with_host_data`].
    pub with_host_data: Redacted<Vec<Pod>>,
}

impl WorkloadSurvey {
    pub async fn read(
        kube: &KubeClient,
        nodes: &[Node],
        volumes: &ClaimedVolumes,
    ) -> Result<Self, OperationError> {
        let ready_nodes = list_ready_nodes(nodes);
        let mut with_host_data = Vec::new();
        let mut detached = Vec::new();
        let workloads = WorkloadSet::read_with(kube, None, |set, pod| {
            if is_detached(&pod) && !is_terminating(&pod) {
                detached.push(pod_label(&pod));
            }
            set.count_pod(&pod, &ready_nodes, None);
            if leaves_data_behind(&pod, volumes) {
                with_host_data.push(pod);
            }
        });

        let short = workloads.await?.find_short().into_values().collect();
        Ok(Self {
            short,
            detached,
            with_host_data: Redacted::new(with_host_data),
        })
    }
}

impl PodCensus {
    /// Lists all pods of the cluster, one at a time.
    pub async fn read(kube: &KubeClient, volumes: &ClaimedVolumes) -> Result<Self, OperationError> {
        let mut census = Self {
            surge_rules: SurgeRules::read(kube).await?,
            ..Self::default()
        };
        kube.for_each_pod(None, |pod| {
            let pod = pod.use_to_refuse_or_wait();
            census.count_pod(&pod);
            if leaves_data_behind(&pod, volumes) {
                census.with_host_data.push(pod);
            }
        })
        .await?;

        census.group_indices.clear();
        Ok(census)
    }

    /// Returns the sums over only these pods.
    pub fn from_pods(pods: &[Pod]) -> Self {
        let mut census = Self::default();
        for pod in pods {
            census.count_pod(pod);
        }
        census
    }

    fn count_pod(&mut self, pod: &Pod) {
        let Some(node) = node_of(pod) else {
            return;
        };
        if has_finished(pod) {
            return;
        }

        if let Some(workload) = workload_name(pod)
            && pod_is_ready(pod)
            && !is_terminating(pod)
        {
            *self.ready_counts.entry(workload).or_default() += 1;
        }

        let load = self.loads.entry(node.to_owned()).or_default();
        load.requests.add(resource_requests(pod));
        load.host_ports.extend(list_host_ports(pod));

        let entry = self.group_indices.entry(PodProfile::key_of(pod));
        let index = *entry.or_insert(self.groups.len());
        if index == self.groups.len() {
            self.groups.push(PodGroup {
                profile: PodProfile::new(pod),
                nodes: Vec::new(),
            });
        }
        self.groups[index].nodes.push(node.to_owned());
    }
}

/// The properties of a pod that decide where other pods may run. All pods of a Deployment have
/// the same profile.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct PodProfile {
    pub(crate) namespace: Option<String>,
    pub(crate) labels: BTreeMap<String, String>,
    pub(crate) is_terminating: bool,
    anti_affinities: Vec<PodAffinityTerm>,
    /// The parsed selector of each of those terms.
    #[serde(skip)]
    selectors: OnceLock<Vec<Option<Selector>>>,
}

impl PodProfile {
    pub(crate) fn new(pod: &Pod) -> Self {
        Self {
            namespace: pod.metadata.namespace.clone(),
            labels: pod.labels().clone(),
            is_terminating: is_terminating(pod),
            anti_affinities: list_anti_affinities(pod).cloned().collect(),
            selectors: OnceLock::new(),
        }
    }

    /// Returns a key that is equal for pods with the same profile.
    fn key_of(pod: &Pod) -> String {
        let terms: Vec<_> = list_anti_affinities(pod).collect();
        let namespace = &pod.metadata.namespace;
        serde_json::json!([namespace, pod.labels(), is_terminating(pod), terms]).to_string()
    }

    /// Returns the topology keys of this pod's anti-affinity terms that select `other`.
    pub(crate) fn list_keys_against<'p>(
        &'p self,
        other: &'p Self,
    ) -> impl Iterator<Item = &'p str> {
        let selectors = self.selectors.get_or_init(|| {
            let terms = self.anti_affinities.iter();
            terms
                .map(|term| parse_selector(term.label_selector.as_ref()))
                .collect()
        });

        let terms = self.anti_affinities.iter().zip(selectors);
        terms.filter_map(move |(term, selector)| {
            let applies =
                is_in_scope(term, self, other) && selector.as_ref()?.matches(&other.labels);
            applies.then_some(term.topology_key.as_str())
        })
    }
}

fn list_anti_affinities(pod: &Pod) -> impl Iterator<Item = &PodAffinityTerm> {
    let terms = pod.spec.iter().filter_map(|spec| {
        let anti_affinity = spec.affinity.as_ref()?.pod_anti_affinity.as_ref()?;
        anti_affinity
            .required_during_scheduling_ignored_during_execution
            .as_ref()
    });
    terms.flatten()
}

/// Returns `None` if the selector is absent or invalid. Such a selector selects no pod.
pub(crate) fn parse_selector(selector: Option<&LabelSelector>) -> Option<Selector> {
    Selector::try_from(selector?.clone()).ok()
}

/// Returns true if the anti-affinity term of `owner` applies to the namespace of `other`.
fn is_in_scope(term: &PodAffinityTerm, owner: &PodProfile, other: &PodProfile) -> bool {
    let namespace = other.namespace.as_ref();
    match term.namespaces.as_deref() {
        _ if term.namespace_selector == Some(LabelSelector::default()) => true,
        None | Some([]) => namespace == owner.namespace.as_ref(),
        Some(listed) => namespace.is_some_and(|name| listed.contains(name)),
    }
}

pub(crate) fn list_host_ports(pod: &Pod) -> impl Iterator<Item = HostPort> {
    let containers = pod.spec.iter().flat_map(|spec| &spec.containers);
    let ports = containers.flat_map(|container| container.ports.iter().flatten());
    ports.filter_map(|port| {
        Some((
            port.host_port.filter(|number| *number > 0)?,
            port.protocol.clone(),
            port.host_ip.clone(),
        ))
    })
}
