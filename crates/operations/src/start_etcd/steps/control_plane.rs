//! The step that starts the control-plane components that stopped while etcd was down.

use crate::start_etcd::StartEtcdContext;
use kopsrun_facts::etcd::member_host;
use kopsrun_facts::etcd::separate_control_planes;
use kopsrun_step_engine::step::StepDefinition;
use kopsrun_step_engine::{OperationError, StepCheck};
use kopsrun_steps::supervise;

pub(super) fn step() -> StepDefinition<StartEtcdContext> {
    StepDefinition::new("control-plane", check, run)
        .title("Start the control plane")
        .sentence("start stopped control-plane components and wait until every API server is ready")
}

async fn check(startup: &StartEtcdContext) -> Result<StepCheck, OperationError> {
    member_host::check_control_plane(&startup.cx.site, &startup.all_hosts()).await
}

async fn run(startup: &StartEtcdContext) -> Result<(), OperationError> {
    startup.parts("control-plane").await?;
    separate_control_planes::run_part(
        startup.step_file(),
        &startup.control_plane_hosts,
        "control-plane",
    )
    .await?;
    let cx = &startup.cx;
    supervise::start_control_planes(&cx.site, &startup.all_hosts(), cx.wait()).await
}
