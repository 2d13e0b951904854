//! The shards of `play --shard` wait for each other in an etcd.

use crate::cluster::EtcdEndpoint;
use crate::cluster::etcd::shard_barrier::{MeetingError, ShardBarrier, ShardIdentity, SyncPoint};
use crate::journal::LockHolder;
use crate::language::source_location::{Diagnostic, DiagnosticCause};
use crate::runner::ShardCoordinator;
use futures::future::BoxFuture;
use serde_json::Value as Json;
use std::time::Duration;
use tokio::sync::Mutex;

pub struct EtcdShardCoordinator {
    endpoint: EtcdEndpoint,
    patience: Duration,
    holder: LockHolder,
    /// The barrier, or `None` before the shard has joined and after it has left.
    barrier: Mutex<Option<ShardBarrier>>,
}

impl EtcdShardCoordinator {
    /// Creates a coordinator. Processes whose `holder` names the same run are shards of that run.
    /// `patience` is the longest wait for a missing shard.
    pub fn new(endpoint: EtcdEndpoint, patience: Duration, holder: LockHolder) -> Self {
        Self {
            endpoint,
            patience,
            holder,
            barrier: Mutex::default(),
        }
    }
}

impl ShardCoordinator for EtcdShardCoordinator {
    fn join(&self, index: u32, count: u32) -> BoxFuture<'_, Result<(), Diagnostic>> {
        Box::pin(async move {
            let holder = &self.holder;
            let run = holder.run.clone();
            let identity = ShardIdentity {
                // Shards with the same `place` wait for each other.
                place: run.clone(),
                index,
                count,
                who: format!("{}, process {}", holder.host, holder.pid),
                patience: self.patience,
                lock: serde_json::to_string(holder).unwrap_or_default(),
            };
            let is_same_run = move |held: &str| {
                serde_json::from_str::<LockHolder>(held).is_ok_and(|holder| holder.run == run)
            };
            let barrier = ShardBarrier::join(&self.endpoint, identity, is_same_run).await;
            *self.barrier.lock().await = Some(barrier.map_err(describe_error)?);
            Ok(())
        })
    }

    fn wait_at<'a>(
        &'a self,
        play: u32,
        point: u32,
        message: Json,
        warn: &'a (dyn Fn(String) + Send + Sync),
    ) -> BoxFuture<'a, Result<Vec<Json>, Diagnostic>> {
        Box::pin(async move {
            let barrier = self.barrier.lock().await;
            let Some(barrier) = barrier.as_ref() else {
                return Ok(Vec::new());
            };
            let messages = barrier.wait_at(SyncPoint(play, point), message, warn).await;
            let messages = messages.map_err(describe_error)?;
            Ok(messages.into_values().flatten().collect())
        })
    }

    fn leave<'a>(&'a self, why: &'a str) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            let barrier = self.barrier.lock().await.take();
            if let Some(barrier) = barrier {
                barrier.leave(why).await;
            }
        })
    }
}

/// Converts an error of the barrier. A shard whose number is in use counts as a lock conflict.
fn describe_error(error: MeetingError) -> Diagnostic {
    match &error {
        MeetingError::Locked(held) => {
            lock_error(LockHolder::describe_holder(held)).hint("the lock of a crashed run expires after 30 seconds")
        }
        MeetingError::Taken { .. } => lock_error(error.to_string()),
        MeetingError::Missing(..) => Diagnostic::new(error.to_string())
            .hint("All shards must use the same playbooks, inventory, limit and tags, and the same N.")
            .hint("Run the same command again for all shards. Idempotent tasks that are already done change nothing."),
        MeetingError::Left(..) => Diagnostic::new(error.to_string())
            .hint("See that shard's output for the cause. Fix it, then run the same command again for all shards."),
        _ => Diagnostic::new(error.to_string()),
    }
}

fn lock_error(message: String) -> Diagnostic {
    Diagnostic {
        cause: DiagnosticCause::Locked,
        ..Diagnostic::new(message)
    }
}
