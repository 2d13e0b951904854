//! Stops Kubernetes on a machine, to remove a node or to undo a join.

use futures::future::try_join_all;
use kopsrun_cluster::RemoteHost;
use kopsrun_cluster::machine::{ComponentKind, ProcessSelector, ProcessSignal};
use kopsrun_facts::machine::read_machine;
use kopsrun_step_engine::tagged_playbook::vars;
use kopsrun_step_engine::{OperationError, RunContext};
use serde_json::json;
use std::time::{Duration, Instant};

pub const STEP_FILE: &str = "remove-node.yml";
/// Kubernetes' default `terminationGracePeriodSeconds`.
const DEFAULT_GRACE_PERIOD: Duration = Duration::from_secs(30);
const PAUSE: Duration = Duration::from_millis(300);
/// The time limit for processes to exit.
const EXIT_LIMIT: Duration = Duration::from_secs(60);

/// Stops the static pods `pods`, and then the systemd units `services`. A kubelet that is stopped
/// too early would leave its pods running.
pub(crate) async fn stop_components(
    cx: &RunContext,
    remote: &RemoteHost,
    pods: &[&str],
    services: &[&str],
) -> Result<(), OperationError> {
    let file = cx.step_file(STEP_FILE);
    let vars = vars([
        ("node_leaves", json!(services)),
        ("node_leaves_pods", json!(pods)),
    ]);

    if !pods.is_empty() {
        file.run(&remote.name, "stop-pods", vars.clone()).await?;
        wait_for_exit(cx, remote, || list_static_pods(remote, pods)).await?;
    }
    file.run(&remote.name, "stop", vars).await
}

/// Returns the process ids of the static pods `pods`, whose manifests have been removed. Returns an
/// empty list if the kubelet isn't running, because nothing would stop these processes then.
async fn list_static_pods(remote: &RemoteHost, pods: &[&str]) -> Result<Vec<u32>, OperationError> {
    let machine = read_machine(remote).await?;
    let kinds = ComponentKind::ALL.into_iter();
    let kinds = kinds.filter(|kind| machine.is_kubelet_running() && pods.contains(&kind.program()));
    let processes = kinds.flat_map(|kind| machine.system_pod_processes(kind));
    Ok(processes
        .filter(|process| machine.unsupervised.contains(process))
        .map(|process| process.pid)
        .collect())
}

/// Terminates the processes of all pods, because a stopped kubelet leaves their containers running.
pub(crate) async fn end_pods(cx: &RunContext, remote: &RemoteHost) -> Result<(), OperationError> {
    let select = |signal| {
        remote.select_processes(ProcessSelector::ControlGroup("kubepods".to_owned()), signal)
    };
    select(Some(ProcessSignal::Term)).await?;
    let list = || async {
        Ok(select(None)
            .await?
            .iter()
            .map(|process| process.pid)
            .collect())
    };
    wait_for_exit(cx, remote, list).await
}

/// Waits until `list` returns no process ids, and kills the processes after the grace period. A
/// kubelet that has not reached an API server since its start doesn't stop pods itself (see the
/// role `etcd_service`).
async fn wait_for_exit<F: Future<Output = Result<Vec<u32>, OperationError>>>(
    cx: &RunContext,
    remote: &RemoteHost,
    list: impl Fn() -> F,
) -> Result<(), OperationError> {
    let began = Instant::now();
    let have_ended = || async {
        let is_late = began.elapsed() > DEFAULT_GRACE_PERIOD;
        let pids = list().await?;
        if is_late {
            try_join_all(
                pids.iter()
                    .map(|pid| remote.signal_process(*pid, ProcessSignal::Kill)),
            )
            .await?;
        }
        Ok(pids
            .first()
            .map_or(Ok(()), |pid| Err(format!("process {pid}"))))
    };
    let on_timeout = |process| {
        OperationError::new(format!("{}: {process} of a pod is still running after SIGKILL", remote.name))
            .hint("it may wait for a disk or a network mount: reboot the machine, then run this command again")
    };

    // This is also how a join is undone, so Ctrl-C doesn't end the wait.
    cx.wait()
        .uninterruptible()
        .until("the pods to end", PAUSE, EXIT_LIMIT, have_ended, on_timeout)
        .await
}
