//! kopsrun's own actions on etcd: what the operations use, for plays. Each goes through the host that the task works on,
//! so a play on the group of members can call them.

pub(super) mod health;
pub(super) mod member;
pub(super) mod snapshot;

use crate::host_access::TransportHostAccess;
use crate::module_call::ModuleCall;
use crate::task_result::{TaskProblem, TaskResult};
use kopsrun_cluster::{ClusterView, EtcdCluster, EtcdError};
use serde_json::{Value as Json, json};
use std::sync::Arc;

/// The cluster through the task's host.
async fn open(call: &ModuleCall<'_>) -> Result<Result<EtcdCluster, TaskResult>, TaskProblem> {
    let host_access = TransportHostAccess::new(call)?;
    Ok(EtcdCluster::open(vec![Arc::new(host_access)])
        .await
        .map_err(|error| failure_result(&error)))
}

fn failure_result(error: &EtcdError) -> TaskResult {
    TaskResult::failed(error.to_string())
}

/// Everything that was seen, under names of their own.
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
