//! The step that waits until Kubernetes marks the old node as unreachable, which takes about 40 s.
//!
//! It is in the plan only if another machine has the node's address, but the old kubelet reported a
//! moment ago. The rest of the plan assumes that the old machine is dead, so this step is the first.
//! The driver runs it before it saves any intent, and reports its failure as a refusal.

use kopsrun_cluster::kube::is_unreachable;
use kopsrun_facts::connections::RunConnections;
use kopsrun_step_engine::shown_plan::WAIT_FOR_KUBELET;
use kopsrun_step_engine::step::StepDefinition;
use kopsrun_step_engine::{OperationError, PlanEffects, PlanPart, RunContext, StepCheck};
use std::sync::Arc;
use std::time::Duration;

/// The time limit for Kubernetes to notice that a kubelet is gone.
const NOT_READY_LIMIT: Duration = Duration::from_secs(120);
const PAUSE: Duration = Duration::from_millis(500);

struct AwaitedNode {
    cx: RunContext,
    name: String,
}

pub(super) fn plan_part(cx: &RunContext, node: &str) -> PlanPart {
    let awaited = AwaitedNode {
        cx: cx.clone(),
        name: node.to_owned(),
    };
    let step = StepDefinition::new(WAIT_FOR_KUBELET, check, run)
        .title(format!("Wait until {node} is marked unreachable"))
        .sentence(format!(
            "the old kubelet of {node} reported recently; if it keeps reporting, stop before any change"
        ))
        .bind_context(&Arc::new(awaited));

    PlanPart::from_first_wait(step).with_effects(PlanEffects {
        dead_nodes: vec![node.to_owned()],
        ..PlanEffects::default()
    })
}

impl AwaitedNode {
    async fn is_unreachable(&self) -> Result<bool, OperationError> {
        let node = self.cx.kube().await?.node(&self.name).await?;
        Ok(node.as_ref().is_none_or(is_unreachable))
    }
}

async fn check(node: &AwaitedNode) -> Result<StepCheck, OperationError> {
    let is_done = node.is_unreachable().await?;
    Ok(StepCheck::done_if(
        is_done,
        "the old kubelet no longer reports",
    ))
}

async fn run(node: &AwaitedNode) -> Result<(), OperationError> {
    let probe = async || {
        Ok(if node.is_unreachable().await? {
            Ok(())
        } else {
            Err(format!(
                "the kubelet of {} still reports to the cluster, but not from the machine at its address",
                node.name
            ))
        })
    };
    let on_timeout = |why| {
        OperationError::new(why)
            .hint("the old machine is running at another address: power it off first")
    };

    let what = "the old node to become unreachable";
    let wait = node.cx.wait();
    wait.until(what, PAUSE, NOT_READY_LIMIT, probe, on_timeout)
        .await
}
