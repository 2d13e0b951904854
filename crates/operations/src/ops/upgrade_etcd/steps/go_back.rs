//! Rolls back one member to the programs and settings that a release replaced.

use super::ReleaseStep;
use crate::engine::SharedStep;
use crate::engine::StepFailure;
use crate::engine::step::StepDefinition;
use std::sync::Arc;

pub(super) fn step(of: &Arc<ReleaseStep>) -> SharedStep {
    let host = &of.member().host.name;
    let version = of.version;
    StepDefinition::once(&format!("back-{host}"), run)
        .title(format!("Roll back etcd {version} on {host}"))
        .sentence(format!(
            "restart etcd on {host} with the binaries and settings from before {version}"
        ))
        .bind_context(of)
}

async fn run(of: &ReleaseStep) -> Result<String, StepFailure> {
    let change = async { restore(of).await.map(|()| Vec::new()) };
    of.reconfigure().run(change).await?;
    Ok("the member runs its old version again".to_owned())
}

/// Restarts the member with its previous programs and settings. This fails once all members have
/// run the new minor version: the cluster then has that version, and the older program refuses the
/// data without changing it.
pub(super) async fn restore(of: &ReleaseStep) -> Result<(), StepFailure> {
    let kept = of.releases_directory();
    let host = &of.member().host;
    let before = format!("before-{}", of.version);
    of.run_tag(host, "back", &before).await?;
    of.install(&before).await?;
    of.wait_for(|now| now < of.version).await?;
    let remote = of.connect_host(host).await?;
    Ok(remote.remove(&format!("{kept}/{before}")).await?)
}
