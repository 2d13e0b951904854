//! Verifies that all members serve the same data, then deletes the files saved for a rollback.

use super::{PAUSE, ReleaseStep};
use crate::engine::step::StepDefinition;
use crate::engine::{SharedStep, StepFailure};
use crate::hint::suggest_command;
use crate::ops::upgrade_etcd::running_version;
use std::sync::Arc;
use std::time::Duration;

pub(super) fn step(of: &Arc<ReleaseStep>) -> SharedStep {
    StepDefinition::once("verify", run)
        .title("Verify the etcd cluster")
        .sentence(
            "check that all members are healthy, with the same version and equal data; then delete the saved binaries",
        )
        .bind_context(of)
}

async fn run(of: &ReleaseStep) -> Result<String, StepFailure> {
    let etcd = of.etcd_upgrade.cx.etcd().await?;
    let probe = || async {
        let view = etcd.cluster_view().await?;
        let other = view
            .members
            .iter()
            .find(|seen| running_version(seen) != Some(of.version));
        Ok(other.map_or(Ok(()), |seen| {
            Err(format!(
                "the member {} isn't healthy with etcd {}",
                seen.member.label(),
                of.version
            ))
        }))
    };
    of.etcd_upgrade
        .cx
        .wait()
        .until(
            "all etcd members",
            PAUSE,
            Duration::from_secs(60),
            probe,
            StepFailure::new,
        )
        .await?;
    let proof = check_equal_data(of).await?;

    let cx = &of.etcd_upgrade.cx;
    crate::facts::cluster_identity::note_etcd_version(&cx.site, of.version, cx);
    let kept = of.releases_directory();
    for member in &of.etcd_upgrade.members {
        of.connect_host(&member.host).await?.remove(kept).await?;
    }
    Ok(proof)
}

pub(super) async fn check_equal_data(of: &ReleaseStep) -> Result<String, StepFailure> {
    let etcd = of.etcd_upgrade.cx.etcd().await?;
    match etcd.compare_hashes(&etcd.members().await?).await? {
        (revision, true) => Ok(format!("equal data at revision {revision}")),
        (revision, false) => Err(StepFailure::new(format!(
            "the members have different data at revision {revision}"
        ))
        .hint(suggest_command(
            "see which one differs",
            "kopsrun etcd status --hashes",
        ))),
    }
}
