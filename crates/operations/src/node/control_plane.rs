//! The control plane of one host, whoever runs it: systemd by units of their own, or the kubelet as static pods.

use crate::engine::StepFailure;
use crate::engine::poll::poll_until;
use kopsrun_cluster::kube::{KubeClient, KubeError};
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

/// The kernel keeps 15 letters of a process's name, so a part is known by those. Control planes of other clusters, in pods, have a network
/// of their own.
const LOOK: &str = r#"own=$(readlink /proc/1/ns/net)
running=$(for c in /proc/[0-9]*/comm; do n=; read -r n 2>/dev/null <"$c"
case $n in kube-*) [ "$(readlink "${c%comm}ns/net")" = "$own" ] || continue;; *) continue;; esac
case $n in
kube-apiserver) echo "$n"; tr '\0' '\n' <"${c%comm}cmdline" 2>/dev/null | sed -n 's/^--secure-port=/port /p; s/^--bind-address=/address /p';;
kube-controller|kube-scheduler) echo "$n";;
esac; done)
echo "$running" | grep -E '^(port|address) '
echo "$running" | grep -q '^kube-apiserver$' && echo api
kubelet=$(systemctl cat kubelet.service >/dev/null 2>&1 && echo yes)
for u in kube-apiserver kube-controller-manager kube-scheduler; do
n=$(printf %.15s "$u")
! echo "$running" | grep -qx "$n" || continue
if [ -e "/etc/kubernetes/manifests/$u.yaml" ]; then [ -z "$kubelet" ] || echo "ended $n"
else case $(systemctl is-enabled "$u" 2>/dev/null) in enabled*) echo "ended $n $u.service";; esac; fi; done
exit 0"#;

impl ControlPlane {
    pub(crate) async fn read_from_host(remote: &RemoteHost) -> Result<Self, StepFailure> {
        Ok(Self::read(&remote.script(LOOK).await?))
    }

    fn read(text: &str) -> Self {
        let mut found = Self::default();
        let (mut address, mut port, mut runs) = (LOCAL.to_owned(), PORT, false);
        for line in text.lines().map(str::trim) {
            match line.split(' ').collect::<Vec<_>>()[..] {
                ["ended", name] => found.ended.push((name.to_owned(), None)),
                ["ended", name, unit] => {
                    found.ended.push((name.to_owned(), Some(unit.to_owned())));
                }
                ["port", told] => port = told.parse().unwrap_or(PORT),
                ["address", told] if !["0.0.0.0", "::"].contains(&told) => {
                    told.clone_into(&mut address);
                }
                ["api"] => runs = true,
                _ => {}
            }
        }
        found.api = runs.then_some((address, port));
        found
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
    fn what_runs_and_what_should_is_read() {
        let found = ControlPlane::read(
            "port 8443\naddress 10.0.0.1\napi\nended kube-controller kube-controller-manager.service\nended kube-scheduler\n",
        );
        let unit = "kube-controller-manager.service".to_owned();
        assert_eq!(
            found,
            ControlPlane {
                ended: vec![
                    ("kube-controller".to_owned(), Some(unit)),
                    ("kube-scheduler".to_owned(), None)
                ],
                api: Some(("10.0.0.1".to_owned(), 8443)),
            }
        );
        assert_eq!(ControlPlane::read("\n"), ControlPlane::default());
        let everywhere = ControlPlane::read("address 0.0.0.0\napi\n");
        assert_eq!(everywhere.api, Some((LOCAL.to_owned(), PORT)));
    }
}
