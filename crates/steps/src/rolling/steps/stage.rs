//! The step that stages a change on all machines before the first node goes out of service.

use crate::rolling::RollingContext;
use kopsrun_step_engine::step::StepDefinition;
use kopsrun_step_engine::{OperationError, SharedStep};
use std::sync::Arc;

pub fn step(rollout: &Arc<RollingContext>, what: &str) -> SharedStep {
    StepDefinition::once(&format!("stage{}", rollout.step_suffix), run)
        .title(format!("Stage {what} on all machines"))
        .sentence(format!(
            "put {what} on all selected machines; nothing is installed yet"
        ))
        .bind_context(rollout)
}

async fn run(rollout: &RollingContext) -> Result<String, OperationError> {
    rollout.wait_for_package_managers(|_host| true).await?;
    rollout.change.stage(rollout).await?;
    Ok("staged and checked".to_owned())
}
