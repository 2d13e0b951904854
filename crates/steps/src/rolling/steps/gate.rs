//! The step that checks the maintenance window, the Prometheus gate and kured's lock. It comes
//! before disruptive steps that are not a wave of nodes.

use crate::rolling::RollingContext;
use kopsrun_step_engine::step::StepDefinition;
use kopsrun_step_engine::{OperationError, SharedStep};
use std::sync::Arc;

pub fn step(rollout: &Arc<RollingContext>) -> SharedStep {
    StepDefinition::once("gate", run)
        .title("Check that maintenance may start")
        .sentence("check the maintenance window, the Prometheus gate and kured's lock")
        .bind_context(rollout)
}

async fn run(rollout: &RollingContext) -> Result<String, OperationError> {
    rollout.can_go_on(&[], &[], false).await?;
    Ok("checks passed".to_owned())
}
