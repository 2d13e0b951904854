//! The step before the first member gets a release: checks that nothing in the members' data blocks
//! the release, and that the release can restore a new backup.

use super::ReleaseStep;
use crate::upgrade_etcd::UpgradedMember;
use kopsrun_cluster::ReleaseVersion;
use kopsrun_facts::connections::RunConnections;
use kopsrun_facts::etcd::member_host::RestoreHost;
use kopsrun_facts::etcd::stored_members;
use kopsrun_facts::etcd::v2_data::{self, V2Data};
use kopsrun_journal::EventSink;
use kopsrun_step_engine::groups;
use kopsrun_step_engine::step::StepDefinition;
use kopsrun_step_engine::{OperationError, SharedStep};
use kopsrun_tools::backup::{self, drill};
use std::sync::Arc;
use std::time::Duration;

const PAUSE: Duration = Duration::from_secs(2);
/// The time limit for the members to agree on the cluster version. They do so a few seconds after
/// the last member has that version.
const AGREEMENT_LIMIT: Duration = Duration::from_secs(60);

pub(super) fn step(release_step: &Arc<ReleaseStep>) -> SharedStep {
    let version = release_step.version;
    StepDefinition::once(&format!("drill-{version}"), run)
        .title(format!("Test etcd {version} with a new backup"))
        .sentence(format!(
            "check for v2 data, repair the stored member list, take a backup, and run a restore drill with etcd {version}"
        ))
        .bind_context(release_step)
}

async fn run(release_step: &ReleaseStep) -> Result<String, OperationError> {
    let etcd_upgrade = &release_step.etcd_upgrade;
    let site = &etcd_upgrade.cx.site;

    let etcd = etcd_upgrade.cx.etcd().await?;
    let view = etcd.cluster_view().await?;
    let oldest = view
        .members
        .iter()
        .filter_map(super::running_version)
        .min()
        .unwrap_or_default();
    if oldest.minor < release_step.version.minor && release_step.version.minor >= 6 {
        if release_step.version.minor == 6 {
            // 3.5.32 repairs the entry of a promoted learner only when that member starts, and only
            // on the members that have 3.5.32 by then.
            for seen in &view.members {
                etcd.update_member(&seen.member).await?;
            }
        }

        for member in &etcd_upgrade.members {
            etcd_upgrade
                .cx
                .wait()
                .until(
                    "the stored member list",
                    PAUSE,
                    AGREEMENT_LIMIT,
                    || check_stored(release_step, member),
                    OperationError::new,
                )
                .await?;
            if release_step.version.minor == 6 {
                check_v2_data(release_step, &member.host).await?;
            }
        }
    }

    // The control plane may be on other hosts, and a set without it is no backup.
    let set = backup::safety_set::take_set(&etcd_upgrade.cx, groups::servers(site)).await?;

    let programs = drill::DrillPrograms {
        image: etcd_upgrade.releases[&release_step.version].image.clone(),
        configured: etcd_upgrade.releases[&release_step.version]
            .programs
            .clone(),
        path: Vec::new(),
        release: Some(release_step.version),
    };
    let proof = drill::drill(site, &set, &programs, &etcd_upgrade.cx).await?;
    Ok(format!(
        "etcd {} restored {}",
        proof.etcd_version, set.manifest.set
    ))
}

/// Checks the member list and the cluster version in a member's database, because etcd uses that
/// list from 3.6 on. The inner error is a condition that may clear with time.
async fn check_stored(
    release_step: &ReleaseStep,
    member: &UpgradedMember,
) -> Result<Result<(), String>, OperationError> {
    let host = &member.host.name;
    let cx = &release_step.etcd_upgrade.cx;
    let stored = stored_members::read(&cx.site, cx.etcd().await?, member.id, host).await?;
    if !stored.differences.is_empty() {
        let differences = stored.differences.join(", ");
        return Ok(Err(format!(
            "in the database of {host}, {differences}: restart etcd on that host"
        )));
    }
    let is_agreed = ReleaseVersion::parse(&stored.version)
        .is_some_and(|agreed| release_step.version.can_start_from(agreed));
    Ok(is_agreed
        .then_some(())
        .ok_or_else(|| format!("the cluster version is still {} on {host}", stored.version)))
}

/// Checks again for v2 data, because the host may by now have an `etcdutl` that can tell.
async fn check_v2_data(
    release_step: &ReleaseStep,
    host: &RestoreHost,
) -> Result<(), OperationError> {
    let name = &host.name;
    match v2_data::find(&release_step.connect_host(host).await?, host).await? {
        V2Data::Absent => {}
        V2Data::Present => {
            return Err(OperationError::new(format!("{name} has v2 data")).hint(v2_data::ADVICE));
        }
        V2Data::InLog => release_step.etcd_upgrade.cx.warn(
            Some(name),
            "the etcd log has v2 writes, and the host has no etcdutl that can check them"
                .to_owned(),
        ),
    }
    Ok(())
}
