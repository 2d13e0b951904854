//! Checks each host by itself, and finds the hosts on which further checks can run.

use super::{DoctorFinding, FindingCheck, layout, machine};
use indexmap::IndexSet;
use kopsrun_cluster::etcd::etcd_instance::EtcdClusterKind;
use kopsrun_cluster::machine::ComponentKind;
use kopsrun_facts::etcd::events;
use kopsrun_facts::machine_readings::{AccessStage, MachineReadings};
use kopsrun_state::{ClusterHost, ClusterState, PlanOutcome, PlanResult, collect_all};
use kopsrun_step_engine::cluster_site::ClusterSite;
use std::rc::Rc;

/// The result of [`check_hosts`]. Its hosts are in the order of the inventory.
#[derive(Default)]
pub(super) struct HostFindings {
    pub(super) findings: Vec<DoctorFinding>,
    /// The hosts on which tasks run.
    pub(super) reachable: Vec<String>,
    /// The hosts on which tasks run as root. On the others every further check would fail, for the
    /// reason that is reported already.
    pub(super) with_root: IndexSet<String>,
    /// True if a host has a member of the etcd for events.
    pub(super) has_events_etcd: bool,
    /// The hosts on which etcd runs, whatever their groups.
    pub(super) with_etcd: Vec<String>,
    /// The hosts on which an API server runs, whatever their groups.
    pub(super) with_api_server: Vec<String>,
}

impl HostFindings {
    pub(super) fn has_root(&self, host: &str) -> bool {
        self.with_root.contains(host)
    }

    /// Returns the hosts of the inventory on which no task runs as root.
    pub(super) fn list_unusable(&self, site: &ClusterSite) -> Vec<String> {
        let hosts = site.inventory.hosts();
        let unusable = hosts.iter().filter(|host| !self.has_root(host));
        unusable.map(ToString::to_string).collect()
    }
}

/// The result of the checks of one host.
#[derive(Default)]
struct SingleHostFindings<'a> {
    findings: Vec<DoctorFinding>,
    /// `None` if no task runs on the host.
    readings: Option<&'a MachineReadings>,
    has_events_member: bool,
    /// The components that have a process.
    running: Vec<ComponentKind>,
}

pub(super) fn check_hosts(
    site: &ClusterSite,
    state: &ClusterState,
) -> PlanResult<Rc<HostFindings>> {
    state.compute_once(&["host_findings"], || {
        collect_findings(site, state).map(Rc::new)
    })
}

fn collect_findings(site: &ClusterSite, state: &ClusterState) -> PlanResult<HostFindings> {
    let hosts = site.inventory.hosts();
    let checked = collect_all(hosts.iter().map(|host| check_host(state.host(host))))?;

    let mut all = HostFindings::default();
    let mut machines = Vec::new();
    for (host, checked) in hosts.iter().zip(checked) {
        all.findings.extend(checked.findings);
        all.has_events_etcd |= checked.has_events_member;
        if checked.running.contains(&ComponentKind::Etcd) {
            all.with_etcd.push(host.to_string());
        }
        if checked.running.contains(&ComponentKind::ApiServer) {
            all.with_api_server.push(host.to_string());
        }
        let Some(readings) = checked.readings else {
            continue;
        };

        all.reachable.push(host.to_string());
        if readings.root {
            all.with_root.insert(host.to_string());
        }
        machines.push((&**host, readings));
    }
    all.findings.extend(machine::compare_machines(&machines));
    Ok(all)
}

fn check_host(host: ClusterHost<'_>) -> PlanResult<SingleHostFindings<'_>> {
    let fail = |check: FindingCheck, why| SingleHostFindings {
        findings: vec![check.fail_host(host.name, why)],
        ..SingleHostFindings::default()
    };
    if let Some(fault) = host.access_fault()? {
        let check = match fault.stage {
            AccessStage::Inventory => FindingCheck::Inventory,
            AccessStage::Login => FindingCheck::Ssh,
            AccessStage::Escalation => FindingCheck::Root,
        };
        return Ok(fail(check, fault.why.clone()));
    }

    let instances = host.etcd_instances(EtcdClusterKind::Main).attempt();
    let readings = match host.readings().attempt()? {
        Ok(readings) => readings,
        Err(why) => return Ok(fail(FindingCheck::Ssh, why)),
    };
    let instances = instances?;
    let has_events_member = instances
        .as_ref()
        .is_ok_and(|instances| events::find_member(instances).is_some());

    let components = instances.iter().flat_map(|all| &all.machine.components);
    let running = components.filter(|one| one.process.is_some());
    let running = running.map(|one| one.kind).collect();

    let mut findings = match instances {
        // Without root, the components can't be recognised.
        _ if !readings.root => Vec::new(),
        Ok(instances) => layout::check_layout(host.name, instances),
        Err(why) => vec![FindingCheck::Layout.fail_host(host.name, why)],
    };
    findings.extend(machine::check_machine(host.name, readings));
    Ok(SingleHostFindings {
        findings,
        readings: Some(readings),
        has_events_member,
        running,
    })
}
