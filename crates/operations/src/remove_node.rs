//! `kopsrun remove-node` and `kopsrun node drain`.

use crate::Operation;
use kopsrun_cluster::kube::KubeClient;
use kopsrun_facts::connections::RunConnections;
use kopsrun_journal::EventSink;
use kopsrun_state::{ClusterState, PlanResult};
use kopsrun_step_engine::OperationError;
use kopsrun_step_engine::hint::suggest_command;
use kopsrun_step_engine::report::{OperationReport, OperationStop};
use kopsrun_step_engine::{OperationPlan, RunContext, StepsEnd};
use kopsrun_steps::lock_cluster;
use kopsrun_steps::maintenance_cordon;
use kopsrun_steps::remove::RemoveGoal;
use kopsrun_steps::remove::{self, DRAIN, REMOVE, RemoveFindings, RemoveOptions};

impl Operation for RemoveOptions {
    type Facts = RemoveFindings;

    const DRAINS_NODES: bool = true;

    fn list_hosts(&self) -> Option<Vec<String>> {
        Some(match self.goal {
            RemoveGoal::Drain => Vec::new(),
            RemoveGoal::Remove => vec![self.node.clone()],
        })
    }

    fn command(&self) -> &'static str {
        match self.goal {
            RemoveGoal::Drain => DRAIN,
            RemoveGoal::Remove => REMOVE,
        }
    }

    async fn prepare(&self, cx: &RunContext) -> Result<(), OperationStop> {
        // Without Kubernetes there is nothing to lock or to plan.
        cx.kube().await?;
        lock_cluster(cx).await?;
        if self.goal == RemoveGoal::Remove {
            cx.supersede_intents(&self.node).await;
        }
        Ok(())
    }

    fn decide(&self, cx: &RunContext, state: &ClusterState) -> PlanResult<Self::Facts> {
        remove::decide(cx, self, state)
    }

    fn plan(&self, _: &RunContext, facts: &Self::Facts) -> Result<OperationPlan, OperationStop> {
        let title = match self.goal {
            RemoveGoal::Drain => format!("Drain {}", facts.node_name()),
            RemoveGoal::Remove => format!("Remove the node {}", facts.node_name()),
        };
        Ok(OperationPlan::new(title, facts.plan_part().with_time(2)))
    }

    async fn report(
        &self,
        cx: &RunContext,
        facts: &Self::Facts,
        ended: StepsEnd,
    ) -> Result<OperationReport, OperationStop> {
        let node = facts.node_name();
        let done = match self.goal {
            RemoveGoal::Drain if ended.is_done() => {
                report_drained(cx, cx.kube().await?, node).await
            }
            RemoveGoal::Drain => OperationReport::done(format!("{node} is drained")),
            RemoveGoal::Remove => {
                OperationReport::done(format!("{node} is removed from the cluster"))
                    .hint(format!("remove {node} from the inventory"))
                    .hint("wipe its disk: data of the cluster may still be on it")
            }
        };
        Ok(ended.into_report(cx, done, &format!("{node} stays in the cluster")))
    }
}

/// Builds the report of a finished drain. Reads the node again, because somebody may have
/// uncordoned it since the drain began.
async fn report_drained(cx: &RunContext, kube: &KubeClient, node: &str) -> OperationReport {
    let uncordon =
        suggest_command("to put it back into service", "kopsrun node uncordon").value(&node);
    match maintenance_cordon::keep_cordon(kube, node, &cx.run).await {
        Ok(true) => OperationReport::done(format!("{node} is drained and cordoned")).hint(uncordon),
        Ok(false) => OperationReport::failed(OperationError::new(format!(
            "{node} was drained, but is no longer cordoned, so it gets new pods"
        )))
        .hint("find who has uncordoned it, then run this command again"),
        Err(why) => {
            cx.warn(None, format!("its cordon can't be checked: {why}"));
            OperationReport::done(format!("{node} is drained")).hint(uncordon)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::operation::draw_operation;
    use kopsrun_step_engine::test_cluster::{TestCluster, assert_plan};
    use kopsrun_steps::remove::RemoveFacts;

    fn draw_removal(facts: RemoveFacts, goal: RemoveGoal) -> String {
        let cluster = TestCluster::new();
        let options = RemoveOptions {
            goal,
            ..RemoveOptions::default()
        };
        draw_operation(
            &cluster,
            &options,
            &RemoveFindings::for_test(&cluster, facts, options.clone()),
        )
    }

    #[test]
    fn drain_is_the_beginning_of_a_removal() {
        let worker = RemoveFacts::for_test("node4");
        assert_plan("drain", &draw_removal(worker.clone(), RemoveGoal::Drain));
        assert_plan("remove-worker", &draw_removal(worker, RemoveGoal::Remove));
    }

    #[test]
    fn clients_leave_first_and_keepalived_learns_it_last() {
        let facts = RemoveFacts {
            is_control_plane: true,
            member: true,
            membership: Some(Vec::new()),
            ..RemoveFacts::for_test("node3")
        };
        assert_plan(
            "remove-control-plane",
            &draw_removal(facts, RemoveGoal::Remove),
        );
    }
}
