//! The step that starts the restored cluster. Writes by clients after this can't be undone.

use crate::restore_etcd::restore_context::{PAUSE, RestoreContext};
use futures::future::try_join_all;
use kopsrun_cluster::time_for_database;
use kopsrun_step_engine::step::StepDefinition;
use kopsrun_step_engine::wording::count_of;
use kopsrun_step_engine::{OperationError, StepCheck, pause};
use std::time::Duration;

/// The time limit for the members to form a cluster, before time for the database is added.
const QUORUM_LIMIT: Duration = Duration::from_secs(300);
/// The time that a member gets to open its ports, before the next one is started.
const PORT_LIMIT: Duration = Duration::from_secs(10);
/// The time from then until a member answers its peers. Each GiB of data adds a second.
const CHECK_TIME: Duration = Duration::from_millis(300);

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

/// Starts all members, each a moment after the one before. None is ready before there is a quorum.
///
/// A member opens its ports, then asks its peers for their hashes, and only then answers them. So two
/// that start at once wait for each other, with kubespray's settings for 15 s.
async fn start_members(restore: &RestoreContext, size: u64) -> Result<(), OperationError> {
    let members = restore.members();
    let mut result = Ok(());
    for (index, host) in members.iter().enumerate() {
        let started = restore.parts_on(vec![host], "start").await;
        if started.is_ok() && index + 1 < members.len() {
            let probe = async || {
                let open = host.open_ports(&restore.cx.site).await?;
                Ok(open.into_iter().next().ok_or_else(String::new))
            };
            let what = format!("etcd on {}", host.name);
            let wait = restore.cx.wait().uninterruptible();
            // A member that is late only costs time.
            let opened = wait.until(&what, PAUSE / 10, PORT_LIMIT, probe, OperationError::new);
            opened.await.ok();
            pause(&what, CHECK_TIME + Duration::from_secs(size >> 30)).await;
        }
        result = result.and(started);
    }
    result
}

async fn run(restore: &RestoreContext) -> Result<(), OperationError> {
    let snapshot = restore.set.manifest.snapshot.as_ref();
    let size = snapshot.map_or(0, |snapshot| snapshot.size);
    start_members(restore, size).await?;

    let probe = async || {
        let Err(why) = restore.view_if_formed().await else {
            return Ok(Ok(()));
        };
        Ok(Err(why))
    };
    let limit = QUORUM_LIMIT + time_for_database(size);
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
        .until(
            "etcd to form a cluster",
            PAUSE / 3,
            limit,
            probe,
            on_timeout,
        )
        .await
}
