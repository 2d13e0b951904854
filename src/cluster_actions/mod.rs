//! Cluster features for plays: the etcd actions, and the coordination of shards through etcd. The
//! runner depends on neither.
//!
//! Each action connects through the task's host, so a play on the group of etcd members can call
//! it.

mod etcd_health;
mod etcd_member;
mod etcd_snapshot;
mod host_access;
mod shard_coordinator;

pub use shard_coordinator::EtcdShardCoordinator;

use crate::cluster::{ClusterView, EtcdCluster, EtcdError};
use crate::language::source_location::Diagnostic;
use crate::runner::{ActionCall, ProgramActions, TaskResult};
use futures::future::BoxFuture;
use host_access::TransportHostAccess;
use serde_json::{Value as Json, json};
use std::path::PathBuf;
use std::sync::Arc;

/// The actions `etcd_health`, `etcd_member` and `etcd_snapshot`.
pub struct ClusterActions {
    /// The controller's state directory. It has the key that signs backup sets.
    pub state: PathBuf,
}

impl ProgramActions for ClusterActions {
    fn run<'a>(
        &'a self,
        name: &str,
        call: ActionCall<'a>,
    ) -> Option<BoxFuture<'a, Result<TaskResult, Diagnostic>>> {
        Some(match name {
            "etcd_health" => Box::pin(etcd_health::run(call)),
            "etcd_member" => Box::pin(etcd_member::run(call)),
            "etcd_snapshot" => Box::pin(etcd_snapshot::run(call, &self.state)),
            _ => return None,
        })
    }
}

/// Connects to etcd through the task's host. The inner error is the result of the failed task.
async fn open(call: ActionCall<'_>) -> Result<Result<EtcdCluster, TaskResult>, Diagnostic> {
    let host_access = TransportHostAccess::new(call)?;
    Ok(EtcdCluster::open(vec![Arc::new(host_access)])
        .await
        .map_err(|error| failure_result(&error)))
}

fn failure_result(error: &EtcdError) -> TaskResult {
    TaskResult::failed(error.to_string())
}

/// Adds the members, cluster ID, leader, alarms and voter counts of `view` to the task result.
fn add_cluster_facts(done: TaskResult, view: &ClusterView) -> TaskResult {
    let voters = view.voters();
    let members = serde_json::to_value(&view.members).unwrap_or_default();
    let leader = view.leader.and_then(|id| view.by_id(id));
    done.with("members", members)
        .with("cluster_id", format!("{:x}", view.cluster_id))
        .with(
            "leader",
            leader.map_or(Json::Null, |seen| seen.member.label().into()),
        )
        .with("alarms", view.alarms.clone())
        .with(
            "voters",
            json!({
                "total": voters.total, "healthy": voters.healthy, "learners": voters.learners,
                "quorum": voters.quorum(), "tolerance": voters.tolerance(),
            }),
        )
}
