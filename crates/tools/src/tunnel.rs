//! Forwards ports of the controller into the cluster, through any reachable host.

use kopsrun_cluster::failover_dialer::FailoverDialer;
use kopsrun_cluster::host_access::HostAccess;
use kopsrun_cluster::kube::{self, KubeClient, PORT, Service};
use kopsrun_facts::etcd::status;
use kopsrun_facts::node;
use kopsrun_facts::urls::url_host;
use kopsrun_safe_types::secret::Secret;
use kopsrun_step_engine::OperationError;
use kopsrun_step_engine::cluster_site::ClusterSite;
use kopsrun_step_engine::groups::ETCD;
use kopsrun_step_engine::hint::{quote_value, suggest_options};
use kopsrun_step_engine::wording::list_some;
use std::sync::Arc;
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;

/// The destination of a tunnel.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum TunnelTarget {
    Api,
    Etcd,
    /// A host and port, as seen from the control-plane hosts.
    Address(String, u16),
    /// A ready pod of a Service.
    Service {
        namespace: String,
        name: String,
        /// The number or name of one of the Service's ports, or `None` for its first.
        port: Option<String>,
    },
}

impl std::str::FromStr for TunnelTarget {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        if let Some(service) = text.strip_prefix("service/").or(text.strip_prefix("svc/")) {
            let (name, port) = service.split_once(':').unwrap_or((service, ""));
            return Ok(Self::Service {
                namespace: "default".to_owned(),
                name: name.to_owned(),
                port: (!port.is_empty()).then(|| port.to_owned()),
            });
        }

        match text {
            "api" => Ok(Self::Api),
            "etcd" => Ok(Self::Etcd),
            _ => text
                .rsplit_once(':')
                .filter(|(host, _)| !host.is_empty())
                .and_then(|(host, port)| {
                    let host = host.trim_start_matches('[').trim_end_matches(']');
                    Some(Self::Address(host.to_owned(), port.parse().ok()?))
                })
                .ok_or_else(|| "expected api, etcd, service/NAME[:PORT] or HOST:PORT".to_owned()),
        }
    }
}

/// Returns a dialer for the target, after one successful test connection.
pub async fn open(
    site: &ClusterSite,
    end: &TunnelTarget,
) -> Result<FailoverDialer, OperationError> {
    let dialer = match end {
        TunnelTarget::Api => FailoverDialer::to_api_servers(control_plane_hosts(site).await?, PORT),
        TunnelTarget::Etcd => {
            let remotes = status::remotes(site).await;
            if remotes.is_empty() {
                return Err(OperationError::new(format!(
                    "all hosts in the group '{ETCD}' are unreachable"
                )));
            }
            let accesses = remotes
                .into_iter()
                .map(|h| Arc::new(h) as Arc<dyn HostAccess>);
            FailoverDialer::new(accesses.collect(), "127.0.0.1", 2379)
        }
        TunnelTarget::Address(host, port) => {
            // If `host` names a host of the inventory, connect to that host's address.
            let addresses = site.addresses(host);
            let address = addresses.private().unwrap_or(addresses.for_ssh());
            FailoverDialer::new(control_plane_hosts(site).await?, address, *port)
        }
        TunnelTarget::Service {
            namespace,
            name,
            port,
        } => {
            let kube = node::open(site).await?;
            let services = kube
                .services()
                .await?
                .keep_namespaces(&[namespace.as_str()]);
            let mut services = services.iter();
            let Some(service) = services.find(|one| one.metadata.name.as_ref() == Some(name))
            else {
                let why = format!("the namespace {namespace} has no service {name}");
                let other = suggest_options("for another namespace, add", "--namespace NAME");
                return Err(OperationError::new(why).hint(other));
            };
            return dial_service(site, &kube, service, port.as_deref()).await;
        }
    };

    let tried = dialer.dial().await;
    tried.map_err(|why| OperationError::new(format!("the tunnel target is unreachable: {why}")))?;
    Ok(dialer)
}

/// Returns a dialer for the first pod of `service` that answers. A pod on a dead node stays ready for
/// a while. `port` is the number or name of one of the Service's ports, or `None` for its first.
pub(crate) async fn dial_service(
    site: &ClusterSite,
    kube: &KubeClient,
    service: &Service,
    port: Option<&str>,
) -> Result<FailoverDialer, OperationError> {
    let namespace = service.metadata.namespace.as_deref().unwrap_or_default();
    let name = service.metadata.name.as_deref().unwrap_or_default();
    let port_name = find_port_name(service, port)
        .map_err(|why| OperationError::new(format!("the service {namespace}/{name} {why}")))?;

    let served = kube.endpoints(namespace, name, port_name).await?;
    if served.is_empty() {
        let why = format!("the service {namespace}/{name} has no ready pods");
        let check = format!(
            "check its pods: kubectl -n {} get pods",
            quote_value(namespace)
        );
        return Err(OperationError::new(why).hint(check));
    }

    let accesses = control_plane_hosts(site).await?;
    let mut failures = Vec::new();
    for (address, port) in served {
        let dialer = FailoverDialer::new(accesses.clone(), &address, port);
        let Err(why) = dialer.dial().await else {
            return Ok(dialer);
        };
        failures.push(format!("the pod at {address}:{port} is unreachable: {why}"));
    }
    Err(OperationError::new(failures.join("; ")))
}

/// Returns the name of the Service's port that `wanted` selects. The error completes "the service".
fn find_port_name<'a>(service: &'a Service, wanted: Option<&str>) -> Result<&'a str, String> {
    let specs = service.spec.iter();
    let ports: Vec<_> = specs.flat_map(|spec| spec.ports.iter().flatten()).collect();
    let found = ports.iter().find(|port| {
        wanted.is_none_or(|wanted| {
            port.name.as_deref() == Some(wanted) || port.port.to_string() == wanted
        })
    });

    match (found, wanted) {
        (Some(port), _) => Ok(port.name.as_deref().unwrap_or_default()),
        (None, Some(wanted)) if !ports.is_empty() => {
            let numbers = list_some(ports.iter().map(|port| port.port.to_string()));
            Err(format!("has no port {wanted}, only {numbers}"))
        }
        (None, _) => Err("has no ports".to_owned()),
    }
}

async fn control_plane_hosts(
    site: &ClusterSite,
) -> Result<Vec<Arc<dyn HostAccess>>, OperationError> {
    let (accesses, closed) = node::accesses(site).await?;
    if accesses.is_empty() {
        Err(OperationError::new("all control-plane hosts are unreachable").with_causes(&closed))
    } else {
        Ok(accesses)
    }
}

/// Returns the URL of a running API server, with the address at which the controller reaches it.
pub async fn server(site: &ClusterSite) -> Result<String, OperationError> {
    let dialer = open(site, &TunnelTarget::Api).await?;
    let address = url_host(site.addresses(&dialer.host()).for_controller());
    Ok(format!("https://{address}:{}", dialer.port().await))
}

/// Returns the administrator's kubeconfig, with `server` as the address of the API server.
pub async fn kubeconfig(
    site: &ClusterSite,
    server: &str,
) -> Result<Secret<String>, OperationError> {
    let accesses = control_plane_hosts(site).await?;
    Ok(kube::first_admin(&accesses).await?.kubeconfig(server))
}

/// Forwards connections until `stop` is cancelled. Each connection is dialed separately, so a host
/// that fails breaks only the connections that pass through it.
pub async fn forward_connections(
    listener: TcpListener,
    dialer: FailoverDialer,
    stop: &CancellationToken,
) {
    loop {
        let accepted = tokio::select! {
            accepted = listener.accept() => accepted,
            () = stop.cancelled() => return,
        };
        let Ok((mut client, _)) = accepted else {
            continue;
        };
        let dialer = dialer.clone();
        tokio::spawn(async move {
            // Errors are not reported: the client sees its connection close, and nobody else is
            // affected.
            if let Ok(mut target) = dialer.dial().await {
                drop(tokio::io::copy_bidirectional(&mut client, &mut target).await);
            }
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use kopsrun_step_engine::test_cluster::TestCluster;

    #[test]
    fn ends_are_named() {
        let address = |host: &str| Ok(TunnelTarget::Address(host.to_owned(), 80));
        assert_eq!("api".parse(), Ok(TunnelTarget::Api));
        assert_eq!("web.internal:80".parse(), address("web.internal"));
        assert_eq!("[fd00::1]:80".parse(), address("fd00::1"));
        for wrong in ["node1", ":80", "node1:http", ""] {
            assert!(wrong.parse::<TunnelTarget>().is_err(), "{wrong}");
        }
    }

    #[test]
    fn a_port_of_a_service_is_chosen_by_number_or_name() {
        let ports =
            serde_json::json!([{ "name": "web", "port": 80 }, { "name": "metrics", "port": 9090 }]);
        let service = serde_json::json!({ "metadata": {}, "spec": { "ports": ports } });
        let service: Service = serde_json::from_value(service).expect("a Service");

        assert_eq!(find_port_name(&service, None), Ok("web"));
        assert_eq!(find_port_name(&service, Some("9090")), Ok("metrics"));
        assert_eq!(find_port_name(&service, Some("metrics")), Ok("metrics"));
        let why = find_port_name(&service, Some("443")).expect_err("no such port");
        assert_eq!(why, "has no port 443, only 80, 9090");
    }

    #[tokio::test]
    async fn a_tunnel_needs_a_reachable_host() {
        let cluster = TestCluster::with_unreachable_hosts();
        for (end, expected) in [
            (TunnelTarget::Api, "all control-plane hosts are unreachable"),
            (
                TunnelTarget::Etcd,
                "all hosts in the group 'etcd' are unreachable",
            ),
        ] {
            let dialer = open(&cluster.cx.site, &end).await;
            let why = dialer.map(drop).expect_err("no host");
            assert!(why.message.starts_with(expected), "{why}");
        }
    }
}
