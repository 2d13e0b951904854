//! The step that starts the control-plane components that were stopped together with etcd.

use super::{node_marks, reinstall};
use crate::restore_etcd::lost_nodes::INSTALL_MARK;
use crate::restore_etcd::restore_context::RestoreContext;
use kopsrun_facts::etcd::member_host;
use kopsrun_step_engine::step::StepDefinition;
use kopsrun_step_engine::{OperationError, StepCheck};
use kopsrun_steps::supervise;
use kopsrun_steps::update_apiservers::redirect_stopped_server;

pub(super) fn step() -> StepDefinition<RestoreContext> {
    let sentence =
        "put the manifests back, start the services, and wait until the API servers are ready";
    StepDefinition::new("control-plane", check, run)
        .title("Start the control plane")
        .sentence(sentence)
}

async fn check(restore: &RestoreContext) -> Result<StepCheck, OperationError> {
    for host in &restore.marked_hosts {
        let remote = restore.cx.site.host(host).await?;
        if remote.stat(INSTALL_MARK).await?.is_some() {
            return Ok(StepCheck::Needed);
        }
    }
    member_host::check_control_plane(&restore.cx.site, &restore.all_hosts()).await
}

/// Gives the API servers the restored members, if none of them is at an address of the set. They
/// would never become ready otherwise.
async fn redirect_api_servers(restore: &RestoreContext) -> Result<(), OperationError> {
    let Some(moved) = restore.find_move() else {
        return Ok(());
    };
    for remote in restore.connect_all().await? {
        redirect_stopped_server(&restore.cx, &remote, &moved.former, &moved.urls).await?;
    }
    Ok(())
}

async fn run(restore: &RestoreContext) -> Result<(), OperationError> {
    Box::pin(redirect_api_servers(restore)).await?;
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
    let started = tokio::select! {
        result = start => result,
        result = set_marks => result,
    };
    started?;
    reinstall::remove_marks(cx, &restore.marked_hosts).await
}
