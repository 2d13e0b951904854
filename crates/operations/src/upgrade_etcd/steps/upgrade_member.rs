//! Upgrades one member to a release, and rolls it back if it doesn't become healthy.

use super::ReleaseStep;
use super::{go_back, verify};
use crate::upgrade_etcd::settings;
use kopsrun_facts::etcd::upgrade_inputs::read_settings_file;
use kopsrun_facts::node::api;
use kopsrun_step_engine::OperationError;
use kopsrun_step_engine::SharedStep;
use kopsrun_step_engine::StepCheck;
use kopsrun_step_engine::step::StepDefinition;
use std::sync::Arc;

pub(super) fn step(release_step: &Arc<ReleaseStep>) -> SharedStep {
    let host = &release_step.member().host.name;
    let version = release_step.version;
    StepDefinition::new(&format!("{host}-{version}"), check, run)
        .title(format!("Upgrade etcd on {host} to {version}"))
        .sentence(format!(
            "restart etcd on {host} with {version}, wait until it is healthy, and compare hashes"
        ))
        .undo(undo)
        .undo_only_if(|release_step| release_step.failure.get().is_some())
        .bind_context(release_step)
}

async fn check(release_step: &ReleaseStep) -> Result<StepCheck, OperationError> {
    if release_step.running_version().await >= Some(release_step.version)
        && (!release_step.member().serves_api
            || api::answers(
                &release_step.etcd_upgrade.cx.site,
                &release_step.member().host.name,
            )
            .await)
    {
        Ok(verify::check_equal_data(release_step)
            .await
            .map_or_else(StepCheck::Blocked, StepCheck::Done))
    } else {
        Ok(StepCheck::Needed)
    }
}

async fn run(release_step: &ReleaseStep) -> Result<(), OperationError> {
    let change = async {
        // A resumed run must not skip the data check that stopped the earlier run.
        let running = release_step.running_version().await;
        if running.is_some_and(|running| {
            running >= release_step.version
                || !release_step
                    .member()
                    .is_restarting_with(release_step.version)
        }) {
            verify::check_equal_data(release_step).await?;
        }

        let saved_directory = format!("before-{}", release_step.version);
        release_step
            .run_tag(&release_step.member().host, "save", &saved_directory)
            .await?;
        restart_with_release(release_step)
            .await
            .inspect_err(|why| {
                release_step.failure.get_or_init(|| why.message.clone());
            })?;
        // The member has restarted already, so no component is left to restart.
        Ok(Vec::new())
    };
    release_step.reconfigure().run(change).await
}

async fn restart_with_release(release_step: &ReleaseStep) -> Result<(), OperationError> {
    let host = &release_step.member().host;
    let version = release_step.version;
    let remote = release_step.connect_host(host).await?;
    let (text, [mode, owner, group]) = read_settings_file(&remote, &host.settings.file).await?;
    let (mut text, _) = settings::translate(&text, version.minor).map_err(OperationError::new)?;
    if let (Some(old), Some(new)) = (
        settings::image_of(&text),
        &release_step.etcd_upgrade.releases[&version].image,
    ) {
        text = text.replace(old, new);
    }

    remote
        .write(
            &host.settings.file,
            text.as_bytes(),
            [&mode, &owner, &group],
        )
        .await?;
    release_step.install(&version.to_string()).await?;
    release_step.wait_for(|running| running >= version).await
}

async fn undo(release_step: &ReleaseStep) -> Result<String, OperationError> {
    if release_step.running_version().await >= Some(release_step.version) {
        return Ok("the member is now healthy and stays upgraded".to_owned());
    }
    if go_back::restore(release_step).await.is_err() {
        // The member may have been the last one, and only slow. Then the cluster already has the
        // new version, and the old program can't start.
        restart_with_release(release_step).await?;
        return Ok(
            "the old version no longer starts; the member is healthy with the new one".to_owned(),
        );
    }
    Ok("the member runs its old version again".to_owned())
}
