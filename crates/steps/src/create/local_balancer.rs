//! nginx on a worker node, between its clients and all API servers. Laid out as kubespray does it, so that
//! [`crate::route::balancers`] keeps it up to date and `add-node` copies it.

use constcat::concat;
use kopsrun_cluster::RemoteHost;
use kopsrun_cluster::kube::PORT;
use kopsrun_cluster::machine::layout::MANIFESTS;
use kopsrun_facts::nginx::{SETTINGS, has_other_nginx};
use kopsrun_facts::urls::url_host;
use kopsrun_state::{ClusterHost, PlanResult};
use kopsrun_step_engine::OperationError;
use serde_json::json;

const MANIFEST: &str = concat!(MANIFESTS, "/nginx-proxy.yml");

pub fn refuse_other_nginx(host: ClusterHost<'_>) -> PlanResult<()> {
    if host.has_other_nginx()? {
        return Err(describe_other_nginx(host.name).into());
    }
    Ok(())
}

fn describe_other_nginx(host: &str) -> OperationError {
    OperationError::new(format!(
        "{host}: the local load balancer needs {SETTINGS}, but another nginx uses that file"
    ))
}

fn format_settings(addresses: &[String]) -> String {
    let servers = addresses.iter();
    let servers = servers.map(|address| format!("    server {}:{PORT};", url_host(address)));
    format!(
        "error_log stderr notice;
worker_processes 2;
worker_rlimit_nofile 16384;
worker_shutdown_timeout 10s;

events {{
  worker_connections 8192;
}}

stream {{
  upstream kube_apiserver {{
    least_conn;
{}
  }}

  server {{
    listen 127.0.0.1:{PORT};
    proxy_pass kube_apiserver;
    proxy_timeout 10m;
    proxy_connect_timeout 1s;
  }}
}}
",
        servers.collect::<Vec<_>>().join("\n")
    )
}

fn format_manifest(image: &str) -> String {
    let pod = json!({
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": { "name": "nginx-proxy", "namespace": "kube-system", "labels": { "k8s-app": "kube-nginx" } },
        "spec": {
            "hostNetwork": true,
            "priorityClassName": "system-node-critical",
            "containers": [{
                "name": "nginx-proxy",
                "image": image,
                "imagePullPolicy": "IfNotPresent",
                "resources": { "requests": { "cpu": "25m", "memory": "32M" } },
                "volumeMounts": [{ "name": "etc-nginx", "mountPath": "/etc/nginx", "readOnly": true }],
            }],
            "volumes": [{ "name": "etc-nginx", "hostPath": { "path": "/etc/nginx" } }],
        },
    });
    format!("{pod:#}\n")
}

/// Writes the configuration and the static pod of the load balancer, which starts with the kubelet.
/// `addresses` are those of the control-plane nodes.
pub async fn write_files(
    remote: &RemoteHost,
    image: &str,
    addresses: &[String],
) -> Result<(), OperationError> {
    if has_other_nginx(remote).await? {
        return Err(describe_other_nginx(&remote.name));
    }

    remote
        .make_directories(&["/etc/nginx", MANIFESTS], "755")
        .await?;
    for (path, text) in [
        (SETTINGS, format_settings(addresses)),
        (MANIFEST, format_manifest(image)),
    ] {
        let rights = ["0644", "root", "root"];
        remote.write(path, text.as_bytes(), rights).await?;
    }
    Ok(())
}
