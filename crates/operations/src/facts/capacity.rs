//! The resource requests of pods, and the allocatable resources of nodes.

use crate::facts::workloads::has_finished;
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use kopsrun_cluster::kube::{Node, Pod};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// CPU in millicores, memory in bytes, and a number of pods.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
pub struct ResourceAmount {
    pub cpu: f64,
    pub memory: f64,
    pub pods: f64,
}

impl ResourceAmount {
    pub(crate) fn covers(&self, needs: Self) -> bool {
        self.cpu >= needs.cpu && self.memory >= needs.memory && self.pods >= needs.pods
    }

    pub(crate) fn add(&mut self, more: Self) {
        self.cpu += more.cpu;
        self.memory += more.memory;
        self.pods += more.pods;
    }

    pub(crate) fn subtract(&mut self, taken: Self) {
        self.cpu -= taken.cpu;
        self.memory -= taken.memory;
        self.pods -= taken.pods;
    }
}

/// Returns the sum of the requests of the pods that have not finished.
pub fn total_requests(pods: &[Pod]) -> ResourceAmount {
    let mut sum = ResourceAmount::default();
    for pod in pods.iter().filter(|pod| !has_finished(pod)) {
        sum.add(resource_requests(pod));
    }
    sum
}

pub fn allocatable(node: &Node) -> ResourceAmount {
    kopsrun_cluster::kube::allocatable(node)
        .take_for_own_node()
        .map_or_else(ResourceAmount::default, amount)
}

/// Returns the pod's requests as the scheduler counts them: the sum of all containers, or the
/// largest init container if that is more.
pub(crate) fn resource_requests(pod: &Pod) -> ResourceAmount {
    let Some(spec) = &pod.spec else {
        return ResourceAmount::default();
    };
    let requests_of = |container: &k8s_openapi::api::core::v1::Container| {
        let resources = container.resources.as_ref();
        resources
            .and_then(|r| r.requests.as_ref())
            .map_or_else(ResourceAmount::default, amount)
    };

    let mut sum = ResourceAmount::default();
    for needs in spec.containers.iter().map(requests_of) {
        sum.cpu += needs.cpu;
        sum.memory += needs.memory;
    }
    for needs in spec.init_containers.iter().flatten().map(requests_of) {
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

/// Parses a Kubernetes quantity such as `100m`, `1.5Gi` or `2e3`. Returns 0 for any other text.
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
}
