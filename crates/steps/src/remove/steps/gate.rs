//! The step that checks the copies of the applications' data and the Prometheus gate once more,
//! because the plan may have waited long for its confirmation.

use crate::data_gate::{self, AwaitedData};
use crate::remove::RemoveContext;
use crate::remove::losses::advise_abandoning;
use kopsrun_facts::connections::RunConnections;
use kopsrun_step_engine::OperationError;
use kopsrun_step_engine::step::StepDefinition;

pub fn step(node: &str) -> StepDefinition<RemoveContext> {
    StepDefinition::once("gate", run)
        .title(format!("Check that {node} may go"))
        .sentence("check the copies of the data and the Prometheus gate again")
}

async fn run(removal: &RemoveContext) -> Result<String, OperationError> {
    let cx = &removal.cx;
    let kube = cx.kube().await?;
    let name = removal.node.as_str();

    let gated = data_gate::list_gated(cx, &[name]).await?;
    let is_in_service = !gated.is_empty();
    if is_in_service {
        data_gate::wait_for_copies(cx, kube, AwaitedData::OnNodes(&gated)).await?;
        data_gate::wait_for_prometheus(removal.drain.gate.as_ref(), cx.wait()).await?;
    }
    // A copy may have failed during the wait for Prometheus.
    if removal.drain.gate.is_some() {
        data_gate::wait_for_copies(cx, kube, AwaitedData::StillOnNodes(&gated)).await?;
    }

    if removal.keeps_last_copies {
        let checked = data_gate::check_last_copies(&cx.site, kube, name).await;
        checked.map_err(|why| why.hint(advise_abandoning()))?;
    }
    if is_in_service {
        return Ok("checks passed".to_owned());
    }
    Ok(format!("no wait, because {name} is out of service already"))
}
