//! `kopsrun remove-node` and `kopsrun node drain`.

use crate::engine::report::{OperationReport, OperationStop};
use crate::engine::{Operation, OperationPlan, PlanPart, RunContext, StepsEnd};
use crate::facts::node;
use crate::steps::lock_cluster;
use crate::steps::maintenance_cordon;
use crate::steps::remove::RemoveGoal;
use crate::steps::remove::{DRAIN, REMOVE, RemoveOptions, build_steps};
use kopsrun_cluster::kube::KubeClient;
use kopsrun_journal::EventSink;

pub(crate) struct RemoveFindings {
    kube: KubeClient,
    /// Its name in Kubernetes.
    node: String,
    part: PlanPart,
}

impl Operation for RemoveOptions {
    type Facts = RemoveFindings;

    fn command(&self) -> &'static str {
        match self.goal {
            RemoveGoal::Drain => DRAIN,
            RemoveGoal::Remove => REMOVE,
        }
    }

    async fn observe(&self, cx: &RunContext) -> Result<Self::Facts, OperationStop> {
        let kube = node::open(&cx.site).await?;
        lock_cluster(cx).await?;
        if self.goal == RemoveGoal::Remove {
            cx.supersede_intents(&self.node).await;
        }
        let (part, node) = build_steps(cx, self, &kube).await?;
        Ok(RemoveFindings { kube, node, part })
    }

    fn plan(&self, facts: &Self::Facts) -> Result<OperationPlan, OperationStop> {
        let title = match self.goal {
            RemoveGoal::Drain => format!("Drain {}", facts.node),
            RemoveGoal::Remove => format!("Remove the node {}", facts.node),
        };
        Ok(OperationPlan::new(title, facts.part.clone()))
    }

    async fn report(
        &self,
        cx: &RunContext,
        facts: &Self::Facts,
        ended: StepsEnd,
    ) -> Result<OperationReport, OperationStop> {
        let node = &facts.node;
        if self.goal == RemoveGoal::Drain
            && ended.is_done()
            && let Err(why) = maintenance_cordon::keep_cordon(&facts.kube, node, &cx.run).await
        {
            cx.warn(
                None,
                format!("the node's annotation can't be updated with who drained it: {why}"),
            );
        }
        let done = match self.goal {
            RemoveGoal::Drain => OperationReport::done(format!("{node} is drained and cordoned"))
                .hint(format!(
                    "to put it back into service: kopsrun node uncordon {node}"
                )),
            RemoveGoal::Remove => {
                OperationReport::done(format!("{node} is removed from the cluster"))
                    .hint(format!("remove {node} from the inventory"))
            }
        };
        Ok(ended.into_report(cx, done, &format!("{node} stays in the cluster")))
    }
}
