//! Verifies that all members serve the same data, then deletes the files saved for a rollback.

use super::{PAUSE, ReleaseStep};
use crate::upgrade_etcd::running_version;
use kopsrun_facts::connections::RunConnections;
use kopsrun_step_engine::hint::suggest_command;
use kopsrun_step_engine::step::StepDefinition;
use kopsrun_step_engine::{OperationError, SharedStep};
use std::sync::Arc;
use std::time::Duration;

pub(super) fn step(release_step: &Arc<ReleaseStep>) -> SharedStep {
    StepDefinition::once("verify", run)
        .title("Verify the etcd cluster")
        .sentence(
            "check that all members are healthy, with the same version and equal data; then delete the saved binaries",
        )
        .bind_context(release_step)
}

async fn run(release_step: &ReleaseStep) -> Result<String, OperationError> {
    let etcd = release_step.etcd_upgrade.cx.etcd().await?;
    let probe = || async {
        let view = etcd.cluster_view().await?;
        let other = view
            .members
            .iter()
            .find(|seen| running_version(seen) != Some(release_step.version));
        Ok(other.map_or(Ok(()), |seen| {
            Err(format!(
                "the member {} isn't healthy with etcd {}",
                seen.member.label(),
                release_step.version
            ))
        }))
    };
    release_step
        .etcd_upgrade
        .cx
        .wait()
        .until(
            "all etcd members",
            PAUSE,
            Duration::from_secs(60),
            probe,
            OperationError::new,
        )
        .await?;
    let proof = check_equal_data(release_step).await?;

    let cx = &release_step.etcd_upgrade.cx;
    kopsrun_facts::cluster_identity::note_etcd_version(&cx.site, release_step.version, cx);
    let releases_directory = release_step.releases_directory();
    for member in &release_step.etcd_upgrade.members {
        release_step
            .connect_host(&member.host)
            .await?
            .remove(releases_directory)
            .await?;
    }
    Ok(proof)
}

pub(super) async fn check_equal_data(release_step: &ReleaseStep) -> Result<String, OperationError> {
    let etcd = release_step.etcd_upgrade.cx.etcd().await?;
    match etcd.compare_hashes(&etcd.members().await?).await? {
        (revision, true) => Ok(format!("equal data at revision {revision}")),
        (revision, false) => Err(OperationError::new(format!(
            "the members have different data at revision {revision}"
        ))
        .hint(suggest_command(
            "see which one differs",
            "kopsrun etcd status --hashes",
        ))),
    }
}
