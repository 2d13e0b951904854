//! Starts the members of a stopped etcd cluster together. No member serves before there is a
//! quorum, so starting them one after the other would wait forever.

mod decide;
mod steps;

use crate::Operation;
use futures::future::join_all;
use kopsrun_facts::etcd::member_host::{self, RestoreHost};
use kopsrun_facts::etcd::status;
use kopsrun_journal::EventSink;
use kopsrun_state::{ClusterState, PlanResult};
use kopsrun_step_engine::report::{OperationReport, OperationStop};
use kopsrun_step_engine::tagged_playbook::StepFileRun;
use kopsrun_step_engine::{OperationError, OperationPlan, PlanPart, RunContext, StepsEnd};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// The name of the command in run records.
pub const COMMAND: &str = "start etcd";
const STEP_FILE: &str = "restore-etcd.yml";

/// Options of `start etcd`. There are none.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StartEtcdOptions {}

impl Operation for StartEtcdOptions {
    type Facts = Arc<StartEtcdContext>;

    const WATCHES_KUBERNETES: bool = false;

    fn command(&self) -> &'static str {
        COMMAND
    }

    /// Takes no cluster lock, because etcd may have no quorum.
    async fn prepare(&self, _: &RunContext) -> Result<(), OperationStop> {
        Ok(())
    }

    fn decide(&self, cx: &RunContext, state: &ClusterState) -> PlanResult<Self::Facts> {
        decide::decide(cx, state).map(Arc::new)
    }

    fn plan(&self, _: &RunContext, facts: &Self::Facts) -> Result<OperationPlan, OperationStop> {
        let part = PlanPart::new(facts.notes.clone(), steps::steps(facts));
        Ok(OperationPlan::new(
            "Start all etcd members together",
            part.with_time(1),
        ))
    }

    async fn report(
        &self,
        cx: &RunContext,
        facts: &Self::Facts,
        ended: StepsEnd,
    ) -> Result<OperationReport, OperationStop> {
        let voters = if ended.is_done() {
            facts.describe_voters().await
        } else {
            None
        };
        let done = OperationReport::done(voters.unwrap_or_default());
        Ok(ended.into_report(cx, done, "no data was changed"))
    }
}

pub(crate) struct StartEtcdContext {
    notes: Vec<String>,
    cx: RunContext,
    hosts: Vec<RestoreHost>,
    /// The control-plane nodes that run no etcd member.
    control_plane_hosts: Vec<String>,
}

impl StartEtcdContext {
    fn step_file(&self) -> StepFileRun<'_> {
        self.cx.step_file(STEP_FILE)
    }

    /// Returns the hosts with etcd data, followed by the other control-plane nodes.
    fn all_hosts(&self) -> Vec<String> {
        member_host::all_hosts(&self.hosts, &self.control_plane_hosts)
    }

    /// Runs one part of the step file on all hosts with etcd data in parallel.
    async fn parts(&self, part: &str) -> Result<(), OperationError> {
        let parts = self.step_file();
        let all = self.hosts.iter();
        let all = all.map(|host| parts.run(&host.name, part, host.service.vars()));
        join_all(all).await.into_iter().collect()
    }

    /// Warns of each unhealthy member, and returns a summary of the voters. Returns `None` if etcd
    /// can't be queried.
    async fn describe_voters(&self) -> Option<String> {
        let (etcd, _) = status::open(&self.cx.site).await.ok()?;
        let view = etcd.cluster_view().await.ok()?;
        for seen in view.members.iter().filter(|seen| !seen.healthy()) {
            self.cx
                .warn(None, format!("{} is not healthy", seen.member.label()));
        }
        let voters = view.voters();
        Some(format!(
            "{} of {} voters are healthy, {} more may fail",
            voters.healthy,
            voters.total,
            voters.tolerance()
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::operation::draw_operation;
    use kopsrun_step_engine::test_cluster::{TestCluster, assert_plan};

    #[test]
    fn what_was_started_is_never_stopped_again() {
        let cluster = TestCluster::new();
        let facts = Arc::new(StartEtcdContext {
            notes: Vec::new(),
            cx: cluster.cx.clone(),
            hosts: Vec::new(),
            control_plane_hosts: Vec::new(),
        });
        assert_plan(
            "start-etcd",
            &draw_operation(&cluster, &StartEtcdOptions {}, &facts),
        );
    }
}
