//! With `serverTLSBootstrap`, logs and exec work on a node only after somebody has approved its certificate.

use crate::engine::{RunContext, StepFailure};
use kopsrun_cluster::RemoteHost;
use kopsrun_cluster::kube::KubeClient;
use kopsrun_cluster::pki::port_certificate;
use std::time::Duration;

const KUBELET_PORT: u16 = 10250;
const WAIT: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(90));

/// Approves the requests of the node `name` that ask only for what the inventory knows of the host, until its kubelet shows a certificate.
pub(crate) async fn approve(
    cx: &RunContext,
    kube: &KubeClient,
    remote: &RemoteHost,
    (name, address): (&str, &str),
) -> Result<(), StepFailure> {
    let host = &remote.name;
    let addresses = cx.site.addresses(host);
    let known: Vec<String> = addresses.all().chain([name]).map(str::to_owned).collect();
    let look = async || {
        // A refusal ends nothing: the request may be that of an earlier machine, and this kubelet's may follow.
        let approved = kube.approve_serving_certificate(name, &known);
        let why = approved.await.err().map(|why| why.to_string());
        let shown = port_certificate::server_certificate(remote, address, KUBELET_PORT).await;
        Ok(shown
            .map(drop)
            .ok_or(why.unwrap_or_else(|| "the kubelet has no serving certificate".to_owned())))
    };
    let what = format!("the serving certificate of {host}");
    cx.wait().until(&what, WAIT, look, StepFailure::new).await
}
