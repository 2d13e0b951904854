//! The two locks of an operation: a file here, which the kernel frees with the process, and a leased key in the cluster.

use crate::checks::run_identity::RunIdentity;
use crate::engine::StepFailure;
use crate::engine::cluster_site::ClusterSite;
use crate::engine::report::OperationStop;
use kopsrun_cluster::{ClusterLock, EtcdCluster, LeaseError};
use kopsrun_journal::{
    EventSink, FileLock, LockError, LockHolder, MessageLevel, RecordedRun, RunEvent, is_dead,
};
use std::sync::Arc;

/// The locks on this controller: of the inventory, and of each machine, to which another inventory may lead. None for a plan, which
/// changes nothing and so waits for nobody.
pub(crate) fn lock_controller(
    site: &ClusterSite,
    run: &RecordedRun,
    plan_only: bool,
) -> Result<Vec<FileLock>, OperationStop> {
    if plan_only {
        return Ok(Vec::new());
    }
    let holder = LockHolder::from_run(run.meta());
    let identity = RunIdentity::from_record(run.dir());
    let locks = identity.lock(site, &holder).map_err(describe_lock_error)?;
    if let Some(dead) = locks.iter().find_map(|lock| lock.left_by.as_ref()) {
        run.emit(RunEvent::Note {
            level: MessageLevel::Warning,
            text: format!("took over a stale lock: {dead} ended without releasing it"),
            host: None,
        });
    }
    Ok(locks)
}

pub(crate) fn describe_lock_error(error: LockError) -> OperationStop {
    let failure = StepFailure::new(error.to_string());
    OperationStop::Locked(match error {
        LockError::Held { .. } => failure.hint(
            "wait for that run to finish, or stop it with Ctrl-C (it rolls back what it can)",
        ),
        LockError::Io { .. } => failure,
    })
}

/// What the key in the cluster holds while this run has it. Made once a run: it says since when.
pub(crate) fn lock_value(run: &RecordedRun) -> String {
    serde_json::to_string(&LockHolder::from_run(run.meta())).unwrap_or_default()
}

/// The lock in the cluster, which holds `mark` while it is ours.
pub(crate) async fn lock_cluster(
    site: &ClusterSite,
    run: &RecordedRun,
    etcd: &Arc<EtcdCluster>,
    mark: &str,
) -> Result<ClusterLock, OperationStop> {
    // Left behind by this run before it was resumed, or by another that was recorded here and whose process is gone.
    let dead = |held: &str| {
        serde_json::from_str::<LockHolder>(held)
            .is_ok_and(|h| h.run == run.id() || is_dead(&site.runs, &h.run))
    };
    match ClusterLock::take(Arc::clone(etcd), mark.to_owned(), dead).await {
        Ok(lease) => Ok(lease),
        Err(LeaseError::Held(held)) => Err(OperationStop::Locked(
            StepFailure::new(LockHolder::describe_holder(&held))
                .hint("if that run has died, its lock expires after 30 s"),
        )),
        Err(LeaseError::Etcd(error)) => Err(StepFailure::from(error).into()),
    }
}

pub(crate) async fn release(lease: Option<ClusterLock>) {
    if let Some(lease) = lease {
        lease.release().await;
    }
}
