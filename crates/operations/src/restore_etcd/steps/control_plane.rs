//! The step that starts the control-plane components that were stopped together with etcd.

use super::node_marks;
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
    restore.pods.read_hosts_early(&restore.cx).await;
    restore.run_part_everywhere("control-plane").await?;
    let cx = &restore.cx;
    let hosts = restore.all_hosts();
    let start = supervise::start_control_planes(&cx.site, &hosts, cx.wait());

    // The next step repeats this work, so it may be dropped at any point.
    let set_marks = async {
        Box::pin(node_marks::set_early(restore)).await;
        std::future::pending::<Result<(), OperationError>>().await
    };
    tokio::select! {
        result = start => result,
        result = set_marks => result,
    }
}
