//! A release is on all hosts before the first member stops.

use super::{PROGRAMS, ReleaseStep};
use crate::engine::SharedStep;
use crate::engine::StepFailure;
use crate::engine::step::StepDefinition;
use crate::facts::etcd::member_host::RestoreHost;
use futures::future::try_join_all;
use kopsrun_cluster::quote;
use kopsrun_safe_types::foreign::JoinName;
use std::sync::Arc;

pub(super) fn step(of: &Arc<ReleaseStep>) -> SharedStep {
    let version = of.version;
    StepDefinition::once(&format!("stage-{version}"), run)
        .title(format!("Copy etcd {version} to the hosts"))
        .sentence(format!(
            "copy the binaries or pull the image of etcd {version} on all hosts; the running etcd is not changed yet"
        ))
        .bind_context(of)
}

async fn run(of: &ReleaseStep) -> Result<String, StepFailure> {
    try_join_all(
        of.etcd_upgrade
            .members
            .iter()
            .map(|member| stage_release(of, &member.host)),
    )
    .await?;
    Ok("available on all hosts".to_owned())
}

async fn stage_release(of: &ReleaseStep, host: &RestoreHost) -> Result<(), StepFailure> {
    let kept = of.kept_directory();
    let (release, remote) = (&of.etcd_upgrade.releases[&of.version], &host.remote);
    if let Some(image) = release.image.as_ref().filter(|_| host.service.pod) {
        let pull = r#"if command -v crictl; then crictl inspecti "$i" || crictl pull "$i"; else ctr -n k8s.io images ls -q | grep -xF "$i" || ctr -n k8s.io images pull "$i"; fi >/dev/null"#;
        remote
            .script(&format!("i={}; {pull}", quote(image)))
            .await?;
    } else if let Some((new, old)) = release.image.as_ref().zip(host.service.image()) {
        // The script that calls Docker takes the place of the binary, so that it is installed, kept and put back like one.
        let dir = format!("{kept}/{}", of.version);
        let unpack = r#"set -e; mkdir -p $d; docker image inspect "$i" >/dev/null 2>&1 || docker pull -q "$i"; c=$(docker create "$i" etcd)
for p in etcdctl etcdutl; do docker cp -L "$c:/usr/local/bin/$p" $d/ || true; done; docker rm "$c""#;
        remote
            .script(&format!("d={dir}; i={}; {unpack}", quote(new)))
            .await?;
        let script = host
            .service
            .instance
            .state
            .file(&host.program)
            .filter(|text| text.contains(old));
        let script = script.ok_or_else(|| {
            StepFailure::new(format!(
                "{}: {} doesn't name the image {old} in one piece",
                remote.name, host.program
            ))
        })?;
        let script = script.replace(old, new);
        remote
            .write(
                &format!("{dir}/etcd"),
                script.as_bytes(),
                ["0755", "0", "0"],
                false,
            )
            .await?;
    } else if let Some(programs) = &release.programs {
        let dir = format!("{kept}/{}", of.version);
        remote.script(&format!("mkdir -p {dir}")).await?;
        for name in PROGRAMS {
            remote
                .send(&format!("{dir}/{name}"), &programs.entry(name), "0755")
                .await?;
        }
        // Fails on another processor architecture.
        remote.script(&format!("{dir}/etcd --version")).await?;
    }
    Ok(())
}
