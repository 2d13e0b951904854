//! Approves the serving certificate of a new kubelet that requests one.

use super::join_context::{JoinContext, NewNode};
use crate::serving_certificate;
use kopsrun_facts::connections::RunConnections;
use kopsrun_journal::EventSink;

impl JoinContext {
    /// Approves the kubelet's requests until it serves a certificate. The node works without one,
    /// so a failure is only a warning.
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

        let host = &new_node.host;
        let identity = &new_node.identity;
        let approve = async {
            let kube = self.cx.kube().await?;
            let remote = self.connect(new_node).await?;
            serving_certificate::approve(&self.cx, kube, &remote, &identity.name, &identity.address)
                .await
        };
        if let Err(why) = approve.await {
            self.cx.warn(Some(host), format!("kubectl logs and exec may fail on this node: {why}; find its request with kubectl get csr, then: kubectl certificate approve NAME"));
        }
    }
}
