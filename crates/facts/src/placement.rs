//! Finds out if the pods of a node fit on other nodes. This module does no I/O.
//!
//! It applies the scheduler's usual filters
//! (<https://kubernetes.io/docs/reference/scheduling/config/#scheduling-plugins>). Pod affinity and
//! preemption are left to the scheduler: a run checks afterwards that the pods are back.

use crate::capacity::{ResourceAmount, allocatable, resource_requests};
use crate::classify_pods::ignores_cordon;
use crate::node::selector::{label_of, selects_node};
use crate::node::{self, takes_pods};
use crate::pod_census::{HostPort, PodCensus, PodProfile, list_host_ports, parse_selector};
use crate::volumes::ClaimedVolumes;
use crate::workloads::{pod_label, workload_name};
use k8s_openapi::api::core::v1::{PodSpec, TopologySpreadConstraint};
use kopsrun_cluster::kube::{Node, NodeTaint, Pod, TEMPLATE_HASH, is_ready, pod_is_ready, taints};
use kube::core::SelectorExt;
use std::collections::{BTreeMap, BTreeSet};

/// Taints that only mirror the node's cordon and Ready condition, with a delay of some seconds.
const STATE_TAINTS: [&str; 3] = [
    "node.kubernetes.io/not-ready",
    "node.kubernetes.io/unreachable",
    "node.kubernetes.io/unschedulable",
];

/// A Ready pod that no other node can take.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StrandedPod {
    /// The pod as `namespace/name`.
    pub pod: String,
    pub workload: String,
    /// The pod and the reasons, such as `default/web-1 (node selector or affinity, taint)`.
    pub description: String,
}

/// The node that pods move away from.
#[derive(Clone, Copy)]
struct LeavingNode<'a> {
    name: &'a str,
    /// True if it stays in the cluster.
    returns: bool,
    /// True if its pods still run while their successors are placed.
    keeps_pods: bool,
}

impl LeavingNode<'_> {
    /// Returns true if the pods of `node` matter for the place of a successor.
    fn counts_pods_of(self, node: &Node) -> bool {
        self.keeps_pods || node::name(node) != self.name
    }
}

struct CandidateNode<'a> {
    node: &'a Node,
    free: ResourceAmount,
    host_ports: &'a [HostPort],
}

/// A pod for which another node was found.
struct PlacedPod<'a> {
    pod: &'a Pod,
    profile: PodProfile,
    node: &'a Node,
}

/// The nodes of a cluster and what runs on them. It stores sums of requests and pod profiles, not
/// the pods themselves.
pub struct PodPlacement<'a> {
    nodes: BTreeMap<&'a str, CandidateNode<'a>>,
    /// Each profile with the node of each of its pods.
    residents: Vec<(&'a PodProfile, Vec<&'a Node>)>,
    pub(crate) volumes: &'a ClaimedVolumes,
}

impl<'a> PodPlacement<'a> {
    /// Pods of `census` that run on none of `nodes` are left out.
    pub fn new(
        nodes: impl IntoIterator<Item = &'a Node>,
        census: &'a PodCensus,
        volumes: &'a ClaimedVolumes,
    ) -> Self {
        let with_load = |node| {
            let mut candidate = CandidateNode {
                node,
                free: allocatable(node),
                host_ports: &[],
            };
            if let Some(load) = census.loads.get(node::name(node)) {
                candidate.free.subtract(load.requests);
                candidate.host_ports = &load.host_ports;
            }
            (node::name(node), candidate)
        };
        let nodes: BTreeMap<_, _> = nodes.into_iter().map(with_load).collect();

        let residents = census.groups.iter().map(|group| {
            let names = group.nodes.iter();
            let found = names.filter_map(|name| Some(nodes.get(name.as_str())?.node));
            (&group.profile, found.collect())
        });
        Self {
            residents: residents.collect(),
            nodes,
            volumes,
        }
    }

    /// Returns the pods of `moving` that fit on no node other than `leaving`. It places the largest
    /// first, and skips pods that aren't Ready, because they have nothing to lose. `returns` is
    /// true if the node `leaving` stays in the cluster.
    pub fn find_stranded(&self, moving: &[Pod], leaving: &str, returns: bool) -> Vec<StrandedPod> {
        let leaving = LeavingNode {
            name: leaving,
            returns,
            keeps_pods: false,
        };
        let stranded = self.place_pods(moving, leaving).into_iter();
        let stranded = stranded.map(|(pod, why)| StrandedPod {
            pod: pod_label(pod),
            workload: workload_name(pod).unwrap_or_default(),
            description: format!("{} ({why})", pod_label(pod)),
        });
        stranded.collect()
    }

    /// Returns the pods of `moving` whose successors fit on no node while the pods themselves still
    /// run on `leaving`, each with the reasons.
    pub fn find_crowded<'p>(&self, moving: &'p [Pod], leaving: &str) -> Vec<(&'p Pod, String)> {
        let leaving = LeavingNode {
            name: leaving,
            returns: true,
            keeps_pods: true,
        };
        self.place_pods(moving, leaving)
    }

    /// Returns the pods for which no node is found, each with the reasons.
    fn place_pods<'p>(
        &self,
        moving: &'p [Pod],
        leaving: LeavingNode<'_>,
    ) -> Vec<(&'p Pod, String)> {
        let moving = moving
            .iter()
            .filter(|pod| pod_is_ready(pod) && !(leaving.returns && ignores_cordon(pod)));
        let mut moving: Vec<_> = moving.map(|pod| (pod, resource_requests(pod))).collect();
        moving
            .sort_by(|(_, a), (_, b)| b.memory.total_cmp(&a.memory).then(b.cpu.total_cmp(&a.cpu)));

        let mut placed: Vec<PlacedPod<'_>> = Vec::new();
        let mut stranded = Vec::new();
        for (pod, needs) in moving {
            let (Some(_), Some(spec)) = (workload_name(pod), &pod.spec) else {
                continue;
            };

            let profile = PodProfile::new(pod);
            let taken = self.list_taken_domains(&profile, leaving, &placed);
            let open = list_spreads(pod).map(|spread| {
                let domains = self.list_open_domains(pod, &profile, spread, leaving, &placed);
                (spread.topology_key.as_str(), domains)
            });
            let open: Vec<_> = open.collect();

            let mut reasons = BTreeSet::new();
            let mut others = self.nodes.iter().filter(|(name, _)| **name != leaving.name);
            let found = others.find(|(name, candidate)| {
                let arrived = placed
                    .iter()
                    .filter(|moved| node::name(moved.node) == **name);
                let arrived: Vec<_> = arrived.map(|moved| moved.pod).collect();
                let is_taken =
                    |(key, value): &(&str, &str)| label_of(candidate.node, key) == Some(value);
                let is_open = |(key, domains): &(&str, BTreeSet<&str>)| {
                    label_of(candidate.node, key).is_some_and(|domain| domains.contains(domain))
                };
                let why = self
                    .find_mismatch(pod, spec, candidate.node)
                    .or(taken.iter().any(is_taken).then_some("pod anti-affinity"))
                    .or((!open.iter().all(is_open)).then_some("topology spread"))
                    .or_else(|| candidate.find_shortage(pod, needs, &arrived));
                reasons.extend(why);
                why.is_none()
            });
            if let Some((_, candidate)) = found {
                let node = candidate.node;
                placed.push(PlacedPod { pod, profile, node });
                continue;
            }

            if reasons.is_empty() {
                reasons.insert("no other node");
            }
            stranded.push((pod, reasons.into_iter().collect::<Vec<_>>().join(", ")));
        }
        stranded
    }

    /// Returns the nodes other than its own on which the pod may run, if they have room.
    pub fn list_other_nodes(&self, pod: &Pod) -> impl Iterator<Item = &Node> {
        let nodes = self.nodes.values().map(|candidate| candidate.node);
        nodes.filter(move |node| {
            pod.spec.as_ref().is_some_and(|spec| {
                spec.node_name.as_deref() != Some(node::name(node))
                    && self.find_mismatch(pod, spec, node).is_none()
            })
        })
    }

    /// Returns why the pod can't run on this node whatever else runs there, or `None` if it can.
    fn find_mismatch(&self, pod: &Pod, spec: &PodSpec, node: &Node) -> Option<&'static str> {
        if !self
            .volumes
            .list_affinities(pod)
            .iter()
            .all(|affinity| selects_node(affinity, node))
        {
            Some("its volume is bound to a node")
        } else if !is_selected(spec, node) {
            Some("node selector or affinity")
        } else if !(takes_pods(node) || is_ready(node) && ignores_cordon(pod)) {
            Some("NotReady or cordoned")
        } else {
            taints(node)
                .iter()
                .any(|taint| repels_pod(taint, spec))
                .then_some("taint")
        }
    }

    /// Returns the profiles of all pods, each with the nodes of its pods. These include the node
    /// that is being drained.
    fn list_residents<'p>(
        &'p self,
        placed: &'p [PlacedPod<'p>],
    ) -> impl Iterator<Item = (&'p PodProfile, &'p [&'p Node])> {
        let running = self
            .residents
            .iter()
            .map(|(profile, nodes)| (*profile, nodes.as_slice()));
        let arrived = placed
            .iter()
            .map(|moved| (&moved.profile, std::slice::from_ref(&moved.node)));
        running.chain(arrived)
    }

    /// Returns the topology domains, as key and value of a node label, that are ruled out by the
    /// anti-affinity of this pod or of the pods that run in them.
    fn list_taken_domains<'p>(
        &'p self,
        profile: &'p PodProfile,
        leaving: LeavingNode<'_>,
        placed: &'p [PlacedPod<'p>],
    ) -> BTreeSet<(&'p str, &'p str)> {
        let mut taken = BTreeSet::new();
        for (other, nodes) in self.list_residents(placed) {
            for key in profile
                .list_keys_against(other)
                .chain(other.list_keys_against(profile))
            {
                let staying = nodes.iter().filter(|node| leaving.counts_pods_of(node));
                taken.extend(staying.filter_map(|node| Some((key, label_of(node, key)?))));
            }
        }
        taken
    }

    /// Returns the values of the topology key where the pod would not exceed `maxSkew`
    /// (<https://kubernetes.io/docs/concepts/scheduling-eviction/topology-spread-constraints/>).
    /// By default a cordoned node still counts.
    fn list_open_domains<'p>(
        &'p self,
        pod: &Pod,
        profile: &PodProfile,
        spread: &TopologySpreadConstraint,
        mut leaving: LeavingNode<'_>,
        placed: &'p [PlacedPod<'p>],
    ) -> BTreeSet<&'p str> {
        // A detached pod has another hash than its successor.
        let mut keys = spread.match_label_keys.iter().flatten();
        leaving.keeps_pods &= !keys.any(|key| key == TEMPLATE_HASH);

        let honors_taints = spread.node_taints_policy.as_deref() == Some("Honor");
        let ignores_affinity = spread.node_affinity_policy.as_deref() == Some("Ignore");
        let domain_of = |node: &'p Node| {
            let spec = pod.spec.as_ref()?;
            let is_leaving = node::name(node) == leaving.name;
            let is_repelled = || {
                is_leaving
                    || !takes_pods(node)
                    || taints(node).iter().any(|taint| repels_pod(taint, spec))
            };
            let counts = (leaving.returns || !is_leaving)
                && (ignores_affinity || is_selected(spec, node))
                && !(honors_taints && is_repelled());
            if counts {
                label_of(node, &spread.topology_key)
            } else {
                None
            }
        };
        let domains = self
            .nodes
            .values()
            .filter_map(|candidate| domain_of(candidate.node));
        let mut counts: BTreeMap<&str, i32> = domains.map(|domain| (domain, 0)).collect();

        let selector = parse_selector(spread.label_selector.as_ref());
        let is_peer = |other: &PodProfile| {
            let mut keys = spread.match_label_keys.iter().flatten();
            other.namespace == profile.namespace
                && !other.is_terminating
                && selector
                    .as_ref()
                    .is_some_and(|selector| selector.matches(&other.labels))
                && keys.all(|key| {
                    profile
                        .labels
                        .get(key)
                        .is_none_or(|value| other.labels.get(key) == Some(value))
                })
        };
        let peers = self
            .list_residents(placed)
            .filter(|(other, _)| is_peer(other));
        for node in peers.flat_map(|(_, nodes)| nodes) {
            if let Some(domain) = domain_of(node)
                && leaving.counts_pods_of(node)
            {
                *counts.entry(domain).or_default() += 1;
            }
        }

        let has_enough = usize::try_from(spread.min_domains.unwrap_or(1))
            .is_ok_and(|least| counts.len() >= least);
        let fewest = if has_enough {
            counts.values().copied().min().unwrap_or(0)
        } else {
            0
        };
        counts.retain(|_, count| *count + i32::from(is_peer(profile)) - fewest <= spread.max_skew);
        counts.into_keys().collect()
    }
}

/// Returns the pod's topology spread constraints that the scheduler must satisfy.
pub fn list_spreads(pod: &Pod) -> impl Iterator<Item = &TopologySpreadConstraint> {
    let all = pod
        .spec
        .iter()
        .flat_map(|spec| spec.topology_spread_constraints.iter().flatten());
    all.filter(|spread| spread.when_unsatisfiable == "DoNotSchedule")
}

/// Returns true if the pod's node selector and required node affinity both select the node.
fn is_selected(spec: &PodSpec, node: &Node) -> bool {
    let required = spec.affinity.as_ref().and_then(|affinity| {
        let node_affinity = affinity.node_affinity.as_ref()?;
        node_affinity
            .required_during_scheduling_ignored_during_execution
            .as_ref()
    });
    let mut labels = spec.node_selector.iter().flatten();
    labels.all(|(key, value)| label_of(node, key) == Some(value))
        && required.is_none_or(|selector| selects_node(selector, node))
}

impl CandidateNode<'_> {
    /// Returns what this node lacks for the pod, or `None` if the pod fits. `arrived` has the pods
    /// that were placed on this node before.
    fn find_shortage(
        &self,
        pod: &Pod,
        needs: ResourceAmount,
        arrived: &[&Pod],
    ) -> Option<&'static str> {
        let mut free = self.free;
        for other in arrived {
            free.subtract(resource_requests(other));
        }

        let is_in_use = |port: HostPort| {
            let mut new = arrived.iter().flat_map(|other| list_host_ports(other));
            self.host_ports.contains(&port) || new.any(|other| other == port)
        };
        if list_host_ports(pod).any(is_in_use) {
            return Some("host port in use");
        }
        (!free.covers(needs)).then_some("resource requests")
    }
}

fn repels_pod(taint: &NodeTaint, spec: &PodSpec) -> bool {
    let is_empty_or = |field: &Option<String>, other: &str| {
        field
            .as_deref()
            .is_none_or(|field| field.is_empty() || field == other)
    };
    let is_tolerated = spec.tolerations.iter().flatten().any(|toleration| {
        is_empty_or(&toleration.key, &taint.key)
            && is_empty_or(&toleration.effect, &taint.effect)
            && (toleration.operator.as_deref() == Some("Exists")
                || toleration.value.as_deref().unwrap_or_default() == taint.value)
    });
    taint.effect != "PreferNoSchedule"
        && !STATE_TAINTS.contains(&taint.key.as_str())
        && !is_tolerated
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::selector::HOSTNAME;
    use crate::test_objects::{make_node, make_pod, make_volume, use_claim};
    use serde_json::{Value, json};

    /// Drains node a, and returns the reasons why its pods are stranded. Node b has the spec `b`;
    /// `on_a` and `on_b` are the specs of the pods on each node.
    fn strand(on_a: &[Value], b: Value, on_b: &[Value]) -> String {
        let nodes = [make_node("a", json!({})), make_node("b", b)];
        let moving: Vec<_> = on_a
            .iter()
            .map(|spec| make_pod("web", "a", spec.clone()))
            .collect();
        let staying = on_b.iter().map(|spec| make_pod("web", "b", spec.clone()));
        let all: Vec<_> = moving.iter().cloned().chain(staying).collect();
        let volumes = ClaimedVolumes::new(vec![make_volume(json!({}), HOSTNAME, "a")]);
        let stranded = PodPlacement::new(&nodes, &PodCensus::from_pods(&all), &volumes)
            .find_stranded(&moving, "a", true);
        stranded
            .iter()
            .map(|pod| pod.description.replace("default/web-a ", ""))
            .collect()
    }

    #[test]
    fn only_nodes_on_which_the_pod_may_run_count() {
        let plain = || json!({});
        let none = &[];
        let tainted = || json!({ "taints": [{ "key": "node-role.kubernetes.io/control-plane", "effect": "NoSchedule" }] });
        let tolerant = json!({ "tolerations": [{ "key": "node-role.kubernetes.io/control-plane", "operator": "Exists" }] });

        assert_eq!(strand(&[plain()], plain(), none), "");
        assert_eq!(strand(&[plain()], tainted(), none), "(taint)");
        assert_eq!(strand(&[tolerant], tainted(), none), "");
        assert_eq!(
            strand(&[plain()], json!({ "unschedulable": true }), none),
            "(NotReady or cordoned)"
        );
        assert_eq!(
            strand(
                &[json!({ "nodeSelector": { HOSTNAME: "a" } })],
                plain(),
                none
            ),
            "(node selector or affinity)"
        );
        assert_eq!(
            strand(&[use_claim()], plain(), none),
            "(its volume is bound to a node)"
        );
    }

    #[test]
    fn pods_that_are_there_or_have_moved_take_the_place() {
        let term = json!({ "topologyKey": HOSTNAME, "labelSelector": { "matchLabels": { "app": "web" } } });
        let apart = json!({ "affinity": { "podAntiAffinity": { "requiredDuringSchedulingIgnoredDuringExecution": [term] } } });
        let port = json!({ "containers": [{ "name": "c", "ports": [{ "containerPort": 80, "hostPort": 80 }] }] });
        let large = json!({ "containers": [{ "name": "c", "resources": { "requests": { "memory": "3Gi" } } }] });
        for (spec, why) in [
            (apart, "(pod anti-affinity)"),
            (port, "(host port in use)"),
            (large, "(resource requests)"),
        ] {
            let two = [spec.clone(), spec];
            assert_eq!(strand(&two[..1], json!({}), &[]), "");
            assert_eq!(strand(&two[..1], json!({}), &two[1..]), why);
            assert_eq!(strand(&two, json!({}), &[]), why);
        }
    }

    #[test]
    fn the_pods_of_one_template_are_kept_once() {
        let nodes = [make_node("a", json!({}))];
        let volumes = ClaimedVolumes::default();
        let mut pods = vec![make_pod("web", "a", json!({})); 100];
        pods.push(make_pod("shop", "a", json!({})));
        let census = PodCensus::from_pods(&pods);
        let placement = PodPlacement::new(&nodes, &census, &volumes);
        assert_eq!(placement.residents.len(), 2);
    }

    #[test]
    fn the_anti_affinity_of_a_pod_that_is_there_counts_too() {
        let term = json!({ "topologyKey": HOSTNAME, "labelSelector": { "matchLabels": { "app": "web" } } });
        let apart = json!({ "affinity": { "podAntiAffinity": { "requiredDuringSchedulingIgnoredDuringExecution": [term] } } });
        assert_eq!(
            strand(&[json!({})], json!({}), &[apart]),
            "(pod anti-affinity)"
        );
    }

    #[test]
    fn a_cordoned_node_still_counts_for_a_topology_spread() {
        for (key, value, why) in [
            ("nodeTaintsPolicy", json!("Ignore"), "(topology spread)"),
            ("nodeTaintsPolicy", json!("Honor"), ""),
            ("maxSkew", json!(2), ""),
            ("whenUnsatisfiable", json!("ScheduleAnyway"), ""),
        ] {
            let mut spread = json!({
                "maxSkew": 1,
                "topologyKey": HOSTNAME,
                "whenUnsatisfiable": "DoNotSchedule",
                "labelSelector": { "matchLabels": { "app": "web" } },
            });
            spread[key] = value;
            let one = [json!({ "topologySpreadConstraints": [spread] })];
            assert_eq!(strand(&one, json!({}), &[]), "", "{key}");
            assert_eq!(strand(&one, json!({}), &one), why, "{key}");
        }
    }
}
