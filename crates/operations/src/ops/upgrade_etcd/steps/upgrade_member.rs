//! Upgrades one member to a release, and rolls it back if it doesn't become healthy.

use super::ReleaseStep;
use super::{go_back, verify};
use crate::engine::SharedStep;
use crate::engine::StepCheck;
use crate::engine::StepFailure;
use crate::engine::step::StepDefinition;
use crate::facts::etcd::upgrade_inputs::read_settings_file;
use crate::facts::node::api;
use crate::ops::upgrade_etcd::settings;
use std::sync::Arc;

pub(super) fn step(of: &Arc<ReleaseStep>) -> SharedStep {
    let host = &of.member().host.name;
    let version = of.version;
    StepDefinition::new(&format!("{host}-{version}"), check, run)
        .title(format!("Upgrade etcd on {host} to {version}"))
        .sentence(format!(
            "restart etcd on {host} with {version}, wait until it is healthy, and compare hashes"
        ))
        .undo(undo)
        .undo_only_if(|of| of.failure.get().is_some())
        .bind_context(of)
}

async fn check(of: &ReleaseStep) -> Result<StepCheck, StepFailure> {
    if of.running_version().await >= Some(of.version)
        && (!of.member().serves_api
            || api::answers(&of.etcd_upgrade.cx.site, &of.member().host.name).await)
    {
        Ok(verify::check_equal_data(of)
            .await
            .map_or_else(StepCheck::Blocked, StepCheck::Done))
    } else {
        Ok(StepCheck::Needed)
    }
}

async fn run(of: &ReleaseStep) -> Result<(), StepFailure> {
    let change = async {
        // A resumed run must not skip the data check that stopped the earlier run.
        let running = of.running_version().await;
        if running
            .is_some_and(|now| now >= of.version || !of.member().is_restarting_with(of.version))
        {
            verify::check_equal_data(of).await?;
        }

        let before = format!("before-{}", of.version);
        of.run_tag(&of.member().host, "save", &before).await?;
        restart_with_release(of).await.inspect_err(|why| {
            of.failure.get_or_init(|| why.message.clone());
        })?;
        Ok(Vec::new())
    };
    of.reconfigure().run(change).await
}

async fn restart_with_release(of: &ReleaseStep) -> Result<(), StepFailure> {
    let host = &of.member().host;
    let version = of.version;
    let remote = of.connect_host(host).await?;
    let (text, [mode, owner, group]) = read_settings_file(&remote, &host.settings.file).await?;
    let (mut text, _) = settings::translate(&text, version.minor).map_err(StepFailure::new)?;
    if let (Some(old), Some(new)) = (
        settings::image_of(&text),
        &of.etcd_upgrade.releases[&version].image,
    ) {
        text = text.replace(old, new);
    }

    remote
        .write(
            &host.settings.file,
            text.as_bytes(),
            [&mode, &owner, &group],
            false,
        )
        .await?;
    of.install(&version.to_string()).await?;
    of.wait_for(|now| now >= version).await
}

async fn undo(of: &ReleaseStep) -> Result<String, StepFailure> {
    if of.running_version().await >= Some(of.version) {
        return Ok("the member is now healthy and stays upgraded".to_owned());
    }
    if go_back::restore(of).await.is_err() {
        // The member may have been the last one, and only slow. Then the cluster already has the
        // new version, and the old program can't start.
        restart_with_release(of).await?;
        return Ok(
            "the old version no longer starts; the member is healthy with the new one".to_owned(),
        );
    }
    Ok("the member runs its old version again".to_owned())
}
