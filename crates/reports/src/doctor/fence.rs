//! Checks that each fence device answers, and that it controls the machine of its host.

use super::FindingSeverity::{Fine, Warning};
use super::{ClusterCheckup, DoctorFinding, FindingCheck};
use kopsrun_cluster::kube::Node;
use kopsrun_facts::fence::{self, DeviceReading};
use kopsrun_facts::node;
use kopsrun_power::PowerState;
use kopsrun_state::{PlanOutcome, PlanResult, collect_all};
use kopsrun_step_engine::OperationError;
use kopsrun_step_engine::hint::suggest_command;

impl ClusterCheckup<'_> {
    /// Checks all fence devices. `nodes` is empty if Kubernetes is down.
    pub(super) fn check_fence_devices(&self, nodes: &[Node]) -> PlanResult<Vec<DoctorFinding>> {
        let site = self.site;
        let hosts = self.state.compute_once(&["hosts_with_fence"], || {
            let mut hosts = site.inventory.hosts();
            hosts.retain(|host| fence::has_device(site, host));
            hosts
        });
        let mut findings = collect_all(hosts.iter().map(|host| {
            let node = self.state.find_node(site, nodes, host);
            Ok(match self.state.host(host).fence_device(node).attempt()? {
                Ok(device) => check_device(host, device, self.hosts.has_root(host)),
                Err(why) => FindingCheck::Fence.fail_host(host, why),
            })
        }))?;

        let shared = self
            .state
            .compute_once(&["shared_fences"], || fence::list_shared_devices(site));
        for sharing in shared {
            let failure = fence::describe_shared_device(&sharing);
            findings.push(FindingCheck::Fence.fail_cluster(failure));
        }

        let fenced = nodes.iter().filter(|node| fence::is_out_of_service(node));
        for name in fenced.map(node::name) {
            let host = node::host(site, nodes, name).unwrap_or_else(|| name.to_owned());
            let message = "it is tainted as out of service, so it gets no pods";
            let finding = FindingCheck::Fence.on_host(&host, Warning, message);
            findings.push(
                finding.advise(
                    suggest_command("to bring it back", "kopsrun node unfence").value(&host),
                ),
            );
        }
        Ok(findings)
    }
}

/// `is_running` is true if the host answers over SSH.
fn check_device(host: &str, device: &DeviceReading, is_running: bool) -> DoctorFinding {
    let report = format!(
        "{} reports that the machine is {}",
        device.name,
        fence::describe_state(&device.power)
    );
    if is_running && device.power != PowerState::Running {
        let failure = OperationError::new(format!("{report}, but the host answers"))
            .hint("`fence` probably leads to another machine: correct it in the inventory");
        return FindingCheck::Fence.fail_host(host, failure);
    }

    let identity = if device.is_identified {
        "its UUID matches"
    } else {
        "no UUID was compared"
    };
    FindingCheck::Fence.on_host(host, Fine, format!("{report}; {identity}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::finding::FindingSeverity::Bad;

    #[test]
    fn a_machine_that_is_off_must_not_answer() {
        let device = DeviceReading {
            name: "redfish".to_owned(),
            is_identified: false,
            power: PowerState::Stopped,
        };
        let finding = check_device("node1", &device, true);
        assert_eq!(finding.severity, Bad);
        assert_eq!(
            finding.message,
            "redfish reports that the machine is off, but the host answers"
        );
        assert_eq!(check_device("node1", &device, false).severity, Fine);
    }
}
