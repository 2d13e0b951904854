//! A rollback takes back the out-of-service taints too, but the machines stay off.

use crate::engine::step::StepDefinition;
use crate::engine::{RunContext, SharedStep, StepFailure};
use crate::facts::fence::is_out_of_service;
use crate::facts::node;
use crate::steps::fence::release_pods::set_out_of_service;
use crate::wording::list_some;
use std::sync::Arc;

/// None: no node has the taint now. Or Kubernetes is down, which may be the reason for the rollback.
pub(crate) async fn plan_step(cx: &RunContext) -> Option<SharedStep> {
    let nodes = node::open_if_there(&cx.site)
        .await
        .ok()??
        .nodes()
        .await
        .ok()?;
    let names = Vec::from_iter(
        nodes
            .iter()
            .filter(|one| is_out_of_service(one))
            .map(|one| node::name(one).to_owned()),
    );
    let step = StepDefinition::once("out-of-service", run)
        .title("Taint the fenced nodes again")
        .sentence(format!(
            "set the out-of-service taint on {}",
            list_some(&names)
        ));
    (!names.is_empty()).then(|| step.bind_context(&Arc::new((cx.clone(), names))))
}

async fn run((cx, names): &(RunContext, Vec<String>)) -> Result<String, StepFailure> {
    let kube = node::open(&cx.site).await?;
    for name in names {
        if kube.node(name).await?.is_some() {
            set_out_of_service(&kube, name, true).await?;
        }
    }
    Ok(list_some(names))
}
