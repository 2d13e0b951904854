//! The step that taints fenced nodes again. A rollback also reverts the out-of-service taints,
//! although the machines stay powered off.

use kopsrun_facts::fence::is_out_of_service;
use kopsrun_facts::node;
use kopsrun_state::{ClusterState, PlanOutcome, PlanResult};
use kopsrun_step_engine::step::StepDefinition;
use kopsrun_step_engine::wording::list_some;
use kopsrun_step_engine::{OperationError, RunContext, SharedStep};
use kopsrun_steps::fence::release_pods::set_out_of_service;
use std::sync::Arc;

struct TaintContext {
    cx: RunContext,
    /// The names of the nodes that had the out-of-service taint when the plan was made.
    names: Vec<String>,
}

/// Returns `None` if no node has the taint now, or if Kubernetes is down, which may be the reason
/// for the rollback.
pub(crate) fn plan_step(cx: &RunContext, state: &ClusterState) -> PlanResult<Option<SharedStep>> {
    if state.has_kubernetes().attempt()? != Ok(true) {
        return Ok(None);
    }
    let Ok(nodes) = state.nodes().attempt()? else {
        return Ok(None);
    };

    let names: Vec<_> = nodes
        .iter()
        .filter(|object| is_out_of_service(object))
        .map(|object| node::name(object).to_owned())
        .collect();
    if names.is_empty() {
        return Ok(None);
    }

    let step = StepDefinition::once("out-of-service", run)
        .title("Taint the fenced nodes again")
        .sentence(format!(
            "set the out-of-service taint on {}",
            list_some(&names)
        ));
    let cx = cx.clone();
    Ok(Some(
        step.bind_context(&Arc::new(TaintContext { cx, names })),
    ))
}

async fn run(TaintContext { cx, names }: &TaintContext) -> Result<String, OperationError> {
    let kube = node::open(&cx.site).await?;
    for name in names {
        if kube.node(name).await?.is_some() {
            set_out_of_service(&kube, name).await?;
        }
    }
    Ok(list_some(names))
}
