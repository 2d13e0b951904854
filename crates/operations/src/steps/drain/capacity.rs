//! Whether the pods of a node fit elsewhere, by what they request. Affinities and volumes are the scheduler's to judge.

use super::takes_pods;
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use kopsrun_cluster::kube::{Node, Pod, node_of};
use std::collections::BTreeMap;

/// Processor in thousandths, memory in bytes, number of pods.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub struct ResourceAmount {
    pub cpu: f64,
    pub memory: f64,
    pub pods: f64,
}

/// The requests of all of these pods that have not finished.
pub fn total_requests(pods: &[Pod]) -> ResourceAmount {
    let mut sum = ResourceAmount::default();
    for pod in pods.iter().filter(|pod| !has_finished(pod)) {
        let requests = resource_requests(pod);
        sum.cpu += requests.cpu;
        sum.memory += requests.memory;
        sum.pods += requests.pods;
    }
    sum
}

/// The pods among `moving` that fit on no other node, the largest placed first. `all` are the pods of the cluster.
pub fn unschedulable_pods<'a>(
    moving: &'a [Pod],
    leaving: &str,
    nodes: &[Node],
    all: &[Pod],
) -> Vec<&'a Pod> {
    let mut free: BTreeMap<&str, ResourceAmount> = nodes
        .iter()
        .filter(|node| takes_pods(node))
        .filter_map(|node| Some((node.metadata.name.as_deref()?, allocatable(node))))
        .filter(|(name, _)| *name != leaving)
        .collect();
    for pod in all.iter().filter(|pod| !has_finished(pod)) {
        if let Some(free) = node_of(pod).and_then(|node_name| free.get_mut(node_name)) {
            let taken = resource_requests(pod);
            free.cpu -= taken.cpu;
            free.memory -= taken.memory;
            free.pods -= taken.pods;
        }
    }
    let mut largest: Vec<(&Pod, ResourceAmount)> = moving
        .iter()
        .filter(|pod| !has_finished(pod))
        .map(|pod| (pod, resource_requests(pod)))
        .collect();
    largest.sort_by(|(_, a), (_, b)| b.memory.total_cmp(&a.memory).then(b.cpu.total_cmp(&a.cpu)));
    let mut homeless = Vec::new();
    for (pod, needs) in largest {
        let fits = |free: &&mut ResourceAmount| {
            free.cpu >= needs.cpu && free.memory >= needs.memory && free.pods >= needs.pods
        };
        match free.values_mut().find(fits) {
            Some(free) => {
                free.cpu -= needs.cpu;
                free.memory -= needs.memory;
                free.pods -= needs.pods;
            }
            None => homeless.push(pod),
        }
    }
    homeless
}

fn has_finished(pod: &Pod) -> bool {
    let phase = pod.status.as_ref().and_then(|s| s.phase.as_deref());
    matches!(phase, Some("Succeeded" | "Failed"))
}

pub fn allocatable(node: &Node) -> ResourceAmount {
    let status = node.status.as_ref();
    status
        .and_then(|s| s.allocatable.as_ref())
        .map_or_else(ResourceAmount::default, amount)
}

/// What the scheduler counts: all containers together, or the largest that runs before them.
fn resource_requests(pod: &Pod) -> ResourceAmount {
    let Some(spec) = &pod.spec else {
        return ResourceAmount::default();
    };
    let of = |container: &k8s_openapi::api::core::v1::Container| {
        let resources = container.resources.as_ref();
        resources
            .and_then(|r| r.requests.as_ref())
            .map_or_else(ResourceAmount::default, amount)
    };
    let mut sum = ResourceAmount::default();
    for needs in spec.containers.iter().map(of) {
        sum.cpu += needs.cpu;
        sum.memory += needs.memory;
    }
    for needs in spec.init_containers.iter().flatten().map(of) {
        sum.cpu = sum.cpu.max(needs.cpu);
        sum.memory = sum.memory.max(needs.memory);
    }
    ResourceAmount { pods: 1.0, ..sum }
}

fn amount(resources: &BTreeMap<String, Quantity>) -> ResourceAmount {
    let of = |name: &str| resources.get(name).map_or(0.0, |q| number(&q.0));
    ResourceAmount {
        cpu: of("cpu") * 1000.0,
        memory: of("memory"),
        pods: of("pods"),
    }
}

/// `100m`, `1.5Gi`, `2e3`: Kubernetes' way to write numbers. What isn't one counts as nothing.
fn number(text: &str) -> f64 {
    const UNITS: [(&str, f64); 14] = [
        ("Ki", 1024.0),
        ("Mi", 1_048_576.0),
        ("Gi", 1_073_741_824.0),
        ("Ti", 1_099_511_627_776.0),
        ("Pi", 1_125_899_906_842_624.0),
        ("Ei", 1_152_921_504_606_846_976.0),
        ("n", 1e-9),
        ("u", 1e-6),
        ("m", 1e-3),
        ("k", 1e3),
        ("M", 1e6),
        ("G", 1e9),
        ("T", 1e12),
        ("P", 1e15),
    ];
    let unit = UNITS
        .iter()
        .find_map(|(unit, factor)| Some((text.strip_suffix(unit)?, *factor)));
    let (digits, factor) = unit.unwrap_or((text, 1.0));
    digits.parse::<f64>().map_or(0.0, |number| number * factor)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn numbers_are_written_in_many_ways() {
        for (text, expected) in [
            ("100m", 0.1),
            ("2", 2.0),
            ("1.5Gi", 1_610_612_736.0),
            ("2e3", 2000.0),
            ("12E", 0.0),
            ("", 0.0),
        ] {
            assert!((number(text) - expected).abs() < 1e-9, "{text}");
        }
    }

    #[test]
    fn pods_without_a_place_are_found() {
        let node = |name: &str, ready: &str, pods: &str| -> Node {
            serde_json::from_value(json!({
                "apiVersion": "v1", "kind": "Node", "metadata": { "name": name },
                "status": {
                    "allocatable": { "cpu": "2", "memory": "4Gi", "pods": pods },
                    "conditions": [{ "type": "Ready", "status": ready }],
                },
            }))
            .expect("a node")
        };
        let pod = |name: &str, node_name: &str, memory: &str| -> Pod {
            serde_json::from_value(json!({
                "apiVersion": "v1", "kind": "Pod", "metadata": { "name": name },
                "spec": { "nodeName": node_name, "containers": [
                    { "name": "a", "resources": { "requests": { "memory": memory } } }
                ] },
            }))
            .expect("a pod")
        };
        let nodes = [
            node("a", "True", "9"),
            node("b", "True", "9"),
            node("c", "False", "9"),
        ];
        let moving = [
            pod("1", "a", "1Gi"),
            pod("2", "a", "2Gi"),
            pod("3", "a", "2Gi"),
        ];
        let mut all = moving.to_vec();
        let names = |all: &[Pod]| -> Vec<String> {
            let left = unschedulable_pods(&moving, "a", &nodes, all);
            left.iter()
                .filter_map(|p| p.metadata.name.clone())
                .collect()
        };
        // 4 GiB are free on b, and c is dead.
        assert_eq!(names(&all), ["1"]);
        all.push(pod("other", "b", "1Gi"));
        assert_eq!(names(&all), ["3"]);
    }
}
