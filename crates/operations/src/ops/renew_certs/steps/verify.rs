//! The proof: a last look at all nodes, and at etcd.

use crate::engine::step::StepDefinition;
use crate::engine::{SharedStep, StepFailure};
use crate::ops::renew_certs::renew_context::RenewContext;
use crate::wording::count_of;
use std::sync::Arc;
use std::time::Duration;

/// A busy API server fails a single `/readyz` now and then, when etcd takes over two seconds to answer it.
const SETTLE: Duration = Duration::from_secs(60);
const PAUSE: Duration = Duration::from_secs(1);

pub(in crate::ops::renew_certs) fn step(work: &Arc<RenewContext>) -> SharedStep {
    StepDefinition::once("verify", run)
        .title("Verify all certificates and the cluster")
        .sentence("check that every file and port has its new certificate and that etcd is healthy")
        .bind_context(work)
}

async fn run(work: &RenewContext) -> Result<String, StepFailure> {
    for host in &work.hosts {
        let look = || async { Ok(work.unfinished_on(host).await?.map_or(Ok(()), Err)) };
        let late = |why| StepFailure::new(format!("{host}: {why}"));
        work.cx
            .wait()
            .until(host, (PAUSE, SETTLE), look, late)
            .await?;
    }
    let health = work.health.gate(&work.cx, true).await?;
    for host in &work.hosts {
        work.wait_for_control_plane(host).await?;
    }
    for host in &work.hosts {
        work.wait_for_kubelet(host).await?;
    }
    let files: usize = work.targets.iter().map(|target| target.places.len()).sum();
    let ends = work.targets.iter().map(|target| match target.made {
        true => target.issued.not_after,
        false => target.not_after,
    });
    let first = ends.min().unwrap_or_default();
    let first = match &work.first_remaining {
        Some((end, whose)) if *end < first => {
            format!("{} ({whose}, not renewed)", end.strftime("%F"))
        }
        _ => first.strftime("%F").to_string(),
    };
    let sentence = format!(
        "renewed {} in {} on {}, the first expires on {first}; {health}",
        count_of(work.targets.len(), "certificate"),
        count_of(files, "file"),
        count_of(work.hosts.len(), "host"),
    );
    Ok(work.done.get_or_init(|| sentence).clone())
}
