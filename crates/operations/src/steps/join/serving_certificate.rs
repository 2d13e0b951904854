//! The serving certificate of a new kubelet that asks for one.

use super::join_context::{JoinContext, NewNode};
use crate::steps::serving_certificate;
use kopsrun_journal::EventSink;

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
        let node = (who.name.as_str(), who.address.as_str());
        if let Err(why) =
            serving_certificate::approve(&self.cx, &self.kube, &new_node.remote, node).await
        {
            self.cx.warn(Some(host), format!("kubectl logs and exec may fail on this node: {why}; find its request with kubectl get csr, then: kubectl certificate approve NAME"));
        }
    }
}
