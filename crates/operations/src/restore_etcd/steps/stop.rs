//! The step that stops etcd and the control plane, so that no process of the old cluster runs.

use crate::restore_etcd::restore_context::{PAUSE, RestoreContext};
use futures::future::try_join_all;
use kopsrun_cluster::RemoteHost;
use kopsrun_cluster::machine::{ComponentKind, ProcessSignal};
use kopsrun_facts::etcd::etcd_service::read_instances;
use kopsrun_facts::etcd::inspect_member_machine::DataDirState;
use kopsrun_facts::etcd::member_host::RestoreHost;
use kopsrun_facts::machine::read_machine;
use kopsrun_step_engine::step::StepDefinition;
use kopsrun_step_engine::{OperationError, StepCheck, pause};
use kopsrun_steps::supervise;
use std::time::Duration;

/// The time limit for processes to exit after their services and static pods are disabled.
const STOP_LIMIT: Duration = Duration::from_secs(180);

pub(super) fn step() -> StepDefinition<RestoreContext> {
    let sentence = "stop and disable the API server, controller manager, scheduler and etcd (static pods or services), \
         then check that no process runs and no port answers";
    StepDefinition::new("stop", check, run)
        .title("Stop etcd and the control plane on all hosts")
        .sentence(sentence)
        .undo(undo)
}

/// Reports the step as needed if anything still runs, unless all hosts have the restored data.
async fn check(restore: &RestoreContext) -> Result<StepCheck, OperationError> {
    if restore.unrestored_hosts().await?.is_empty() {
        return Ok(StepCheck::Done(
            "all hosts already have the restored data".to_owned(),
        ));
    }
    Ok(match restore.still_running().await? {
        Some(_) => StepCheck::Needed,
        None => StepCheck::Done("no process runs, no port answers".to_owned()),
    })
}

async fn run(restore: &RestoreContext) -> Result<(), OperationError> {
    let remotes = restore.connect_all().await?;
    if restore.is_rollback {
        try_join_all(remotes.iter().map(kill_api_server)).await?;
    }
    let members = &remotes[..restore.hosts.len()];
    let stop = async {
        restore.run_part_everywhere("stop").await?;
        wait_until_stopped(restore, &remotes).await
    };
    // A failure to kill only costs time.
    let hurry = async {
        if restore.is_rollback && members.len() > 1 {
            kill_last_member(members).await.ok();
        }
        std::future::pending().await
    };
    tokio::select! {
        stopped = stop => stopped,
        never = hurry => never,
    }
}

/// Kills the member that is left when all others have exited. That is the leader, which would wait
/// for up to 15 s to hand over to a follower. Without a quorum it has nothing more to write.
async fn kill_last_member(members: &[RemoteHost]) -> Result<(), OperationError> {
    loop {
        pause("the followers to stop", PAUSE / 3).await;
        let found = try_join_all(members.iter().map(|remote| read_instances(remote))).await?;
        let mut running = members.iter().zip(found).filter(|(_, one)| one.may_run());
        match (running.next(), running.next()) {
            (Some(_), Some(_)) => {}
            (None, _) => return Ok(()),
            (Some((remote, instances)), None) => {
                if let Some(process) = instances.member.and_then(|member| member.state.process) {
                    remote
                        .signal_process(process.pid, ProcessSignal::Kill)
                        .await?;
                }
                return Ok(());
            }
        }
    }
}

async fn wait_until_stopped(
    restore: &RestoreContext,
    remotes: &[RemoteHost],
) -> Result<(), OperationError> {
    let probe = async || {
        try_join_all(remotes.iter().map(|remote| async move {
            supervise::stop_disabled_pods(remote, &read_machine(remote).await?).await
        }))
        .await?;
        Ok(restore.still_running().await?.map_or(Ok(()), Err))
    };
    let on_timeout = |who| {
        OperationError::new(format!(
            "{who} {} s after it was stopped",
            STOP_LIMIT.as_secs()
        ))
        .hint("stop it manually: two clusters at the same address destroy each other's data")
        .hint(restore.advice())
    };
    restore
        .cx
        .wait()
        .until(
            "etcd and the control plane to stop",
            PAUSE / 3,
            STOP_LIMIT,
            probe,
            on_timeout,
        )
        .await
}

/// Ends the API server without its shutdown, in which it would remove itself from the Service
/// `kubernetes`. kube-proxy would then empty that nftables chain, and a restarted kube-proxy 1.34
/// doesn't fill a chain that exists, so no pod would reach the API after the restore.
///
/// The supervisor starts a new process, which is stopped before it serves.
async fn kill_api_server(remote: &RemoteHost) -> Result<(), OperationError> {
    let machine = read_machine(remote).await?;
    let api_server = machine.component(ComponentKind::ApiServer);
    if let Some(process) = api_server.and_then(|state| state.process.as_ref()) {
        remote
            .signal_process(process.pid, ProcessSignal::Kill)
            .await?;
    }
    Ok(())
}

/// Starts etcd again on the hosts that have their old data in place, then the control plane.
async fn undo(restore: &RestoreContext) -> Result<String, OperationError> {
    let data = restore.read_data().await?;
    let old: Vec<&RestoreHost> = restore
        .hosts
        .iter()
        .zip(data)
        .filter(|(host, data)| {
            matches!(data, DataDirState::Of(_))
                && !restore
                    .intent
                    .is_restored_member(host.future_member(), *data)
        })
        .map(|(host, _)| host)
        .collect();
    let names: Vec<&str> = old.iter().map(|h| h.name.as_str()).collect();
    let warning = format!("etcd started again on: {}", names.join(", "));
    restore.parts_on(old, "start").await?;
    restore.run_part_everywhere("control-plane").await?;
    Ok(warning)
}
