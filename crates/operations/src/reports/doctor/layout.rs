//! Reports the components that kopsrun recognises on a host, and the operations it would refuse.

use super::{CLUSTER, DoctorFinding, FindingState};
use crate::engine::StepFailure;
use crate::facts::etcd::etcd_service::{describe_other_instances, read_instances};
use crate::facts::etcd::events;
use kopsrun_cluster::RemoteHost;
use kopsrun_cluster::machine::ComponentKind;

/// The value of [`DoctorFinding::what`] for these findings.
pub const LAYOUT: &str = "layout";

/// The result of [`check_layout`] for one host.
pub(super) struct LayoutFindings {
    pub(super) findings: Vec<DoctorFinding>,
    pub(super) has_events_member: bool,
}

pub(super) async fn check_layout(remote: &RemoteHost) -> LayoutFindings {
    let host = remote.name.as_str();
    let finding = |state, text: String| DoctorFinding::new(host, LAYOUT, state, text);
    let instances = match read_instances(remote).await {
        Ok(instances) => instances,
        Err(why) => {
            return LayoutFindings {
                findings: vec![DoctorFinding::from_failure(host, LAYOUT, why)],
                has_events_member: false,
            };
        }
    };

    let others = describe_other_instances(&instances).into_iter();
    let mut findings: Vec<_> = others
        .map(|text| finding(FindingState::Warning, text))
        .collect();
    let unsupervised = instances
        .machine
        .unsupervised_obstacles(&ComponentKind::CONTROL_PLANE);
    for (kinds, more) in [
        (&[ComponentKind::Kubelet][..], ""),
        (&ComponentKind::CONTROL_PLANE, "restore etcd, recover, "),
    ] {
        for obstacle in instances.machine.obstacles(kinds) {
            let is_unsupervised = unsupervised
                .iter()
                .any(|other| other.reason == obstacle.reason);
            let renewal = if is_unsupervised { "certs renew, " } else { "" };
            let text = format!(
                "{}; refused because of it: {renewal}{more}to upgrade, remove or copy this node",
                obstacle.reason
            );
            findings.push(finding(FindingState::Bad, text).advise(obstacle.hint));
        }
    }

    let components = instances
        .machine
        .components
        .iter()
        .filter(|component| component.kind != ComponentKind::Etcd);
    let mut parts: Vec<String> = components
        .map(|component| format!("{} by {}", component.kind.program(), component.supervisor))
        .collect();
    let for_events = events::find_member(&instances)
        .map(|member| format!("etcd for events by {}", member.state.supervisor));
    let has_events_member = for_events.is_some();
    parts.splice(..0, for_events);

    match instances.into_member() {
        Ok(Some(member)) => {
            let settings = &member.settings;
            let log = settings.wal_dir().map(|path| format!(", log in {path}"));
            let log = log.unwrap_or_default();
            let data = settings.data_dir().unwrap_or_default();
            parts.insert(
                0,
                format!(
                    "etcd by {} (settings in {}, data in {data}{log}){}",
                    member.state.supervisor,
                    settings.file,
                    if member.state.is_in_use() {
                        ""
                    } else {
                        ", stopped and disabled"
                    }
                ),
            );
            findings.extend(member.obstacles().into_iter().map(|obstacle| {
                let refused = match (obstacle.spoils_copy, obstacle.prevents_stop) {
                    (true, _) => "replace-node, add-node, ",
                    (false, true) => "replace-node of this host, ",
                    (false, false) => "",
                };
                let text = format!(
                    "{}; refused because of it: {refused}restore etcd, recover, etcd upgrade",
                    obstacle.reason
                );
                finding(FindingState::Bad, text).advise(obstacle.hint)
            }));
        }
        Ok(None) => {}
        Err(why) => findings.push(finding(FindingState::Bad, why.to_string()).advise(
            "write a systemd unit with its command line, end the process, then start the unit",
        )),
    }

    if !parts.is_empty() {
        findings.push(finding(FindingState::Fine, parts.join(", ")));
    }
    LayoutFindings {
        findings,
        has_events_member,
    }
}

/// Checks the etcd cluster for events. Kubernetes works without events, so every finding is only a
/// warning.
pub(super) async fn check_events(remotes: &[RemoteHost]) -> Vec<DoctorFinding> {
    let warning = |text: String| DoctorFinding::new(CLUSTER, "etcd", FindingState::Warning, text);
    let read = async {
        let Some(etcd) = events::open_through(remotes).await? else {
            return Ok(Vec::new());
        };
        let view = etcd.cluster_view().await;
        let view = view.map_err(|error| events::label_failure(error.into()))?;
        let failed = view.members.iter().filter(|seen| !seen.healthy());
        let labels: Vec<_> = failed.map(|seen| seen.member.label().to_owned()).collect();
        Ok::<_, StepFailure>(labels)
    };
    let failed = match read.await {
        Ok(failed) => failed,
        Err(why) => {
            return vec![
                why.hints
                    .into_iter()
                    .fold(warning(why.message), DoctorFinding::advise),
            ];
        }
    };

    let describe = |member| {
        warning(format!(
            "{member}, a member of {}, is not healthy; refused because of it: etcd upgrade",
            events::NAME
        ))
        .advise("start it on its host; if its machine or data is lost: kopsrun replace-node NODE")
    };
    failed.into_iter().map(describe).collect()
}
