//! Approves the kubelet's serving certificate. With `serverTLSBootstrap`, logs and exec work on a
//! node only after that approval.

use kopsrun_cluster::RemoteHost;
use kopsrun_cluster::kube::KubeClient;
use kopsrun_cluster::pki::port_certificate;
use kopsrun_step_engine::{OperationError, RunContext};
use std::time::Duration;

const KUBELET_PORT: u16 = 10250;
const PAUSE: Duration = Duration::from_secs(1);
const WAIT_LIMIT: Duration = Duration::from_secs(90);

/// Approves certificate requests of the node `name` until its kubelet serves a certificate at
/// `address`. A request may ask only for names and addresses that the inventory knows for the host.
pub(crate) async fn approve(
    cx: &RunContext,
    kube: &KubeClient,
    remote: &RemoteHost,
    name: &str,
    address: &str,
) -> Result<(), OperationError> {
    let host = &remote.name;
    let addresses = cx.site.addresses(host);
    let known: Vec<String> = addresses.all().chain([name]).map(str::to_owned).collect();

    let probe = async || {
        // Keep trying after a refusal: the request may be from an earlier machine, and this
        // kubelet's request may follow.
        let approved = kube.approve_serving_certificate(name, &known);
        let why = approved.await.err().map(|why| why.to_string());
        let shown = port_certificate::server_certificate(remote, address, KUBELET_PORT).await;
        Ok(shown
            .map(drop)
            .ok_or(why.unwrap_or_else(|| "the kubelet has no serving certificate".to_owned())))
    };
    let what = format!("the serving certificate of {host}");
    cx.wait()
        .until(&what, PAUSE, WAIT_LIMIT, probe, OperationError::new)
        .await
}
