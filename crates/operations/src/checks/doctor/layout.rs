//! What kopsrun recognises on a host, and what it would refuse there.

use super::{DoctorFinding, FindingState};
use crate::etcd::etcd_service::{describe_other_instances, read_instances};
use kopsrun_cluster::RemoteHost;
use kopsrun_cluster::machine::ComponentKind;

/// The kind of these findings.
pub const LAYOUT: &str = "layout";

pub(super) async fn check_layout(remote: &RemoteHost) -> Vec<DoctorFinding> {
    let host = remote.name.as_str();
    let finding = |state, text: String| DoctorFinding::new(host, LAYOUT, state, text);
    let instances = match read_instances(remote).await {
        Ok(instances) => instances,
        Err(why) => return vec![DoctorFinding::from_failure(host, LAYOUT, why)],
    };
    let others = describe_other_instances(&instances).into_iter();
    let mut findings: Vec<_> = others
        .map(|text| finding(FindingState::Warning, text))
        .collect();
    let components = instances
        .machine
        .components
        .iter()
        .filter(|one| one.kind != ComponentKind::Etcd);
    let mut parts: Vec<String> = components
        .map(|one| format!("{} by {}", one.kind.program(), one.supervisor))
        .collect();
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
                    "etcd by {} (settings in {}, data in {data}{log})",
                    member.state.supervisor, settings.file
                ),
            );
            findings.extend(member.obstacles().into_iter().map(|obstacle| {
                let refused = if obstacle.spoils_copy { "replace-node, add-node" } else { "replace-node of this host" };
                let text = format!("{}; refused because of it: {refused}, restore etcd, etcd recover, etcd coldstart, etcd upgrade", obstacle.reason);
                finding(FindingState::Bad, text).advise(obstacle.hint)
            }));
        }
        Ok(None) => {}
        Err(why) => findings.push(finding(FindingState::Bad, why.to_string())),
    }
    findings.extend((!parts.is_empty()).then(|| finding(FindingState::Fine, parts.join(", "))));
    findings
}
