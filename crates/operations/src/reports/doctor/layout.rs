//! What kopsrun recognises on a host, and what it would refuse there.

use super::{CLUSTER, DoctorFinding, FindingState};
use crate::engine::StepFailure;
use crate::facts::etcd::etcd_service::{describe_other_instances, read_instances};
use crate::facts::etcd::events;
use kopsrun_cluster::RemoteHost;
use kopsrun_cluster::machine::ComponentKind;

/// The kind of these findings.
pub const LAYOUT: &str = "layout";

/// What [`check_layout`] has found on one host.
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
        findings.extend(
            instances
                .machine
                .obstacles(kinds)
                .into_iter()
                .map(|obstacle| {
let renewal = if unsupervised.iter().any(|one| one.reason == obstacle.reason) { "certs renew, " } else { "" };
let text = format!("{}; refused because of it: {renewal}{more}to upgrade, remove or copy this node",
                        obstacle.reason
                    );
                    finding(FindingState::Bad, text).advise(obstacle.hint)
                }),
        );
    }
    let components = instances
        .machine
        .components
        .iter()
        .filter(|one| one.kind != ComponentKind::Etcd);
    let mut parts: Vec<String> = components
        .map(|one| format!("{} by {}", one.kind.program(), one.supervisor))
        .collect();
    let for_events = events::find_member(&instances)
        .map(|one| format!("etcd for events by {}", one.state.supervisor));
    let has_events_member = for_events.is_some();
    parts.splice(..0, for_events);
    match instances.into_member() {
        Ok(Some(member)) => {
            let settings = &member.settings;
            let log = settings.wal_dir().map(|path| format!(", log in {path}"));
            let (data, log) = (
                settings.data_dir().unwrap_or_default(),
                log.unwrap_or_default(),
            );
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
    findings.extend((!parts.is_empty()).then(|| finding(FindingState::Fine, parts.join(", "))));
    LayoutFindings {
        findings,
        has_events_member,
    }
}

/// Kubernetes works without events, so nothing here is worse than a warning.
pub(super) async fn check_events(remotes: &[RemoteHost]) -> Vec<DoctorFinding> {
    let warning = |text: String| DoctorFinding::new(CLUSTER, "etcd", FindingState::Warning, text);
    let read = async {
        let Some(etcd) = events::open_through(remotes).await? else {
            return Ok(Vec::new());
        };
        let view = etcd.cluster_view().await;
        let view = view.map_err(|error| events::label_failure(error.into()))?;
        let failed = view.members.iter().filter(|seen| !seen.healthy());
        Ok::<_, StepFailure>(Vec::from_iter(
            failed.map(|seen| seen.member.label().to_owned()),
        ))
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
