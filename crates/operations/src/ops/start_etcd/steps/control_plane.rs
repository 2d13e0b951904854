//! The step that starts the control-plane components that stopped while etcd was down.

use crate::engine::step::StepDefinition;
use crate::engine::{StepCheck, StepFailure};
use crate::facts::etcd::member_host;
use crate::facts::etcd::separate_control_planes;
use crate::ops::start_etcd::StartEtcdContext;
use crate::steps::supervise;
use futures::future::try_join_all;
use std::time::Duration;

/// The time that components which have served may take to stay up.
const STABLE_LIMIT: Duration = Duration::from_secs(60);

pub(super) fn step() -> StepDefinition<StartEtcdContext> {
    StepDefinition::new("control-plane", check, run)
        .title("Start the control plane")
        .sentence("start stopped control-plane components and wait until every API server is ready")
}

async fn check(startup: &StartEtcdContext) -> Result<StepCheck, StepFailure> {
    member_host::check_control_plane(&member_host::all_remotes(
        &startup.hosts,
        &startup.control_plane_hosts,
    ))
    .await
}

async fn run(startup: &StartEtcdContext) -> Result<(), StepFailure> {
    startup.parts("control-plane").await?;
    separate_control_planes::run_part(
        startup.step_file(),
        &startup.control_plane_hosts,
        "control-plane",
    )
    .await?;
    let remotes = member_host::all_remotes(&startup.hosts, &startup.control_plane_hosts);
    let cx = &startup.cx;
    supervise::start_control_planes(&remotes, cx.wait()).await?;

    // A component that crashes at each start may have been seen running between two crashes.
    let waits = remotes.iter().map(|remote| {
        supervise::wait_until_stable(&cx.site, &remote.name, STABLE_LIMIT, cx.wait())
    });
    try_join_all(waits).await.map(drop)
}
