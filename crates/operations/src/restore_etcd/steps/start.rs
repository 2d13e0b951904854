//! The step that starts the restored cluster. Writes by clients after this can't be undone.

use crate::restore_etcd::restore_context::{PAUSE, RestoreContext};
use futures::future::try_join_all;
use kopsrun_cluster::time_for_database;
use kopsrun_step_engine::step::StepDefinition;
use kopsrun_step_engine::wording::count_of;
use kopsrun_step_engine::{OperationError, StepCheck};
use std::time::Duration;

/// The time limit for the members to form a cluster, before time for the database is added.
const QUORUM_LIMIT: Duration = Duration::from_secs(300);

pub(super) fn step() -> StepDefinition<RestoreContext> {
    let sentence =
        "start all members and wait until each answers a linearizable read with its new id";
    StepDefinition::new("start", check, run)
        .tolerate_lost_answer()
        .title("Start all etcd members together")
        .sentence(sentence)
        .point_of_no_return()
}

async fn check(restore: &RestoreContext) -> Result<StepCheck, OperationError> {
    let members = restore.members();
    let running = members
        .iter()
        .map(|host| host.may_run_etcd(&restore.cx.site));
    let running = try_join_all(running).await?;
    if running.contains(&false) {
        return Ok(StepCheck::Needed);
    }
    let healthy = format!("{} healthy", count_of(members.len(), "member"));
    Ok(StepCheck::done_if(
        restore.view_if_formed().await.is_ok(),
        healthy,
    ))
}

async fn run(restore: &RestoreContext) -> Result<(), OperationError> {
    // Start all members at once: none of them becomes ready before there is a quorum.
    restore.parts_on(restore.members(), "start").await?;

    let probe = async || {
        let Err(why) = restore.view_if_formed().await else {
            return Ok(Ok(()));
        };
        Ok(Err(why))
    };
    let snapshot = restore.set.manifest.snapshot.as_ref();
    let limit = QUORUM_LIMIT + time_for_database(snapshot.map_or(0, |snapshot| snapshot.size));
    let on_timeout = |why| {
        OperationError::new(format!(
            "the etcd cluster didn't form within {} s: {why}",
            limit.as_secs()
        ))
        .hint(restore.advice())
    };
    restore
        .cx
        .wait()
        .until("etcd to form a cluster", PAUSE, limit, probe, on_timeout)
        .await
}
