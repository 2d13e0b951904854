//! With `serverTLSBootstrap`, logs and exec work on a node only after somebody has approved its certificate.

use super::join_context::{JoinContext, NewNode};
use crate::engine::StepFailure;
use kopsrun_cluster::pki::port_certificate;
use kopsrun_journal::EventSink;
use std::time::Duration;

const KUBELET_PORT: u16 = 10250;
const WAIT: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(90));

impl JoinContext {
    /// Until the kubelet shows one. The node works without, so a failure is a warning.
    pub(super) async fn approve_serving_certificate(&self, new_node: &NewNode) {
        let asks = self.peer.files.values().any(|file| {
            let text = String::from_utf8_lossy(file.bytes.expose());
            text.contains("serverTLSBootstrap: true")
                || text
                    .replace("--rotate-server-certificates=false", "")
                    .contains("--rotate-server-certificates")
        });
        if !asks {
            return;
        }
        let (host, who) = (&new_node.host, &new_node.who);
        let known = ["ip", "ip6", "access_ip", "access_ip6", "ansible_host"]
            .iter()
            .filter_map(|name| (self.cx.site.variable)(host, name));
        let known: Vec<String> = known.chain([host.clone(), who.name.clone()]).collect();
        let look = async || {
            // A refusal ends nothing: the request may be that of an earlier machine, and this kubelet's may follow.
            let approved = self.kube.approve_serving_certificate(&who.name, &known);
            let why = approved.await.err().map(|why| why.to_string());
            let shown =
                port_certificate::server_certificate(&new_node.remote, &who.address, KUBELET_PORT)
                    .await;
            Ok(shown
                .map(drop)
                .ok_or(why.unwrap_or_else(|| "the kubelet has no serving certificate".to_owned())))
        };
        if let Err(why) = self
            .cx
            .wait()
            .until(
                &format!("the serving certificate of {host}"),
                WAIT,
                look,
                StepFailure::new,
            )
            .await
        {
            self.cx.warn(Some(host), format!("kubectl logs and exec may fail on this node: {why}; find its request with kubectl get csr, then: kubectl certificate approve NAME"));
        }
    }
}
