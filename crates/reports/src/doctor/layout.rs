//! Reports the components that kopsrun recognises on a host, and the operations it would refuse.

use super::FindingSeverity::{Bad, Fine, Warning};
use super::{DoctorFinding, FindingCheck};
use kopsrun_cluster::etcd::etcd_instance::{EtcdInstance, EtcdInstances};
use kopsrun_cluster::machine::{ComponentKind, LayoutObstacle, MachineModel};
use kopsrun_facts::etcd::etcd_service::describe_other_instances;
use kopsrun_facts::etcd::events;

pub(super) fn check_layout(host: &str, instances: EtcdInstances) -> Vec<DoctorFinding> {
    let finding = |severity, text: String| FindingCheck::Layout.on_host(host, severity, text);
    let others = describe_other_instances(&instances).into_iter();
    let mut findings: Vec<_> = others.map(|text| finding(Warning, text)).collect();
    findings.extend(check_components(host, &instances.machine));

    let mut parts = Vec::new();
    if let Some(member) = events::find_member(&instances) {
        parts.push(format!("etcd for events by {}", member.state.supervisor));
    }
    for component in &instances.machine.components {
        if component.kind != ComponentKind::Etcd {
            let program = component.kind.program();
            parts.push(format!("{program} by {}", component.supervisor));
        }
    }

    match instances.into_member() {
        Ok(Some(member)) => {
            parts.insert(0, describe_member(&member));
            findings.extend(check_member(host, &member));
        }
        Ok(None) => {}
        Err(why) => findings.push(finding(Bad, why.to_string()).advise(
            "write a systemd unit with its command line, end the process, then start the unit",
        )),
    }

    if !parts.is_empty() {
        findings.push(finding(Fine, parts.join(", ")));
    }
    findings
}

/// Finds the obstacles to restarting the kubelet and the control plane.
fn check_components(host: &str, machine: &MachineModel) -> Vec<DoctorFinding> {
    let unsupervised = machine.unsupervised_obstacles(&ComponentKind::CONTROL_PLANE);

    let mut findings = Vec::new();
    for (kinds, more) in [
        (&[ComponentKind::Kubelet][..], ""),
        (&ComponentKind::CONTROL_PLANE, "restore etcd, recover, "),
    ] {
        for obstacle in machine.obstacles(kinds) {
            let is_unsupervised = unsupervised
                .iter()
                .any(|other| other.reason == obstacle.reason);
            let renewal = if is_unsupervised { "certs renew, " } else { "" };
            let text = format!(
                "{}; refused because of it: {renewal}{more}to upgrade, remove or copy this node",
                obstacle.reason
            );
            let finding = FindingCheck::Layout.on_host(host, Bad, text);
            findings.push(finding.advise(obstacle.hint));
        }
    }
    findings
}

fn describe_member(member: &EtcdInstance) -> String {
    let settings = &member.settings;
    let log = settings.wal_dir().map(|path| format!(", log in {path}"));
    let log = log.unwrap_or_default();
    let data = settings.data_dir().unwrap_or_default();
    let unused = if member.state.is_in_use() {
        ""
    } else {
        ", stopped and disabled"
    };
    format!(
        "etcd by {} (settings in {}, data in {data}{log}){unused}",
        member.state.supervisor, settings.file
    )
}

/// Finds the obstacles to restarting or copying the etcd member.
fn check_member(host: &str, member: &EtcdInstance) -> Vec<DoctorFinding> {
    let findings = member.obstacles().into_iter().map(|obstacle| {
        let refused = list_refused_commands(&obstacle);
        let text = format!("{}; refused because of it: {refused}", obstacle.reason);
        let finding = FindingCheck::Layout.on_host(host, Bad, text);
        finding.advise(obstacle.hint)
    });
    findings.collect()
}

/// Returns the commands that an obstacle of an etcd member stops. A new member is the copy of one
/// other member, so an obstacle to copying doesn't stop the replacement of its own host.
fn list_refused_commands(obstacle: &LayoutObstacle) -> String {
    let mut commands = vec!["restore etcd", "recover", "etcd upgrade"];
    if obstacle.prevents_stop {
        commands.push("replace-node of this host");
    }
    if obstacle.spoils_copy {
        commands.push("add-node and replace-node of another host if they copy this member");
    }
    commands.join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_obstacle_to_copying_does_not_stop_the_replacement_of_its_host() {
        let list_refused = |prevents_stop| {
            list_refused_commands(&LayoutObstacle {
                reason: String::new(),
                hint: String::new(),
                spoils_copy: true,
                prevents_stop,
            })
        };

        assert!(list_refused(false).ends_with("of another host if they copy this member"));
        assert!(!list_refused(false).contains("replace-node of this host"));
        assert!(list_refused(true).contains("replace-node of this host"));
    }
}
