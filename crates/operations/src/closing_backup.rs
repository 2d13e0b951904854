//! The last step of an operation after which the older backup sets can't rebuild the control plane
//! for the nodes as they are now.

use kopsrun_step_engine::step::StepDefinition;
use kopsrun_step_engine::{OperationError, RunContext, SharedStep, groups};
use kopsrun_tools::backup::drill::DrillPrograms;
use kopsrun_tools::backup::safety_set;
use std::sync::Arc;

pub(crate) fn step(cx: &RunContext) -> SharedStep {
    StepDefinition::once("closing-backup", run)
        .title("Take a new backup and verify it")
        .sentence("older sets would bring back a control plane that doesn't fit the nodes")
        .bind_context(&Arc::new(cx.clone()))
}

async fn run(cx: &RunContext) -> Result<String, OperationError> {
    let mut hosts = groups::control_planes_and_workers(&cx.site);
    hosts.extend(groups::servers(&cx.site));
    let hosts = hosts.into_iter().collect();
    safety_set::take_closing_set(cx, hosts, &DrillPrograms::default()).await
}
