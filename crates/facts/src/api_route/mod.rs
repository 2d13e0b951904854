//! Reads the route by which each node reaches an API server, for plans and for `doctor`.
//! `steps::route` changes the routes.

pub mod declared_endpoint;
pub mod endpoint_change;
pub mod fixed_addresses;
pub mod former_address;
pub mod virtual_ip;

use crate::machine::read_machine;
use crate::node;
use crate::restart_mark::RestartMark;
use crate::urls::{host_and_port, is_loopback};
use futures::future::join_all;
use kopsrun_cluster::kube::{KubeClient, PORT};
use kopsrun_cluster::machine::layout::{KEEPALIVED_CONFIG, KUBE_DIR, MANIFESTS};
use kopsrun_cluster::machine::{ComponentState, MachineModel};
use kopsrun_cluster::pki::port_certificate;
use kopsrun_cluster::{RemoteHost, quote};
use kopsrun_health::api_server;
use kopsrun_step_engine::OperationError;
use kopsrun_step_engine::cluster_site::ClusterSite;
use kopsrun_step_engine::groups;
use kopsrun_step_engine::host_addresses::is_ip;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

/// The script that reads a node's route. It prints only addresses, so that the keys in kubeconfigs
/// stay on their host.
const READ: &str = r#"server() { sed -n 's/^ *server: *//p' "$1" 2>/dev/null | tr -d "\"'" | head -n 1; }
for f; do echo "server $(server "$f")"; done
s=$(server "$1"); echo "kubelet $s"; s=${s#*://}
s=${s%:*}; s=${s#\[}; getent ahosts "${s%]}" | sed 's/ .*//; s/^/resolves /'
sed -nE 's/^\s*server\s+(\S+\s+)?(\S+:[0-9]+).*/backend \2/p' /etc/nginx/nginx.conf /etc/haproxy/haproxy.cfg 2>/dev/null
[ ! -e $due ] || echo "restart due"
held() { grep -oE '([0-9]+\.){3}[0-9]+|[0-9a-f]+:[0-9a-f]*:[0-9a-f:]+' "$1" | sed 's/^/held /'; }
[ ! -e $keepalived ] || ! systemctl is-active -q keepalived || { echo "holder keepalived"; held $keepalived; }
for f in $manifests/kube-vip.y*ml; do [ ! -e "$f" ] || { echo "holder kube-vip"; held "$f"; }; done
exit 0"#;

/// The time limit for a host to connect, and again for it to answer, if its route is only
/// displayed.
const HOST_LIMIT: Duration = Duration::from_secs(4);
/// The name of kube-proxy's ConfigMap, and the key of its kubeconfig.
pub const PROXY_KUBECONFIG: (&str, &str) = ("kube-proxy", "kubeconfig.conf");
/// The number of workers that `status` queries in a big cluster.
pub const SAMPLE_COUNT: usize = 3;

/// The program with which a node can hold a virtual IP.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum AddressHolder {
    Keepalived,
    KubeVip,
}

/// The route by which one node reaches an API server.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct NodeRoute {
    /// The name in the inventory.
    pub host: String,
    /// The path of the kubelet's kubeconfig.
    pub kubeconfig: String,
    /// The host and port to which the kubelet connects, or `None` if the machine is not a node.
    pub kubelet: Option<(String, u16)>,
    /// The addresses behind that endpoint: the backends of the local load balancer, or what the
    /// name resolves to on the node.
    pub targets: BTreeSet<String>,
    pub has_balancer: bool,
    /// The server hosts in all kubeconfigs of the node.
    pub servers: BTreeSet<String>,
    /// True if a run was killed after it changed kubeconfigs, but before their programs restarted.
    pub restart_due: bool,
    pub holder: Option<AddressHolder>,
    /// The IP addresses in the holder's settings.
    held: BTreeSet<String>,
}

/// Returns all names and addresses that the inventory has for a host, except loopback ones.
pub fn names_of(site: &ClusterSite, host: &str) -> BTreeSet<String> {
    let addresses = site.addresses(host);
    // SSH may go through a forwarded port.
    let names = addresses.all().filter(|name| !is_loopback(name));
    names.map(str::to_owned).collect()
}

/// Returns the ports at which API servers may listen: the default one and the kubelet's. The load
/// balancers of kubespray listen at the same port as the API servers, whichever that is.
fn api_ports(kubelet: Option<&(String, u16)>) -> BTreeSet<u16> {
    [PORT, kubelet.map_or(PORT, |(_, port)| *port)].into()
}

/// Returns true if an API server is ready at `host` and `port`, as seen from `from`. This needs a
/// request over TLS, because a load balancer accepts every TCP connection.
pub async fn is_ready(from: &RemoteHost, host: &str, port: u16) -> bool {
    let status = port_certificate::status(from, host, port, api_server::PATH).await;
    api_server::why_not_ready(status).is_none()
}

/// Returns the paths of the kubeconfigs that the machine's components use, the kubelet's first.
pub fn list_kubeconfigs(machine: &MachineModel) -> Vec<String> {
    let named = machine
        .components
        .iter()
        .filter_map(ComponentState::kubeconfig);
    [machine.kubelet_kubeconfig()]
        .into_iter()
        .chain(named)
        .collect()
}

/// Returns the IP addresses that [`READ`] has found in the holder's settings. The script also finds
/// parts of passwords that look like an IPv6 address.
fn parse_held_addresses(output: &str) -> BTreeSet<String> {
    let held = output.lines().filter_map(|line| line.strip_prefix("held "));
    held.filter(|text| is_ip(text)).map(str::to_owned).collect()
}

impl NodeRoute {
    pub async fn read(remote: &RemoteHost) -> Result<Self, OperationError> {
        let machine = read_machine(remote).await?;
        let kubeconfigs = list_kubeconfigs(&machine);
        let quoted: Vec<_> = kubeconfigs.iter().map(|path| quote(path)).collect();
        let paths = quoted.join(" ");
        let due = RestartMark::LeavingEndpoint.path();
        let script = format!(
            "due={due} keepalived={KEEPALIVED_CONFIG} manifests={MANIFESTS}; set -- {paths} {KUBE_DIR}/*.conf\n{READ}"
        );
        let text = remote.script(&script).await?;

        let all = |word: &'static str| text.lines().filter_map(move |line| line.strip_prefix(word));
        let kubelet = all("kubelet ").find_map(host_and_port);
        let is_local = kubelet.as_ref().is_some_and(|(host, _)| is_loopback(host));
        let ports = api_ports(kubelet.as_ref());
        let targets: BTreeSet<String> = if is_local {
            all("backend ")
                .filter_map(host_and_port)
                .filter(|(_, port)| ports.contains(port))
                .map(|(host, _)| host)
                .collect()
        } else {
            all("resolves ").map(str::to_owned).collect()
        };

        Ok(Self {
            has_balancer: is_local && !targets.is_empty(),
            servers: all("server ")
                .filter_map(host_and_port)
                .map(|(host, _)| host)
                .collect(),
            restart_due: all("restart ").next().is_some(),
            holder: all("holder ").next().map(|name| match name {
                "keepalived" => AddressHolder::Keepalived,
                _ => AddressHolder::KubeVip,
            }),
            held: parse_held_addresses(&text),
            kubeconfig: machine.kubelet_kubeconfig(),
            host: remote.name.clone(),
            kubelet,
            targets,
        })
    }

    /// Reads a route that is only displayed. Fails if the host is slow.
    pub async fn read_in_time(site: &ClusterSite, host: &str) -> Result<Self, OperationError> {
        let too_slow = || OperationError::new("the host didn't answer in time");
        let connect = site.host_unless_silent(host);
        let connected = site.pool.limit_time(HOST_LIMIT, connect).await;
        let remote = connected.ok_or_else(too_slow)??;

        let read = tokio::time::timeout(HOST_LIMIT, Self::read(&remote)).await;
        read.map_err(|_| too_slow())?
    }

    /// Returns true if this node can hold a virtual IP through which one of `routes` reaches the
    /// API. A virtual IP for an ingress or a Service does not count.
    pub fn can_hold_endpoint(&self, site: &ClusterSite, routes: &[Self]) -> bool {
        let leads_here =
            |route: &Self| !route.targets.is_disjoint(&self.held) && route.is_external(site);
        // Most nodes hold no address, and needn't be compared with all others.
        !self.held.is_empty() && routes.iter().any(leads_here)
    }

    /// Returns true if an API server is ready at the kubelet's endpoint.
    pub async fn answers(&self, site: &ClusterSite) -> bool {
        let Some((address, port)) = &self.kubelet else {
            return false;
        };
        match site.host(&self.host).await {
            Ok(remote) => is_ready(&remote, address, *port).await,
            Err(_) => false,
        }
    }

    /// Describes how the node's load balancer differs from the control plane, or returns `None` if
    /// no difference is found. `serving` are the hosts whose API servers it must list.
    pub fn balancer_problem(&self, site: &ClusterSite, serving: &[String]) -> Option<String> {
        // Names in the inventory can't be compared with addresses.
        if !self.has_balancer
            || groups::control_plane_hosts(site)
                .iter()
                .any(|host| node::address(site, host).is_none())
        {
            return None;
        }

        if let Some(host) = serving
            .iter()
            .find(|host| names_of(site, host).is_disjoint(&self.targets))
        {
            return Some(format!(
                "its load balancer is missing the API server on {host}"
            ));
        }

        let gone = self
            .targets
            .iter()
            .find(|address| find_control_plane_at(site, address).is_none())?;
        Some(format!(
            "its load balancer lists {gone}, which is not a control-plane node"
        ))
    }

    fn describe(&self, site: &ClusterSite) -> Option<String> {
        let (host, _) = self.kubelet.as_ref()?;
        let behind = self
            .targets
            .iter()
            .map(|address| find_control_plane_at(site, address).unwrap_or_else(|| address.clone()));
        let behind = behind.collect::<Vec<_>>().join(", ");
        Some(match () {
            () if self.has_balancer => format!("local load balancer → {behind}"),
            () if self.has_unknown_balancer(site) => "local load balancer → unknown".to_owned(),
            () if self.stays_on_node(site) => "on the node itself".to_owned(),
            () if self.is_external(site) => {
                format!("{host} (external load balancer or virtual IP)")
            }
            () => format!("{host} = {behind}"),
        })
    }

    /// Returns true if the kubelet connects only to the API server of its own node, which listens at
    /// `api_port`. At another port of the node there may be a load balancer.
    pub fn uses_own_server(&self, site: &ClusterSite, api_port: u16) -> bool {
        let mut ports = self.kubelet.iter().map(|(_, port)| *port);
        self.stays_on_node(site) && ports.all(|port| port == api_port)
    }

    /// Returns true if the kubelet connects only to its own node, and to no known balancer there.
    fn stays_on_node(&self, site: &ClusterSite) -> bool {
        let is_own = |address: &String| {
            is_loopback(address)
                || find_control_plane_at(site, address).as_ref() == Some(&self.host)
        };
        let names_loopback = self
            .kubelet
            .as_ref()
            .is_some_and(|(host, _)| is_loopback(host));
        let leads_here = !self.targets.is_empty() && self.targets.iter().all(is_own);
        !self.has_balancer && (names_loopback || leads_here)
    }

    /// Returns true if the kubelet connects to localhost, although the node has no API server and
    /// the usual load balancer files list no backend.
    pub fn has_unknown_balancer(&self, site: &ClusterSite) -> bool {
        !self.has_balancer
            && self
                .kubelet
                .as_ref()
                .is_some_and(|(host, _)| is_loopback(host))
            && !groups::control_plane_hosts(site).contains(&self.host)
    }

    /// Returns true if the kubelet connects to an external load balancer or a virtual IP.
    pub fn is_external(&self, site: &ClusterSite) -> bool {
        !self.has_balancer
            && self.targets.iter().any(|address| {
                !is_loopback(address) && find_control_plane_at(site, address).is_none()
            })
    }
}

/// Returns the control-plane host that has `address`, if any.
pub fn find_control_plane_at(site: &ClusterSite, address: &str) -> Option<String> {
    groups::control_plane_hosts(site)
        .into_iter()
        .find(|host| names_of(site, host).contains(address))
}

/// Returns the routes of all nodes of the inventory other than `except`, and the hosts whose route
/// can't be read.
pub async fn read_all(site: &ClusterSite, except: Option<&str>) -> (Vec<NodeRoute>, Vec<String>) {
    let mut hosts = groups::control_planes_and_workers(site);
    hosts.retain(|host| Some(host.as_str()) != except);
    let read = join_all(
        hosts
            .iter()
            .map(|host| async move { NodeRoute::read(&site.host(host).await?).await }),
    )
    .await;

    let closed = hosts
        .into_iter()
        .zip(&read)
        .filter(|(_, route)| route.is_err())
        .map(|(host, _)| host)
        .collect();
    (read.into_iter().flatten().collect(), closed)
}

/// Returns the hosts whose routes are displayed: all nodes, but only `samples` workers of a big
/// cluster.
pub fn sample_hosts(site: &ClusterSite, samples: usize) -> BTreeSet<String> {
    let mut hosts = groups::control_planes_and_workers(site);
    let workers = groups::plain_workers(site);
    if workers.len() > groups::FEW_WORKERS {
        for worker in &workers[samples..] {
            hosts.remove(worker);
        }
    }
    hosts
}

/// Returns a line with the number of workers that have no route in `routes`, or `None` if the
/// cluster is small.
fn describe_left_out(site: &ClusterSite, routes: &[NodeRoute]) -> Option<String> {
    let workers = groups::plain_workers(site);
    (workers.len() > groups::FEW_WORKERS).then(|| {
        let read = routes.iter().filter(|route| workers.contains(&route.host));
        let count = workers.len() - read.count();
        format!("API endpoint of {count} workers: not read; to check all nodes: kopsrun doctor")
    })
}

/// Returns lines that describe how nodes reach the API server, and how their load balancers differ
/// from the control plane.
pub fn summarize_routes(site: &ClusterSite, routes: &[NodeRoute]) -> Vec<String> {
    let control_plane_hosts = groups::control_plane_hosts(site);
    let mut lines = describe(site, routes);
    lines.extend(describe_left_out(site, routes));

    let problems: BTreeMap<String, &String> = routes
        .iter()
        .filter_map(|route| {
            Some((
                route.balancer_problem(site, &control_plane_hosts)?,
                &route.host,
            ))
        })
        .collect();
    lines.extend(
        problems.iter().map(|(problem, host)| {
            format!("{host}: {problem}; to check all nodes: kopsrun doctor")
        }),
    );
    lines
}

/// Returns the notes for every plan on how nodes reach the API server.
pub async fn plan_notes(site: &ClusterSite) -> Vec<String> {
    let hosts = sample_hosts(site, 0);
    let reads = hosts.iter().map(|host| NodeRoute::read_in_time(site, host));
    let routes: Vec<_> = join_all(reads).await.into_iter().flatten().collect();

    let mut notes = describe(site, &routes);
    notes.extend(describe_left_out(site, &routes));
    notes
}

/// Returns the hosts of each distinct route, by the description of the route.
pub fn group_routes<'a>(
    site: &ClusterSite,
    routes: &'a [NodeRoute],
) -> BTreeMap<String, Vec<&'a str>> {
    let mut ways: BTreeMap<String, Vec<&str>> = BTreeMap::new();
    for route in routes {
        if let Some(way) = route.describe(site) {
            ways.entry(way).or_default().push(&route.host);
        }
    }
    ways
}

/// Returns one line for each distinct route, and one about the virtual IP if there is one.
fn describe(site: &ClusterSite, routes: &[NodeRoute]) -> Vec<String> {
    let ways = group_routes(site, routes);
    let line = |(way, hosts): (String, Vec<&str>)| match hosts.len() {
        ..=3 => format!("API endpoint of {}: {way}", hosts.join(", ")),
        count => format!("API endpoint of {count} nodes: {way}"),
    };
    let holders = VirtualIpHolders::count(site, routes).map(|holders| holders.to_string());
    ways.into_iter().map(line).chain(holders).collect()
}

/// The control-plane nodes that can hold the virtual IP through which nodes reach the API, and
/// those that can't.
pub struct VirtualIpHolders {
    pub able: Vec<String>,
    pub unable: Vec<String>,
    /// The number of control-plane hosts, including those that were not read.
    total: usize,
}

impl VirtualIpHolders {
    /// Returns `None` if the control plane holds no virtual IP that a node uses.
    pub fn count(site: &ClusterSite, routes: &[NodeRoute]) -> Option<Self> {
        let hosts = groups::control_plane_hosts(site);
        let list = |can_hold: bool| -> Vec<String> {
            let servers = routes.iter().filter(|route| hosts.contains(&route.host));
            let chosen = servers.filter(|route| route.can_hold_endpoint(site, routes) == can_hold);
            chosen.map(|route| route.host.clone()).collect()
        };
        let holders = Self {
            able: list(true),
            unable: list(false),
            total: hosts.len(),
        };
        (!holders.able.is_empty()).then_some(holders)
    }
}

impl fmt::Display for VirtualIpHolders {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "virtual IP: {} of {} control-plane nodes can hold it ({})",
            self.able.len(),
            self.total,
            self.able.join(", ")
        )?;
        match self
            .total
            .saturating_sub(self.able.len() + self.unable.len())
        {
            0 => Ok(()),
            unread => write!(f, "; {unread} did not answer"),
        }
    }
}

/// Returns the URL to which the cluster sends new nodes. Returns `None` if there is none, or if
/// each node has its own local load balancer.
pub async fn cluster_endpoint(kube: &KubeClient) -> Result<Option<String>, OperationError> {
    read_shared_server(kube, "kube-public", "cluster-info", "kubeconfig").await
}

/// Returns the URL at which the kube-proxy pods of all nodes reach the API. Returns `None` if there
/// is no such ConfigMap, or if each pod uses its own node.
pub async fn read_proxy_server(kube: &KubeClient) -> Result<Option<String>, OperationError> {
    let (name, key) = PROXY_KUBECONFIG;
    read_shared_server(kube, "kube-system", name, key).await
}

/// Returns the server of the kubeconfig in a ConfigMap, or `None` if it has none or a local one.
async fn read_shared_server(
    kube: &KubeClient,
    namespace: &str,
    name: &str,
    key: &str,
) -> Result<Option<String>, OperationError> {
    let map = kube.config_map(namespace, name).await?;
    let text = map
        .and_then(|map| map.data?.remove(key))
        .unwrap_or_default();
    let url = node::kubeconfig::value(&text, "server");
    Ok(url.filter(|url| host_and_port(url).is_some_and(|(host, _)| !is_loopback(&host))))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bgp_password_is_not_taken_for_an_address() {
        // The script prints the last two lines for kube-vip's peer `10.0.0.1:65000:c0ffee:false`.
        let output = "holder kube-vip\nheld fd00::9\nheld 10.0.0.1\nheld 65000:c0ffee:fa\n";

        let held: Vec<_> = parse_held_addresses(output).into_iter().collect();

        assert_eq!(held, ["10.0.0.1", "fd00::9"]);
    }
}
