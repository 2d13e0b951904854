//! Starts and stops the control plane of a host, whoever runs it: systemd or the kubelet.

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

/// How long a part may take to be there again: a kubelet waits up to five minutes before it tries a pod once more.
pub(crate) const START_LIMIT: Duration = Duration::from_secs(360);

const PAUSE: Duration = Duration::from_secs(1);
/// A process that has lived so long has read its flags and files.
const STABLE: Duration = Duration::from_secs(3);
pub(crate) const LOG_HINT: &str = "check the log of the component's systemd unit on the node, or for a static pod: journalctl -u kubelet";

/// Starts what systemd should run. Static pods are the kubelet's.
pub(crate) async fn start_units(remote: &RemoteHost) -> Result<(), StepFailure> {
    for component in list_stopped(&read_machine(remote).await?) {
        if let Some(unit) = component.supervisor.unit() {
            remote.control_unit("start", unit).await?;
        }
    }
    Ok(())
}

/// Restarts components that read a file which was changed, and returns at once. `before` has them as they were before the change.
pub(crate) async fn restart(
    cx: &RunContext,
    remote: &RemoteHost,
    before: &[ComponentState],
) -> Result<(), StepFailure> {
    let (pods, services): (Vec<_>, Vec<_>) = before.iter().partition(|one| one.is_pod());
    let units = Vec::from_iter(services.iter().filter_map(|one| one.supervisor.unit()));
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
            .any(|one| (one.kind, &one.files) == (pod.kind, &pod.files))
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

/// Ends the static pods whose manifests were moved aside: their kubelet may be down, or may not stop pods (see the role `etcd_service`).
/// An API server without etcd only exits on SIGKILL, which is safe for all but etcd: they are stateless.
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
        let unsupervised = machine.unsupervised.iter().filter(|one| pod.may_own(one));
        let pids = pod.process.iter().chain(unsupervised).map(|one| one.pid);
        for pid in Vec::from_iter(pids) {
            remote.signal_process(pid, signal).await?;
        }
    }
    Ok(())
}

/// Start what should run and doesn't, and wait until it is at work.
pub(crate) async fn start_and_wait(
    remote: &RemoteHost,
    limit: Duration,
    wait: WaitControl<'_>,
) -> Result<(), StepFailure> {
    start_units(remote).await?;
    let look = async || Ok(why_not_serving(remote).await?.map_or(Ok(()), Err));
    let late = |why| {
        StepFailure::new(format!(
            "{}: {why} (waited {} s)",
            remote.name,
            limit.as_secs()
        ))
        .hint(LOG_HINT)
    };
    wait.until(
        &format!("the control plane of {}", remote.name),
        (PAUSE, limit),
        look,
        late,
    )
    .await
}

/// Returns when [`find_unstable`] finds nothing.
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

/// Waits until every control-plane component of the host runs, and has done so for some seconds: one with a wrong flag runs for a
/// moment after each start. Returns why that isn't so after `limit`, which is at least twice [`STABLE`].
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
            // A report's cache would show the same process at each look.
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
                        < STABLE
                });
                let young = young.fold(None, |first, (kind, _)| first.or(Some(kind)));
                find_stopped(&machine).or(young.map(|kind| {
                    let starts = first_seen.keys().filter(|(seen, _)| *seen == kind).count();
                    // The first of two may be the process from before a restart.
                    if starts > 2 {
                        format!("{} keeps restarting", kind.program())
                    } else {
                        format!("{} has just started, and has to stay up", kind.program())
                    }
                }))
            },
        );
        match why {
            Some(why) if wait.duration() <= limit.max(STABLE * 2) => {
                wait.pause(PAUSE, &why).await?;
            }
            last => return Ok(last),
        }
    }
}

/// Start the control planes of all hosts, and wait until they are at work.
pub(crate) async fn start_control_planes(
    remotes: &[RemoteHost],
    wait: WaitControl<'_>,
) -> Result<(), StepFailure> {
    let serve = remotes
        .iter()
        .map(|remote| start_and_wait(remote, START_LIMIT, wait));
    join_all(serve).await.into_iter().collect()
}
