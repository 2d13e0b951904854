//! Everything is on all machines before the first node goes out of service.

use crate::engine::step::StepDefinition;
use crate::engine::{SharedStep, StepFailure};
use crate::steps::rolling::RollingContext;
use std::sync::Arc;

pub(crate) fn step(work: &Arc<RollingContext>, what: &str) -> SharedStep {
    StepDefinition::once(&format!("stage{}", work.step_suffix), run)
        .title(format!("Stage {what} on all machines"))
        .sentence(format!(
            "put {what} on all selected machines; nothing is installed yet"
        ))
        .bind_context(work)
}

async fn run(work: &RollingContext) -> Result<String, StepFailure> {
    work.change.stage(work).await?;
    Ok("staged and checked".to_owned())
}
