//! Copies a release to all hosts before the first member is stopped.

use super::{PROGRAMS, ReleaseStep};
use crate::upgrade_etcd::obstacles::require_docker_script;
use futures::future::try_join_all;
use kopsrun_facts::etcd::member_host::RestoreHost;
use kopsrun_safe_types::foreign::JoinName;
use kopsrun_step_engine::OperationError;
use kopsrun_step_engine::SharedStep;
use kopsrun_step_engine::step::StepDefinition;
use std::sync::Arc;

pub(super) fn step(release_step: &Arc<ReleaseStep>) -> SharedStep {
    let version = release_step.version;
    StepDefinition::once(&format!("stage-{version}"), run)
        .title(format!("Copy etcd {version} to the hosts"))
        .sentence(format!(
            "copy the binaries or pull the image of etcd {version} on all hosts; the running etcd is not changed yet"
        ))
        .bind_context(release_step)
}

async fn run(release_step: &ReleaseStep) -> Result<String, OperationError> {
    try_join_all(
        release_step
            .etcd_upgrade
            .members
            .iter()
            .map(|member| stage_release(release_step, &member.host)),
    )
    .await?;
    Ok("available on all hosts".to_owned())
}

async fn stage_release(
    release_step: &ReleaseStep,
    host: &RestoreHost,
) -> Result<(), OperationError> {
    let releases_directory = release_step.releases_directory();
    let release = &release_step.etcd_upgrade.releases[&release_step.version];
    let remote = release_step.connect_host(host).await?;
    let version = release_step.version.to_string();
    let dir = format!("{releases_directory}/{}", release_step.version);

    if release.image.is_some() && host.service.pod {
        release_step.run_tag(host, "pull", &version).await?;
    } else if let Some((new, old)) = release.image.as_ref().zip(host.service.image()) {
        // The script that calls Docker takes the place of the binary, so that it is installed,
        // saved and rolled back like one.
        release_step.run_tag(host, "unpack", &version).await?;
        let script = require_docker_script(host, old)?.replace(old, new);
        remote
            .write(
                &format!("{dir}/etcd"),
                script.as_bytes(),
                ["0755", "0", "0"],
            )
            .await?;
    } else if let Some(programs) = &release.programs {
        remote.make_directories(&[&dir], "755").await?;
        for name in PROGRAMS {
            remote
                .send(&format!("{dir}/{name}"), &programs.entry(name), "0755")
                .await?;
        }
        // This fails if the binary is for another processor architecture.
        remote
            .command(&[&format!("{dir}/etcd"), "--version"])
            .await?;
    }
    Ok(())
}
