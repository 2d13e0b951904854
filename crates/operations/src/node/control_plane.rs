//! The control plane of one host, whoever runs it: systemd by units of their own, or the kubelet as static pods.

use crate::engine::StepFailure;
use crate::engine::poll::poll_until;
use kopsrun_cluster::kube::{KubeClient, KubeError};
use kopsrun_cluster::machine::{ComponentConfig, ComponentKind, ComponentState, MachineModel};
use kopsrun_cluster::pki::reissue::IssuedCertificate;
use kopsrun_cluster::{RemoteHost, pki::port_certificate, quote};
use kopsrun_health::api_server;
use std::sync::Arc;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

/// How long a part may take to be there again: a kubelet waits up to five minutes before it tries a pod once more.
const AGAIN: Duration = Duration::from_secs(360);
const PAUSE: Duration = Duration::from_secs(1);
/// Where API servers listen unless their flags say otherwise.
const LOCAL: &str = "127.0.0.1";
const PORT: u16 = 6443;
pub(crate) const API_SERVER: &str = "kube-apiserver";

/// What runs there and what should.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct ControlPlane {
    /// Parts that a restart of the machine would start and that don't run now, with their unit where they have one.
    pub(crate) ended: Vec<(String, Option<String>)>,
    /// Where the API server listens that runs there.
    pub(crate) api: Option<(String, u16)>,
}

pub(crate) async fn read_machine(remote: &RemoteHost) -> Result<MachineModel, StepFailure> {
    let machine = MachineModel::read(remote).await;
    machine.map_err(|error| StepFailure::from_host_io(&remote.name, error))
}

impl ControlPlane {
    pub(crate) async fn read_from_host(remote: &RemoteHost) -> Result<Self, StepFailure> {
        let machine = read_machine(remote).await?;
        let mut found = Self::default();
        for kind in ComponentKind::CONTROL_PLANE {
            if machine.instances(kind).all(|one| one.process.is_none()) {
                let mut all = machine.instances(kind);
                let ended =
                    all.find(|one| one.is_enabled && (!one.is_pod() || machine.has_kubelet()));
                found.ended.extend(ended.map(|one| {
                    (
                        kind.program().to_owned(),
                        one.supervisor.unit().map(str::to_owned),
                    )
                }));
            }
        }
        let running = machine
            .instances(ComponentKind::ApiServer)
            .find_map(ComponentState::running_config);
        found.api = running.as_ref().map(listen_address);
        Ok(found)
    }

    /// Start what systemd runs; static pods are the kubelet's.
    pub(crate) async fn start(&self, remote: &RemoteHost) -> Result<(), StepFailure> {
        for unit in self.ended.iter().filter_map(|(_, unit)| unit.as_ref()) {
            let start = format!("systemctl start -- {}", quote(unit));
            remote.script(&start).await?;
        }
        Ok(())
    }

    /// Why it isn't at work; none: it is, or there is none.
    pub(crate) async fn why_not_serving(&self, remote: &RemoteHost) -> Option<String> {
        if let Some((name, _)) = self.ended.first() {
            return Some(format!("{name} is not running"));
        }
        let (address, port) = self.api.as_ref()?;
        let status = port_certificate::status(remote, address, *port, api_server::PATH).await;
        let why = match api_server::is_refusal(status) {
            true => why_not_ready_for_admin(&readyz_as_admin(remote).await.err()?),
            false => api_server::why_not_ready(status),
        };
        why.map(|why| format!("the API server on port {port} {why}"))
    }

    /// The certificate that its API server shows.
    pub(crate) async fn served_certificate(
        &self,
        remote: &RemoteHost,
    ) -> Option<IssuedCertificate> {
        let (address, port) = self.api.as_ref()?;
        IssuedCertificate::der(&port_certificate::server_certificate(remote, address, *port).await?)
    }
}

/// Ends the static pods whose manifests were moved aside: their kubelet may be down, or may not stop pods (see the role `etcd_service`).
/// An API server without etcd only exits on SIGKILL, which is safe for all but etcd: they are stateless.
pub(crate) async fn stop_disabled_pods(remote: &RemoteHost) -> Result<(), StepFailure> {
    let machine = read_machine(remote).await?;
    let mut script = String::new();
    for pod in &machine.components {
        if !pod.is_pod() || pod.is_enabled {
            continue;
        }
        let signal = match pod.kind {
            ComponentKind::Etcd => "TERM",
            _ => "KILL",
        };
        let unsupervised = machine.unsupervised.iter().filter(|one| pod.may_own(one));
        let pids = pod.process.iter().chain(unsupervised).map(|one| one.pid);
        script.extend(
            pids.filter(|pid| *pid > 1)
                .map(|pid| format!("kill -{signal} {pid} 2>/dev/null; ")),
        );
    }
    if !script.is_empty() {
        remote.script(&(script + "exit 0")).await?;
    }
    Ok(())
}

fn listen_address(api_server: &ComponentConfig) -> (String, u16) {
    let address = api_server
        .flag("bind-address")
        .filter(|address| !["0.0.0.0", "::"].contains(address));
    let port = api_server
        .flag("secure-port")
        .and_then(|port| port.parse().ok());
    (address.unwrap_or(LOCAL).to_owned(), port.unwrap_or(PORT))
}

async fn readyz_as_admin(remote: &RemoteHost) -> Result<(), KubeError> {
    let kube = KubeClient::open(vec![Arc::new(remote.clone())]).await?;
    kube.readyz().await
}

/// None where the host's kubeconfig is of no use (missing, expired, for another port): then a running server is all that can be known.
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

/// Why the control plane of this host isn't at work; none: it is, or there is none.
pub(crate) async fn why_not_serving(remote: &RemoteHost) -> Result<Option<String>, StepFailure> {
    Ok(ControlPlane::read_from_host(remote)
        .await?
        .why_not_serving(remote)
        .await)
}

/// Start what should run and doesn't, and wait until it is at work.
pub(crate) async fn start_and_wait(
    remote: &RemoteHost,
    stop: &CancellationToken,
) -> Result<(), StepFailure> {
    ControlPlane::read_from_host(remote)
        .await?
        .start(remote)
        .await?;
    let look = async || Ok(why_not_serving(remote).await?.map_or(Ok(()), Err));
    let late = |why| {
        StepFailure::new(format!(
            "{}: {why} (waited {} s)",
            remote.name,
            AGAIN.as_secs()
        ))
        .hint("check the log of the component's systemd unit on the node, or for a static pod: journalctl -u kubelet")
    };
    poll_until(look, (PAUSE, AGAIN), stop, late).await
}

#[cfg(test)]
mod tests {
    use super::*;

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
            listen_address(&ComponentConfig::from_unit(&unit, &[], API_SERVER).expect("a command"))
        };
        assert_eq!(
            at("--secure-port 8443 --bind-address=10.0.0.1"),
            ("10.0.0.1".to_owned(), 8443)
        );
        assert_eq!(at("--bind-address=0.0.0.0"), (LOCAL.to_owned(), PORT));
    }
}
