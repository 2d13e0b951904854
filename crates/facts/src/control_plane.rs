//! The control-plane components of one host, whether they run as systemd units or as static pods.

use crate::machine::{read_machine, refuse_obstacles};
use kopsrun_cluster::RemoteHost;
use kopsrun_cluster::kube::{KubeClient, KubeError};
use kopsrun_cluster::machine::{ComponentKind, ComponentState, MachineModel};
use kopsrun_cluster::pki::port_certificate;
use kopsrun_cluster::pki::reissue::IssuedCertificate;
use kopsrun_health::api_server;
use kopsrun_step_engine::cluster_site::ClusterSite;
use kopsrun_step_engine::{OperationError, WaitControl};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

pub const API_SERVER: &str = "kube-apiserver";
const PAUSE: Duration = Duration::from_secs(1);
/// The time after which a process is assumed to have read its flags and files.
pub const MIN_UPTIME: Duration = Duration::from_secs(3);

/// Returns the components that don't run now, but that a reboot would start.
pub fn list_stopped(machine: &MachineModel) -> Vec<&ComponentState> {
    let kinds = ComponentKind::CONTROL_PLANE.into_iter();
    let all = kinds.filter_map(|kind| machine.component(kind));
    all.filter(|state| {
        state.process.is_none() && state.is_enabled && (!state.is_pod() || machine.has_kubelet())
    })
    .collect()
}

/// Returns a sentence about the first stopped component, or `None` if none is stopped.
pub fn find_stopped(machine: &MachineModel) -> Option<String> {
    Some(format!(
        "{} is not running",
        list_stopped(machine).first()?.kind.program()
    ))
}

/// Returns the address and port of the machine's API server, or `None` if it doesn't run.
pub fn api_address(machine: &MachineModel) -> Option<(String, u16)> {
    let running = machine
        .component(ComponentKind::ApiServer)?
        .running_config()?;
    Some(running.listen_address())
}

/// Returns the `--etcd-servers` with which the machine's API server runs.
pub fn etcd_servers_of(machine: &MachineModel) -> BTreeSet<String> {
    let running = machine
        .component(ComponentKind::ApiServer)
        .and_then(ComponentState::running_config);
    let list = running
        .as_ref()
        .and_then(|config| config.flag("etcd-servers"));
    list.into_iter()
        .flat_map(|list| list.split(','))
        .map(str::to_owned)
        .collect()
}

/// Returns the certificate that the host's API server presents, or `None` if it can't be fetched.
pub async fn served_certificate(
    remote: &RemoteHost,
    machine: &MachineModel,
) -> Option<IssuedCertificate> {
    let (address, port) = api_address(machine)?;
    IssuedCertificate::der(&port_certificate::server_certificate(remote, &address, port).await?)
}

/// Refuses a host whose control-plane components a restore couldn't stop, and names the obstacle.
pub fn check_stop(host: &str, machine: &MachineModel) -> Result<(), OperationError> {
    refuse_obstacles(host, machine.obstacles(&ComponentKind::CONTROL_PLANE))
}

async fn readyz_as_admin(remote: &RemoteHost) -> Result<(), KubeError> {
    let kube = KubeClient::open(vec![Arc::new(remote.clone())]).await?;
    kube.readyz().await
}

/// Returns why the API server is not ready, given the error of an administrator's `/readyz`
/// request.
///
/// Returns `None` if the host's kubeconfig is unusable (missing, expired, or for another port). In
/// that case it is only known that the server runs.
fn why_not_ready_for_admin(error: &KubeError) -> Option<String> {
    match error {
        KubeError::Api { status, .. } if status.code == 401 => None,
        // An administrator gets 403 from a server that hasn't read its RBAC rules yet.
        KubeError::Api { status, .. } if status.code == 403 => Some("is starting".to_owned()),
        KubeError::Api { status, .. } => api_server::why_not_ready(Some(status.code)),
        KubeError::Timeout { .. } => api_server::why_not_ready(None),
        _ => None,
    }
}

/// Returns why the host's control plane doesn't serve requests. Returns `None` if it does, or if
/// the host has no control plane.
pub async fn why_not_serving(remote: &RemoteHost) -> Result<Option<String>, OperationError> {
    Ok(find_fault(remote, &read_machine(remote).await?).await)
}

/// Does the check of [`why_not_serving`] with a machine model that the caller has already read.
pub async fn find_fault(remote: &RemoteHost, machine: &MachineModel) -> Option<String> {
    if let Some(why) = find_stopped(machine) {
        return Some(why);
    }

    let (address, port) = api_address(machine)?;
    let status = port_certificate::status(remote, &address, port, api_server::PATH).await;
    let why = if api_server::is_refusal(status) {
        why_not_ready_for_admin(&readyz_as_admin(remote).await.err()?)
    } else {
        api_server::why_not_ready(status)
    };
    why.map(|why| format!("the API server on port {port} {why}"))
}

/// Waits until every control-plane component of the host has been running for some seconds, because
/// one with a wrong flag runs for a moment after each start.
///
/// Returns `None` once that is true, or the reason why it isn't after `limit`. The limit is raised
/// to at least twice [`MIN_UPTIME`].
///
/// # Errors
/// The run was stopped.
pub async fn find_unstable(
    site: &ClusterSite,
    host: &str,
    limit: Duration,
    wait: WaitControl<'_>,
) -> Result<Option<String>, OperationError> {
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

#[cfg(test)]
mod tests {
    use super::*;
    use kopsrun_cluster::machine::ComponentConfig;

    #[test]
    fn a_server_that_refuses_anonymous_requests_is_judged_by_its_answer_to_the_admin() {
        let answer = |code: u16| {
            let status = serde_json::from_value(serde_json::json!({ "code": code }));
            why_not_ready_for_admin(&KubeError::Api {
                what: String::new(),
                status: status.expect("a status"),
            })
        };
        assert!(answer(403).is_some() && answer(500).is_some());
        assert_eq!(answer(401), None);
        let no_kubeconfig = KubeError::NoWayIn { closed: Vec::new() };
        assert_eq!(why_not_ready_for_admin(&no_kubeconfig), None);
    }

    #[test]
    fn an_api_server_is_asked_where_it_listens() {
        let at = |flags: &str| {
            let unit = format!("ExecStart=/bin/kube-apiserver {flags}");
            ComponentConfig::from_unit(&unit, &[], API_SERVER)
                .expect("a command")
                .listen_address()
        };
        assert_eq!(
            at("--secure-port 8443 --bind-address=10.0.0.1"),
            ("10.0.0.1".to_owned(), 8443)
        );
        assert_eq!(at("--bind-address=0.0.0.0"), ("127.0.0.1".to_owned(), 6443));
    }
}
