//! Copies a release to all hosts before the first member is stopped.

use super::{PROGRAMS, ReleaseStep};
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
        let script = replace_image(host, old, new)?;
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

/// Returns the script that runs the member with Docker, with the image `new` in place of `old`.
fn replace_image(host: &RestoreHost, old: &str, new: &str) -> Result<String, OperationError> {
    match host.service.instance.state.file(&host.program) {
        Some(script) if script.contains(old) => Ok(script.replace(old, new)),
        _ => Err(OperationError::new(format!(
            "{}: {} doesn't name the image {old} in one piece",
            host.name, host.program
        ))
        .hint("write the whole image name into that script, without a variable")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::upgrade_etcd::whole_plan_tests::make_member;

    #[test]
    fn a_script_must_name_its_image_without_a_variable() {
        let replace = |script: &str| {
            let mut host = make_member(1).host;
            host.program = "/usr/local/bin/etcd".to_owned();
            host.service.instance.state.files = vec![(host.program.clone(), script.to_owned())];
            replace_image(&host, "etcd:v3.5.21", "etcd:v3.5.32")
        };

        let script = replace("docker run etcd:v3.5.21").expect("a script");
        assert_eq!(script, "docker run etcd:v3.5.32");
        let refusal = replace("docker run etcd:$TAG").expect_err("a variable");
        assert_eq!(
            refusal.message,
            "node1: /usr/local/bin/etcd doesn't name the image etcd:v3.5.21 in one piece"
        );
    }
}
