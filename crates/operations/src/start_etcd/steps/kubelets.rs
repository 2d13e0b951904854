//! The step that starts kubelets that are enabled but not running.

use crate::start_etcd::StartEtcdContext;
use futures::future::try_join_all;
use kopsrun_facts::kubelet;
use kopsrun_step_engine::step::StepDefinition;
use kopsrun_step_engine::{OperationError, StepCheck};

pub(super) fn step() -> StepDefinition<StartEtcdContext> {
    StepDefinition::new("kubelets", check, run)
        .title("Start stopped kubelets")
        .sentence("start the kubelet on every reachable node where it is enabled but not running")
}

async fn check(startup: &StartEtcdContext) -> Result<StepCheck, OperationError> {
    let stopped = kubelet::find_stopped(&startup.cx.site).await;
    Ok(StepCheck::done_if(
        stopped.is_empty(),
        "no enabled kubelet is stopped",
    ))
}

async fn run(startup: &StartEtcdContext) -> Result<(), OperationError> {
    let stopped = kubelet::find_stopped(&startup.cx.site).await;
    try_join_all(
        stopped
            .iter()
            .map(|(remote, unit)| remote.control_unit("start", unit)),
    )
    .await?;
    Ok(())
}
