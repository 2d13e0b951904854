//! The step that starts the control-plane components that were stopped together with etcd.

use crate::restore_etcd::restore_context::RestoreContext;
use kopsrun_facts::etcd::member_host;
use kopsrun_step_engine::step::StepDefinition;
use kopsrun_step_engine::{OperationError, StepCheck};
use kopsrun_steps::supervise;

pub(super) fn step() -> StepDefinition<RestoreContext> {
    let sentence =
        "put the manifests back, start the services, and wait until the API servers are ready";
    StepDefinition::new("control-plane", check, run)
        .title("Start the control plane")
        .sentence(sentence)
}

async fn check(restore: &RestoreContext) -> Result<StepCheck, OperationError> {
    member_host::check_control_plane(&restore.cx.site, &restore.all_hosts()).await
}

async fn run(restore: &RestoreContext) -> Result<(), OperationError> {
    restore.run_part_everywhere("control-plane").await?;
    let cx = &restore.cx;
    supervise::start_control_planes(&cx.site, &restore.all_hosts(), cx.wait()).await
}
