//! Restarts control-plane services while the API server is down.
//!
//! No state can be stored then, so no node is healed. With `api_down: restart-services`, the daemon
//! still starts a control-plane service that is enabled but not running.
//!
//! etcd is never started: an operator may have stopped it to restore it.

use super::settings::{ApiDown, HealMode, HealSettings};
use futures::future::join_all;
use kopsrun_cluster::machine::{ComponentKind, MachineModel};
use kopsrun_cluster::{RemoteHost, holder, quote};
use kopsrun_facts::etcd::status;
use kopsrun_facts::node::{self, api};
use kopsrun_journal::LockHolder;
use kopsrun_step_engine::cluster_site::ClusterSite;
use kopsrun_step_engine::groups;
use std::time::{Duration, Instant};
use tokio::time::{sleep, timeout};

const CHECK_PAUSE: Duration = Duration::from_secs(5);
/// Time limit for an answer from a host or from the API server.
const ANSWER_LIMIT: Duration = Duration::from_secs(8);

/// A script that prints the container runtimes that are enabled but not running. It also prints
/// `rests` if any daemon has restarted a service on the host in the last ten minutes.
const STOPPED_RUNTIMES: &str = "for u in containerd crio cri-docker docker; do \
    systemctl is-enabled -q $u 2>/dev/null || continue; \
    case $(systemctl is-active $u) in failed|inactive) echo $u ;; esac; done; \
    find /run/kopsrun-revived -mmin -10 2>/dev/null | sed 's/.*/rests/'; exit 0";

/// The enabled units of one control-plane node.
struct ControlPlaneServices {
    remote: RemoteHost,
    /// The stopped unit to start first: the container runtime, the kubelet, or the API server.
    stopped: Option<String>,
    api_server: Option<String>,
    was_restarted: bool,
}

/// Watches the API servers until the future is dropped, and restarts services during an outage.
/// Returns at once if the settings don't ask for that.
pub async fn restart_api_servers(site: &ClusterSite, settings: &HealSettings) {
    if settings.api_down != ApiDown::RestartServices || settings.mode != HealMode::Act {
        return;
    }
    if groups::control_plane_hosts(site).is_empty() {
        tracing::warn!("`api_down` has no effect: the inventory has no control-plane node");
        return;
    }

    let limit = Duration::try_from(settings.api_down_for).unwrap_or_default();
    let mut down_since = None;
    let mut last_outcome = String::new();
    loop {
        if answers(site).await {
            down_since = None;
        } else if down_since.get_or_insert_with(Instant::now).elapsed() >= limit {
            let outcome = match start_one(site).await {
                Ok(done) => format!("the API server is down: {done}"),
                Err(why) => format!("the API server is down, and no service was restarted: {why}"),
            };
            if outcome != last_outcome {
                tracing::warn!("{outcome}");
                last_outcome = outcome;
            }
        }
        sleep(CHECK_PAUSE).await;
    }
}

async fn answers(site: &ClusterSite) -> bool {
    let ask = async { node::open(site).await.ok()?.readyz().await.ok() };
    timeout(ANSWER_LIMIT, ask)
        .await
        .is_ok_and(|outcome| outcome.is_some())
}

/// Restarts one stopped or hung service. Returns a description of the restart, or as an error the
/// reason why none was done.
async fn start_one(site: &ClusterSite) -> Result<String, String> {
    let control_plane_hosts = groups::control_plane_hosts(site);
    let hosts = join_all(
        control_plane_hosts
            .iter()
            .map(|host| find_stopped_parts(site, host)),
    )
    .await;
    let hosts: Vec<ControlPlaneServices> = hosts.into_iter().flatten().collect();

    if hosts.len() * 2 <= control_plane_hosts.len() {
        return Err(
            "at least half of the control-plane nodes are unreachable: the problem may be the controller's own network"
                .to_owned(),
        );
    }
    if hosts.iter().any(|host| host.was_restarted) {
        return Err("a service was already restarted less than ten minutes ago".to_owned());
    }
    check_no_operation(site).await?;

    let stopped = |host: &ControlPlaneServices| Some((host.remote.clone(), host.stopped.clone()?));
    let (remote, unit) = match hosts.iter().find_map(stopped) {
        Some(found) => found,
        None => find_hung_apiserver(site, &hosts)
            .await
            .ok_or("no control-plane service is stopped")?,
    };

    let script = format!(
        "touch /run/kopsrun-revived; systemctl reset-failed {0} 2>/dev/null; systemctl restart {0}",
        quote(&unit)
    );
    let unit = unit.trim_end_matches(".service");
    match timeout(ANSWER_LIMIT * 4, remote.script(&script)).await {
        Ok(Ok(_)) => Ok(format!("restarted {unit} on {}", remote.name)),
        Ok(Err(error)) => Err(error.message),
        Err(_) => Err(format!(
            "the restart of {unit} on {} timed out",
            remote.name
        )),
    }
}

/// Reads the state of the control-plane services on a host. Returns `None` if that fails.
async fn find_stopped_parts(site: &ClusterSite, host: &str) -> Option<ControlPlaneServices> {
    let read_services = async {
        let remote = site.host(host).await.ok()?;
        let (runtimes, machine) =
            tokio::join!(remote.script(STOPPED_RUNTIMES), MachineModel::read(&remote));
        let runtimes = runtimes.ok()?;
        let machine = machine.ok()?;

        let kubelet = machine
            .kubelet_unit()
            .filter(|unit| unit.is_enabled && !unit.is_active);
        let server = machine
            .component(ComponentKind::ApiServer)
            .filter(|server| server.is_enabled);
        let stopped = runtimes
            .lines()
            .find(|line| *line != "rests")
            .or(kubelet.map(|unit| unit.name.as_str()))
            .or_else(|| server.filter(|server| !server.is_active)?.supervisor.unit());
        let running = server.filter(|server| server.process.is_some());

        Some(ControlPlaneServices {
            stopped: stopped.map(str::to_owned),
            api_server: running
                .and_then(|server| server.supervisor.unit())
                .map(str::to_owned),
            was_restarted: runtimes.contains("rests"),
            remote,
        })
    };
    timeout(ANSWER_LIMIT, read_services).await.ok()?
}

/// Refuses while the cluster lock is held, because a restore stops the API servers on purpose. Also
/// refuses while etcd has no leader, because they couldn't serve anyway.
async fn check_no_operation(site: &ClusterSite) -> Result<(), String> {
    let ask = async {
        let (etcd, _) = status::open_within(site, ANSWER_LIMIT / 2)
            .await
            .map_err(|why| why.message)?;
        let view = etcd
            .cluster_view()
            .await
            .map_err(|error| error.to_string())?;
        if view.leader.is_none() {
            return Err("etcd has no leader; see kopsrun etcd status".to_owned());
        }
        match holder(&etcd).await.map_err(|error| error.to_string())? {
            Some(held) => Err(LockHolder::describe_holder(&held)),
            None => Ok(()),
        }
    };
    let late = |_| Err("etcd is unreachable; see kopsrun etcd status".to_owned());
    timeout(ANSWER_LIMIT * 2, ask).await.unwrap_or_else(late)
}

/// Returns the host and the unit of an API server that is running but doesn't answer, if any.
async fn find_hung_apiserver(
    site: &ClusterSite,
    hosts: &[ControlPlaneServices],
) -> Option<(RemoteHost, String)> {
    for ControlPlaneServices {
        remote, api_server, ..
    } in hosts
    {
        if let Some(unit) = api_server
            && !timeout(ANSWER_LIMIT, api::answers(site, &remote.name))
                .await
                .unwrap_or(false)
        {
            return Some((remote.clone(), unit.clone()));
        }
    }
    None
}
