//! Starts and stops a host's control-plane components, whether systemd or the kubelet runs them.

use crate::engine::cluster_site::ClusterSite;
use crate::engine::tagged_playbook::vars;
use crate::engine::{RunContext, StepFailure, WaitControl};
use crate::facts::control_plane::{find_stopped, list_stopped, why_not_serving};
use crate::facts::machine::read_machine;
use futures::future::join_all;
use kopsrun_cluster::RemoteHost;
use kopsrun_cluster::machine::{ComponentKind, ComponentState, MachineModel, ProcessSignal};
use serde_json::json;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// The maximum time that a component may take to start. A kubelet backs off for up to five minutes
/// before it restarts a pod.
pub(crate) const START_LIMIT: Duration = Duration::from_secs(360);

const PAUSE: Duration = Duration::from_secs(1);
/// The time after which a process is assumed to have read its flags and files.
const MIN_UPTIME: Duration = Duration::from_secs(3);
pub(crate) const LOG_HINT: &str = "check the log of the component's systemd unit on the node, or for a static pod: journalctl -u kubelet";

/// Starts the stopped components that systemd runs. Static pods are left to the kubelet.
pub(crate) async fn start_units(remote: &RemoteHost) -> Result<(), StepFailure> {
    for component in list_stopped(&read_machine(remote).await?) {
        if let Some(unit) = component.supervisor.unit() {
            remote.control_unit("start", unit).await?;
        }
    }
    Ok(())
}

/// Restarts components that read a changed file, without waiting for them. `before` has their state
/// from before the change.
pub(crate) async fn restart(
    cx: &RunContext,
    remote: &RemoteHost,
    before: &[ComponentState],
) -> Result<(), StepFailure> {
    let (pods, services): (Vec<_>, Vec<_>) = before.iter().partition(|state| state.is_pod());
    let units: Vec<_> = services
        .iter()
        .filter_map(|state| state.supervisor.unit())
        .collect();
    if !units.is_empty() {
        let units = vars([("restart_units", json!(units))]);
        cx.step_file("restart.yml")
            .run(&remote.name, "restart", units)
            .await?;
    }

    if pods.is_empty() {
        return Ok(());
    }

    // A kubelet restarts a pod by itself when its manifest has changed.
    let now = read_machine(remote).await?;
    let is_untouched = |pod: &&ComponentState| {
        now.components
            .iter()
            .any(|state| (state.kind, &state.files) == (pod.kind, &pod.files))
    };
    for process in pods
        .into_iter()
        .filter(is_untouched)
        .filter_map(|pod| pod.process.as_ref())
    {
        remote
            .signal_process(process.pid, ProcessSignal::Term)
            .await?;
    }
    Ok(())
}

/// Stops the static pods whose manifests were moved aside, because their kubelet may be down or may
/// not stop pods (see the role `etcd_service`).
///
/// An API server without etcd only exits on SIGKILL. That signal is safe for all components except
/// etcd, because they are stateless.
pub(crate) async fn stop_disabled_pods(
    remote: &RemoteHost,
    machine: &MachineModel,
) -> Result<(), StepFailure> {
    for pod in &machine.components {
        if !pod.is_pod() || pod.is_enabled {
            continue;
        }

        let signal = match pod.kind {
            ComponentKind::Etcd => ProcessSignal::Term,
            _ => ProcessSignal::Kill,
        };
        let unsupervised = machine
            .unsupervised
            .iter()
            .filter(|process| pod.may_own(process));
        let processes = pod.process.iter().chain(unsupervised);
        let pids: Vec<_> = processes.map(|process| process.pid).collect();
        for pid in pids {
            remote.signal_process(pid, signal).await?;
        }
    }
    Ok(())
}

/// Starts the stopped components, and waits until the control plane of the host is serving.
pub(crate) async fn start_and_wait(
    remote: &RemoteHost,
    limit: Duration,
    wait: WaitControl<'_>,
) -> Result<(), StepFailure> {
    start_units(remote).await?;

    let probe = async || Ok(why_not_serving(remote).await?.map_or(Ok(()), Err));
    let on_timeout = |why| {
        StepFailure::new(format!(
            "{}: {why} (waited {} s)",
            remote.name,
            limit.as_secs()
        ))
        .hint(LOG_HINT)
    };
    wait.until(
        &format!("the control plane of {}", remote.name),
        PAUSE,
        limit,
        probe,
        on_timeout,
    )
    .await
}

/// Waits until the host's control plane is stable, or fails after `limit`. See [`find_unstable`].
pub(crate) async fn wait_until_stable(
    site: &ClusterSite,
    host: &str,
    limit: Duration,
    wait: WaitControl<'_>,
) -> Result<(), StepFailure> {
    let Some(why) = find_unstable(site, host, limit, wait).await? else {
        return Ok(());
    };
    Err(StepFailure::new(format!(
        "the control plane of {host} isn't stable after {} s: {why}",
        limit.as_secs()
    ))
    .hint(LOG_HINT))
}

/// Waits until every control-plane component of the host has been running for some seconds, because
/// one with a wrong flag runs for a moment after each start.
///
/// Returns `None` once that is true, or the reason why it isn't after `limit`. The limit is raised
/// to at least twice [`MIN_UPTIME`].
///
/// # Errors
/// The run was stopped.
pub(crate) async fn find_unstable(
    site: &ClusterSite,
    host: &str,
    limit: Duration,
    wait: WaitControl<'_>,
) -> Result<Option<String>, StepFailure> {
    let mut wait = wait.begin(&format!("the control plane of {host}"));
    let mut first_seen = BTreeMap::new();
    loop {
        let read = async {
            let mut remote = site.host(host).await?;
            // With a report's cache, every check would see the same process.
            remote.model_cache = None;
            read_machine(&remote).await
        };

        let why = read.await.map_or_else(
            |why| Some(why.message),
            |machine| {
                let running = ComponentKind::CONTROL_PLANE.into_iter();
                let running = running.filter_map(|kind| {
                    Some((kind, machine.component(kind)?.process.as_ref()?.pid))
                });
                let young = running.filter(|key| {
                    first_seen
                        .entry(*key)
                        .or_insert_with(Instant::now)
                        .elapsed()
                        < MIN_UPTIME
                });
                let young = young.fold(None, |first, (kind, _)| first.or(Some(kind)));
                find_stopped(&machine).or(young.map(|kind| {
                    let starts = first_seen.keys().filter(|(seen, _)| *seen == kind).count();
                    // Of two processes, the first may be the one from before a planned restart.
                    if starts > 2 {
                        format!("{} keeps restarting", kind.program())
                    } else {
                        format!("{} has just started, and has to stay up", kind.program())
                    }
                }))
            },
        );

        match why {
            Some(why) if wait.duration() <= limit.max(MIN_UPTIME * 2) => {
                wait.pause(PAUSE, &why).await?;
            }
            last => return Ok(last),
        }
    }
}

/// Starts the control-plane components of all hosts, and waits until they are serving.
pub(crate) async fn start_control_planes(
    remotes: &[RemoteHost],
    wait: WaitControl<'_>,
) -> Result<(), StepFailure> {
    let serve = remotes
        .iter()
        .map(|remote| start_and_wait(remote, START_LIMIT, wait));
    join_all(serve).await.into_iter().collect()
}
