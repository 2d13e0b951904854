//! Renews the client certificate of a kubelet that has failed to. A kubelet renews it itself while
//! it is valid, but cannot request a new one with an expired certificate.

use super::facts::RenewTarget;
use super::renew_context::RenewContext;
use jiff::Timestamp;
use kopsrun_cluster::kube::is_ready;
use kopsrun_facts::certs::certificate_summary::CertificateSummary;
use kopsrun_facts::certs::kubelet_files::is_rotated;
use kopsrun_facts::machine::read_machine;
use kopsrun_step_engine::OperationError;
use kopsrun_step_engine::hint::suggest_command;
use std::time::Duration;

const READY_LIMIT: Duration = Duration::from_secs(120);
const PAUSE: Duration = Duration::from_secs(1);

/// Returns true if the kubelet has missed its own renewal, which is due between 70 and 90 percent
/// of the certificate's lifetime.
pub(super) fn is_overdue(issued: &CertificateSummary, now: Timestamp) -> bool {
    let lifetime = issued.not_after.duration_since(issued.not_before);
    issued.not_after <= now || issued.not_after.duration_since(now) < lifetime / 10
}

fn node_name(target: &RenewTarget) -> Option<&str> {
    let mut parts = target.issued.subject.split(',');
    parts.find_map(|part| part.trim().strip_prefix("CN=system:node:"))
}

impl RenewContext {
    pub(super) fn kubelet_target<'a>(&'a self, host: &'a str) -> Option<&'a RenewTarget> {
        let mut places = self.places(host);
        let found = places.find(|(_, place)| is_rotated(&place.path));
        found.map(|(target, _)| target)
    }

    /// Returns true if the kubelet's certificate is renewed and this process has not restarted it
    /// yet. No file shows which certificate a kubelet has loaded, so a resumed run restarts it
    /// again. Its pods keep running.
    pub(super) async fn needs_kubelet_restart(&self, host: &str) -> bool {
        self.kubelet_target(host).is_some() && !self.restarted_kubelets.lock().await.contains(host)
    }

    pub(super) async fn restart_kubelet(&self, host: &str) -> Result<(), OperationError> {
        if self.needs_kubelet_restart(host).await {
            let remote = &self.cx.site.host(host).await?;
            let machine = read_machine(remote).await?;
            let unit = machine.kubelet_unit().ok_or_else(|| {
                OperationError::new(format!(
                    "{host}: no systemd unit starts the kubelet, so it can't be restarted"
                ))
                .hint("restart it yourself: it still uses the old certificate")
            })?;
            remote.control_unit("restart", &unit.name).await?;
            self.restarted_kubelets.lock().await.insert(host.to_owned());
        }
        Ok(())
    }

    pub(super) async fn wait_for_kubelet(&self, host: &str) -> Result<(), OperationError> {
        let Some(name) = self.kubelet_target(host).and_then(node_name) else {
            return Ok(());
        };

        let probe = || async {
            let node = async {
                let kube = kopsrun_facts::node::open(&self.cx.site).await?;
                Ok::<_, OperationError>(kube.node(name).await?)
            };
            Ok(match node.await {
                Ok(Some(node)) if is_ready(&node) => Ok(()),
                Ok(_) => Err(format!("the node {name} is not Ready")),
                Err(why) => Err(why.message),
            })
        };
        let on_timeout = |why| {
            OperationError::new(format!(
                "the kubelet on {host} has had a new certificate for {} s, but {why}",
                READY_LIMIT.as_secs()
            ))
            .hint(
                suggest_command("check its log", "kopsrun exec")
                    .value(&host)
                    .words("-b -m command -a")
                    .value("journalctl -u kubelet -n 50"),
            )
        };

        self.cx
            .wait()
            .until(
                &format!("the kubelet on {host}"),
                PAUSE,
                READY_LIMIT,
                probe,
                on_timeout,
            )
            .await
    }
}
