//! Checks that each host is the machine of its node, and that its components run and stay up.

use super::FindingSeverity::{Bad, Warning};
use super::{ClusterCheckup, DoctorFinding, FindingCheck};
use kopsrun_cluster::kube::Node;
use kopsrun_cluster::machine::{ComponentKind, MachineModel};
use kopsrun_facts::machine::check_start_at_boot;
use kopsrun_facts::{control_plane, controllers};
use kopsrun_state::{ClusterHost, PlanOutcome, PlanResult, collect_all};
use kopsrun_step_engine::groups;
use kopsrun_steps::supervise;

/// The age below which a process may be part of a crash loop. The value allows for a host's clock
/// that is somewhat behind.
const YOUNG_SECONDS: i64 = 30;

impl ClusterCheckup<'_> {
    pub(super) fn check_components(&self, nodes: &[Node]) -> PlanResult<Vec<DoctorFinding>> {
        let control_plane_hosts = groups::control_plane_hosts(self.site);
        let checks = self.hosts.with_root.iter().map(|host| {
            let node = self.state.find_node(self.site, nodes, host);
            let is_control_plane = control_plane_hosts.contains(host);
            self.check_host(self.state.host(host), node, is_control_plane)
        });
        Ok(collect_all(checks)?.concat())
    }

    fn check_host(
        &self,
        host: ClusterHost<'_>,
        node: Option<&Node>,
        is_control_plane: bool,
    ) -> PlanResult<Vec<DoctorFinding>> {
        if let Some(node) = node
            && let Err(why) = host.require_own_machine(node).attempt()?
        {
            return Ok(vec![FindingCheck::Inventory.fail_host(host.name, why)]);
        }
        // A machine that can't be read has a bad finding about its layout already.
        let Ok(machine) = host.machine().attempt()? else {
            return Ok(Vec::new());
        };

        let mut findings = Vec::new();
        if is_control_plane {
            findings.extend(check_stopped(host.name, machine));
            findings.extend(self.check_crash_loop(host, machine)?);
        }
        if let Err(why) = check_start_at_boot(host.name, machine) {
            let finding = FindingCheck::Services.on_host(host.name, Warning, why.message);
            findings.push(finding.advise_all(why.hints));
        }
        Ok(findings)
    }

    /// Returns a finding if a control-plane process keeps crashing, which a single probe may miss.
    /// The host is watched only if a process is young, because watching takes seconds.
    fn check_crash_loop(
        &self,
        host: ClusterHost<'_>,
        machine: &MachineModel,
    ) -> PlanResult<Option<DoctorFinding>> {
        let now = self.state.now().as_second();
        let has_young = ComponentKind::CONTROL_PLANE
            .into_iter()
            .filter_map(|kind| machine.component(kind)?.process.as_ref())
            .any(|process| is_young(now - process.started, process.restarts));
        if !has_young || control_plane::find_stopped(machine).is_some() {
            return Ok(None);
        }

        Ok(host.why_unstable()?.map(|why| {
            let finding = FindingCheck::Controller.on_host(host.name, Bad, why);
            finding.advise(supervise::LOG_HINT)
        }))
    }
}

/// Returns true if a process of this age may be part of a crash loop. One that was never restarted
/// only needs the age that watching it would prove.
fn is_young(seconds: i64, restarts: Option<u32>) -> bool {
    match restarts {
        Some(0) => seconds <= control_plane::MIN_UPTIME.as_secs().cast_signed(),
        _ => seconds < YOUNG_SECONDS,
    }
}

/// Finds a scheduler or controller manager that doesn't run. The API server has a check of its own.
fn check_stopped(host: &str, machine: &MachineModel) -> Vec<DoctorFinding> {
    let mut stopped = control_plane::list_stopped(machine);
    stopped.retain(|component| component.kind != ComponentKind::ApiServer);
    let findings = stopped.into_iter().map(|component| {
        let program = component.kind.program();
        FindingCheck::Controller
            .on_host(host, Bad, format!("{program} is not running"))
            .advise(controllers::advise_start(program))
    });
    findings.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_known_first_start_spares_the_watch() {
        assert!(!is_young(10, Some(0)) && is_young(1, Some(0)));
        assert!(is_young(10, Some(1)) && is_young(10, None));
        assert!(!is_young(60, Some(7)));
    }
}
