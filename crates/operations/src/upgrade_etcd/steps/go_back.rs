//! Rolls back one member to the programs and settings that a release replaced.

use super::ReleaseStep;
use kopsrun_step_engine::OperationError;
use kopsrun_step_engine::SharedStep;
use kopsrun_step_engine::step::StepDefinition;
use std::sync::Arc;

pub(super) fn step(release_step: &Arc<ReleaseStep>) -> SharedStep {
    let host = &release_step.member().host.name;
    let version = release_step.version;
    StepDefinition::once(&format!("back-{host}"), run)
        .title(format!("Roll back etcd {version} on {host}"))
        .sentence(format!(
            "restart etcd on {host} with the binaries and settings from before {version}"
        ))
        .bind_context(release_step)
}

async fn run(release_step: &ReleaseStep) -> Result<String, OperationError> {
    let change = async {
        restore(release_step).await?;
        // The member has restarted already, so no component is left to restart.
        Ok(Vec::new())
    };
    release_step.reconfigure().run(change).await?;
    Ok("the member runs its old version again".to_owned())
}

/// Restarts the member with its previous programs and settings. This fails once all members have
/// run the new minor version: the cluster then has that version, and the older program refuses the
/// data without changing it.
pub(super) async fn restore(release_step: &ReleaseStep) -> Result<(), OperationError> {
    let releases_directory = release_step.releases_directory();
    let host = &release_step.member().host;
    let saved_directory = format!("before-{}", release_step.version);

    // The tasks with the tag `back` put the saved settings in place, and `install` the programs.
    release_step.run_tag(host, "back", &saved_directory).await?;
    release_step.install(&saved_directory).await?;
    release_step
        .wait_for(|running| running < release_step.version)
        .await?;

    let remote = release_step.connect_host(host).await?;
    Ok(remote
        .remove(&format!("{releases_directory}/{saved_directory}"))
        .await?)
}
