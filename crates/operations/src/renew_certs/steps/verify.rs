//! The last step of a renewal: checks all nodes and etcd once more.

use crate::renew_certs::health;
use crate::renew_certs::renew_context::RenewContext;
use kopsrun_step_engine::step::StepDefinition;
use kopsrun_step_engine::wording::count_of;
use kopsrun_step_engine::{OperationError, SharedStep};
use std::sync::Arc;
use std::time::Duration;

/// The time limit for a node to pass the check. A busy API server occasionally fails one `/readyz`,
/// when etcd takes more than two seconds to answer.
const HEALTHY_LIMIT: Duration = Duration::from_secs(60);
const PAUSE: Duration = Duration::from_secs(1);

pub(in crate::renew_certs) fn step(renewal: &Arc<RenewContext>) -> SharedStep {
    StepDefinition::once("verify", run)
        .title("Verify all certificates and the cluster")
        .sentence("check that every file and port has its new certificate and that etcd is healthy")
        .bind_context(renewal)
}

async fn run(renewal: &RenewContext) -> Result<String, OperationError> {
    for host in &renewal.hosts {
        let probe = || async { Ok(renewal.unfinished_on(host).await?.map_or(Ok(()), Err)) };
        let on_timeout = |why| OperationError::new(format!("{host}: {why}"));
        renewal
            .cx
            .wait()
            .until(host, PAUSE, HEALTHY_LIMIT, probe, on_timeout)
            .await?;
    }

    let mut health = renewal.health.gate(&renewal.cx).await?;
    if renewal.health.comes_later() {
        let voters = health::wait_for_members(&renewal.cx).await?;
        health = voters.map_or("etcd doesn't answer".to_owned(), |voters| {
            format!("{} of {} voters are healthy", voters.healthy, voters.total)
        });
        if voters.is_none_or(|voters| voters.healthy < voters.total) {
            renewal
                .quorum_of_damaged_etcd
                .get_or_init(|| voters.is_some_and(|voters| voters.has_quorum()));
        }
    }

    // Skip these waits if a member is missing: an API server may use only that member, and a
    // kubelet only that API server.
    if renewal.quorum_of_damaged_etcd.get().is_none() {
        for host in &renewal.hosts {
            renewal.wait_for_control_plane(host).await?;
        }
        for host in &renewal.hosts {
            renewal.wait_for_kubelet(host).await?;
        }
    }

    let files: usize = renewal
        .targets
        .iter()
        .map(|target| target.places.len())
        .sum();
    let ends = renewal.targets.iter().map(|target| {
        if target.made {
            target.issued.not_after
        } else {
            target.not_after
        }
    });
    let first = ends.min().unwrap_or_default();
    let first = match &renewal.first_remaining {
        Some((end, whose)) if *end < first => {
            format!("{} ({whose}, not renewed)", end.strftime("%F"))
        }
        _ => first.strftime("%F").to_string(),
    };

    let sentence = format!(
        "renewed {} in {} on {}, the first expires on {first}; {health}",
        count_of(renewal.targets.len(), "certificate"),
        count_of(files, "file"),
        count_of(renewal.hosts.len(), "host"),
    );
    Ok(renewal.done.get_or_init(|| sentence).clone())
}
