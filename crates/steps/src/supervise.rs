//! Starts and stops a host's control-plane components, whether systemd or the kubelet runs them.

use futures::future::{join_all, try_join_all};
use kopsrun_cluster::RemoteHost;
use kopsrun_cluster::machine::{ComponentKind, ComponentState, MachineModel, ProcessSignal};
use kopsrun_facts::control_plane::{find_unstable, list_stopped, why_not_serving};
use kopsrun_facts::host::read_unit_log;
use kopsrun_facts::machine::read_machine;
use kopsrun_step_engine::cluster_site::ClusterSite;
use kopsrun_step_engine::hint::{OperatorHint, quote_value, suggest_command};
use kopsrun_step_engine::tagged_playbook::vars;
use kopsrun_step_engine::{OperationError, RunContext, WaitControl};
use serde_json::json;
use std::time::Duration;

/// The maximum time that a component may take to start. A kubelet backs off for up to five minutes
/// before it restarts a pod.
pub const START_LIMIT: Duration = Duration::from_secs(360);

/// The time that components which have served may take to stay up.
const STABLE_LIMIT: Duration = Duration::from_secs(60);
const STEP_FILE: &str = "restart.yml";
const PAUSE: Duration = Duration::from_millis(300);
pub const LOG_HINT: &str = "check the log of the component's systemd unit on the node, or for a static pod: journalctl -u kubelet";

/// Starts the stopped components that systemd runs. Static pods are left to the kubelet.
pub async fn start_units(remote: &RemoteHost) -> Result<(), OperationError> {
    for component in list_stopped(&read_machine(remote).await?) {
        if let Some(unit) = component.supervisor.unit() {
            remote.control_unit("start", unit).await?;
        }
    }
    Ok(())
}

/// Makes systemd read the changed files of services that are stopped, and are started later.
pub(crate) async fn reload_units(cx: &RunContext, host: &str) -> Result<(), OperationError> {
    cx.step_file(STEP_FILE).run(host, "reload", vars([])).await
}

/// Restarts components that read a changed file, without waiting for them. `before` has their state
/// from before the change.
pub async fn restart(
    cx: &RunContext,
    remote: &RemoteHost,
    before: &[ComponentState],
) -> Result<(), OperationError> {
    let (pods, services): (Vec<_>, Vec<_>) = before.iter().partition(|state| state.is_pod());
    let units: Vec<_> = services
        .iter()
        .filter_map(|state| state.supervisor.unit())
        .collect();
    if !units.is_empty() {
        let units = vars([("restart_units", json!(units))]);
        cx.step_file(STEP_FILE)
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

/// Restarts kube-proxy and then the kubelet after a restore. Pods keep running. Returns false, and
/// restarts nothing, if no kubelet runs on the host.
pub async fn restart_kubelet(cx: &RunContext, host: &str) -> Result<bool, OperationError> {
    let remote = cx.site.host(host).await?;
    let machine = read_machine(&remote).await?;
    let Some(kubelet) = machine.kubelet_unit().filter(|unit| unit.is_active) else {
        return Ok(false);
    };

    let proxy = restart_proxy(cx, &remote, &machine).await;
    remote.control_unit("restart", &kubelet.name).await?;
    proxy.map(|()| true)
}

/// Restarts kube-proxy. It would notice the restore by itself, but after an outage it retries only
/// every 30 to 60 s, and until then no new Service works on its node. Its rules stay in place while
/// it restarts. If it runs as a pod, the kubelet starts it again.
async fn restart_proxy(
    cx: &RunContext,
    remote: &RemoteHost,
    machine: &MachineModel,
) -> Result<(), OperationError> {
    if let Some(proxy) = machine
        .component(ComponentKind::KubeProxy)
        .filter(|proxy| proxy.is_active)
    {
        restart(cx, remote, std::slice::from_ref(proxy)).await?;
    }
    for process in machine.system_pod_processes(ComponentKind::KubeProxy) {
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
pub async fn stop_disabled_pods(
    remote: &RemoteHost,
    machine: &MachineModel,
) -> Result<(), OperationError> {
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
pub async fn start_and_wait(
    remote: &RemoteHost,
    limit: Duration,
    wait: WaitControl<'_>,
) -> Result<(), OperationError> {
    start_units(remote).await?;

    let probe = async || Ok(why_not_serving(remote).await?.map_or(Ok(()), Err));
    let on_timeout = |why| {
        OperationError::new(format!(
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
pub async fn wait_until_stable(
    site: &ClusterSite,
    host: &str,
    limit: Duration,
    wait: WaitControl<'_>,
) -> Result<(), OperationError> {
    let Some(why) = find_unstable(site, host, limit, wait).await? else {
        return Ok(());
    };
    Err(OperationError::new(format!(
        "the control plane of {host} isn't stable after {} s: {why}",
        limit.as_secs()
    ))
    .hint(LOG_HINT))
}

/// Starts the control-plane components of all hosts, and waits until they are serving and stay up.
pub async fn start_control_planes(
    site: &ClusterSite,
    hosts: &[String],
    wait: WaitControl<'_>,
) -> Result<(), OperationError> {
    let serve = hosts
        .iter()
        .map(async |host| start_and_wait(&site.host(host).await?, START_LIMIT, wait).await);
    let served: Result<(), OperationError> = join_all(serve).await.into_iter().collect();
    served?;

    // A component that crashes at each start may have been seen running between two crashes.
    let waits = hosts
        .iter()
        .map(|host| wait_until_stable(site, host, STABLE_LIMIT, wait));
    try_join_all(waits).await.map(drop)
}

/// Adds hints to the failure: the last matching line of the unit's log, and how to read that log.
pub async fn add_unit_log(
    mut failure: OperationError,
    remote: &RemoteHost,
    unit: &str,
    is_wanted: impl Fn(&str) -> bool,
) -> OperationError {
    let log = read_unit_log(remote, unit).await;
    let line = log.iter().find(|line| !line.is_empty() && is_wanted(line));
    failure
        .hints
        .extend(line.map(|line| OperatorHint::from(format!("{unit} says: {line}"))));
    failure.hint(
        suggest_command("check its log", "kopsrun exec")
            .value(&remote.name)
            .words("-b -m command -a")
            .value(&format!("journalctl -u {} -n 50", quote_value(unit))),
    )
}
