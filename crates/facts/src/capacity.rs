//! The resource requests of pods, and the allocatable resources of nodes.

use crate::workloads::has_finished;
use k8s_openapi::api::core::v1::{Container, ResourceRequirements};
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
    /// Not infinity, which JSON lacks.
    pub(crate) const UNLIMITED: Self = Self {
        cpu: 1e30,
        memory: 1e30,
        pods: 1e30,
    };

    pub fn covers(&self, needs: Self) -> bool {
        self.cpu >= needs.cpu && self.memory >= needs.memory && self.pods >= needs.pods
    }

    pub fn add(&mut self, more: Self) {
        self.cpu += more.cpu;
        self.memory += more.memory;
        self.pods += more.pods;
    }

    /// Raises each resource that is less than in `other`.
    fn raise_to(&mut self, other: Self) {
        self.cpu = self.cpu.max(other.cpu);
        self.memory = self.memory.max(other.memory);
        self.pods = self.pods.max(other.pods);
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
        .use_for_this_node_only()
        .map_or_else(ResourceAmount::default, amount)
}

/// Returns the pod's requests as the scheduler counts them: the most that its containers need at one
/// time, and the overhead of its runtime class
/// (<https://kubernetes.io/docs/concepts/workloads/pods/sidecar-containers/#resource-sharing-within-containers>).
pub(crate) fn resource_requests(pod: &Pod) -> ResourceAmount {
    sum_containers(pod, |resources| resources.requests.as_ref())
}

/// Returns the pod's limits, which a quota counts as the scheduler counts requests.
pub(crate) fn resource_limits(pod: &Pod) -> ResourceAmount {
    sum_containers(pod, |resources| resources.limits.as_ref())
}

fn sum_containers(
    pod: &Pod,
    choose: fn(&ResourceRequirements) -> Option<&BTreeMap<String, Quantity>>,
) -> ResourceAmount {
    let count = |container: &Container| {
        let resources = container.resources.as_ref().and_then(choose);
        resources.map_or_else(ResourceAmount::default, amount)
    };
    let Some(spec) = &pod.spec else {
        return ResourceAmount::default();
    };

    // An init container runs beside the sidecars that were started before it. A sidecar is an init
    // container with `restartPolicy: Always`. `running` sums the containers that keep running.
    let mut running = ResourceAmount::default();
    let mut peak = ResourceAmount::default();
    for container in spec.init_containers.iter().flatten() {
        let mut needs = running;
        needs.add(count(container));
        peak.raise_to(needs);
        if container.restart_policy.as_deref() == Some("Always") {
            running = needs;
        }
    }

    for container in &spec.containers {
        running.add(count(container));
    }
    peak.raise_to(running);
    if let Some(overhead) = &spec.overhead {
        peak.add(amount(overhead));
    }
    ResourceAmount { pods: 1.0, ..peak }
}

fn amount(resources: &BTreeMap<String, Quantity>) -> ResourceAmount {
    let read_amount = |name: &str| resources.get(name).map_or(0.0, |q| parse_quantity(&q.0));
    ResourceAmount {
        cpu: read_amount("cpu") * 1000.0,
        memory: read_amount("memory"),
        pods: read_amount("pods"),
    }
}

/// Parses a Kubernetes quantity such as `100m`, `1.5Gi` or `2e3`. Returns 0 for any other text,
/// and for the suffix `E` (exa), which is not supported.
pub(crate) fn parse_quantity(text: &str) -> f64 {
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
    use crate::test_objects::make_pod;
    use kopsrun_cluster::kube::Redacted;
    use serde_json::{Value, json};

    #[test]
    fn sidecars_and_overhead_count_also_in_a_redacted_pod() {
        let plain = |cpu: &str| json!({ "name": "c", "resources": { "requests": { "cpu": cpu } } });
        let mut sidecar = plain("2");
        sidecar["restartPolicy"] = json!("Always");

        for (init, overhead, cores) in [
            (json!([plain("5")]), Value::Null, 5.0),
            (json!([sidecar]), Value::Null, 3.0),
            (json!([sidecar, plain("5")]), Value::Null, 7.0),
            (json!([plain("5"), sidecar]), Value::Null, 5.0),
            (json!([plain("5")]), json!({ "cpu": "4" }), 9.0),
        ] {
            let spec =
                json!({ "containers": [plain("1")], "initContainers": init, "overhead": overhead });
            let pod = Redacted::new(make_pod("web", "a", spec));

            let expected = ResourceAmount {
                cpu: cores * 1000.0,
                memory: 0.0,
                pods: 1.0,
            };
            assert_eq!(resource_requests(&pod), expected, "{init}");
        }
    }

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
            assert!((parse_quantity(text) - expected).abs() < 1e-9, "{text}");
        }
    }
}
