//! The two locks of an operation: lock files on the controller, which the kernel releases when the
//! process ends, and a leased key in etcd.
//!
//! A run with `--plan` changes nothing, so it takes neither lock and never waits for one.

use crate::hint::suggest_command;
use crate::report::OperationStop;
use crate::run_identity::RunIdentity;
use crate::{OperationError, RunContext};
use kopsrun_cluster::{ClusterLock, EtcdCluster, LeaseError};
use kopsrun_journal::{EventSink, FileLock, LockError, LockHolder, is_dead};
use std::sync::Arc;

impl RunContext {
    /// Takes the lock files of the inventory and of each machine. Machines are locked too, because
    /// another inventory may name the same ones.
    pub fn lock_controller(&self) -> Result<Vec<FileLock>, OperationStop> {
        if self.mode.plan_only {
            return Ok(Vec::new());
        }

        let holder = LockHolder::from_run(self.run.meta());
        let locks = RunIdentity::from_record(self.run.dir()).lock(&self.site, &holder);
        let locks = locks.map_err(describe_lock_error)?;

        if let Some(dead) = locks.iter().find_map(|lock| lock.left_by.as_ref()) {
            let text = format!("took over a stale lock: {dead} ended without releasing it");
            self.warn(None, text);
        }
        Ok(locks)
    }

    /// Like [`Self::lock_controller`], for a run that learns only from the hosts that it needs
    /// these locks. They are released with the cluster lock.
    pub async fn hold_controller_locks(&self) -> Result<(), OperationStop> {
        let locks = self.lock_controller()?;
        self.held_locks.lock().await.extend(locks);
        Ok(())
    }

    /// Takes the cluster lock in `etcd`, and returns the value of its key. The driver releases it.
    pub async fn lock_etcd(&self, etcd: &Arc<EtcdCluster>) -> Result<String, OperationStop> {
        let value = serde_json::to_string(&LockHolder::from_run(self.run.meta()));
        let value = value.unwrap_or_default();
        self.intents.lock().await.etcd = Some(Arc::clone(etcd));
        if self.mode.plan_only {
            return Ok(value);
        }

        // A lock is stale if this run left it before it was resumed, or if its holder was recorded
        // on this controller and that process is gone.
        let is_stale = |held: &str| {
            serde_json::from_str::<LockHolder>(held).is_ok_and(|holder| {
                holder.run == self.run.id() || is_dead(&self.site.runs, &holder.run)
            })
        };

        match ClusterLock::take(Arc::clone(etcd), value.clone(), is_stale).await {
            Ok(lease) => {
                *self.lease.lock().await = Some(lease);
                Ok(value)
            }
            Err(LeaseError::Held(held)) => Err(OperationStop::Locked(
                OperationError::new(LockHolder::describe_holder(&held))
                    .hint("if that run has died, its lock expires after 30 s"),
            )),
            Err(error @ LeaseError::Unreadable(_)) => Err(OperationStop::Locked(
                OperationError::new(error.to_string())
                    .hint(suggest_command("check the members", "kopsrun etcd status")),
            )),
            Err(LeaseError::DatabaseFull(error) | LeaseError::Etcd(error)) => {
                Err(OperationError::from(error).into())
            }
        }
    }

    /// Like [`Self::lock_etcd`], for a step: a lock that another run holds is the step's failure.
    pub async fn lock_etcd_in_step(&self, etcd: EtcdCluster) -> Result<(), OperationError> {
        let locked = self.lock_etcd(&Arc::new(etcd)).await;
        locked.map(drop).map_err(|stop| match stop.into_report() {
            Ok(report) => report.to_failure(),
            Err(error) => OperationError::new(error.to_string()),
        })
    }

    /// Returns true if this run has taken the cluster lock. It may have lost it since.
    pub async fn has_cluster_lock(&self) -> bool {
        self.lease.lock().await.is_some()
    }

    /// Verifies that this run still holds the cluster lock, and takes it again if it was lost. Call
    /// this before anything that can't be undone.
    pub async fn verify_cluster_lock(&self) -> Result<(), OperationError> {
        match self.lease.lock().await.as_mut() {
            Some(lease) => lease.reacquire_if_lost().await.map_err(|error| {
                OperationError::new(format!("the cluster lock was lost: {error}")).hint(
                    suggest_command("another run may be changing the cluster; before you resume, check on each controller", "kopsrun runs"),
                )
            }),
            None => Err(OperationError::new("this run does not hold the cluster lock")),
        }
    }

    /// Returns the value of the cluster lock, or `None` if this run doesn't hold it.
    pub async fn read_lock_value(&self) -> Option<String> {
        let lease = self.lease.lock().await;
        lease.as_ref().map(|lease| lease.value().to_owned())
    }

    pub async fn unlock_cluster(&self) {
        if let Some(lease) = self.lease.lock().await.take() {
            lease.release().await;
        }
        self.held_locks.lock().await.clear();
    }
}

pub fn describe_lock_error(error: LockError) -> OperationStop {
    let failure = OperationError::new(error.to_string());
    OperationStop::Locked(match error {
        LockError::Held { .. } => failure.hint(
            "wait for that run to finish, or stop it with Ctrl-C (it rolls back what it can)",
        ),
        LockError::Io { .. } => failure,
    })
}
