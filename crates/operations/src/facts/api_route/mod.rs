//! How each node reaches an API server: read for plans and for `doctor`. `steps::route` changes it.

pub(crate) mod declared_endpoint;
pub mod endpoint_change;
pub(crate) mod former_address;

use crate::engine::StepFailure;
use crate::engine::cluster_site::ClusterSite;
use crate::engine::groups;
use crate::facts::machine::read_machine;
use crate::facts::node;
use crate::facts::urls::{host_and_port, is_loopback};
use futures::future::join_all;
use kopsrun_cluster::kube::{KubeClient, PORT};
use kopsrun_cluster::machine::layout::{KEEPALIVED_CONFIG, KUBE_DIR, MANIFESTS};
use kopsrun_cluster::machine::{ComponentState, MachineModel};
use kopsrun_cluster::pki::port_certificate;
use kopsrun_cluster::{RemoteHost, quote};
use kopsrun_health::api_server;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

/// Prints addresses only: the keys in kubeconfigs stay on their host.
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
/// Lists the kubeconfigs that were changed, until their readers have restarted.
pub(crate) const CHANGED_KUBECONFIGS: &str = "/run/kopsrun-endpoint";

/// For a host to connect, and again to answer, where its route is only shown.
const PATIENCE: Duration = Duration::from_secs(4);
/// How many workers of a big cluster `status` asks.
const SAMPLES: usize = 3;

/// The program with which a node can hold a virtual IP.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum AddressHolder {
    Keepalived,
    KubeVip,
}

/// What one node knows.
#[derive(Clone)]
pub(crate) struct NodeRoute {
    pub(crate) remote: RemoteHost,
    /// The path of its kubelet's.
    pub(crate) kubeconfig: String,
    /// Where its kubelet asks; none: the machine is no node.
    pub(crate) kubelet: Option<(String, u16)>,
    /// The addresses behind that: of its local balancer, or what the name resolves to there.
    pub(crate) targets: BTreeSet<String>,
    pub(crate) has_balancer: bool,
    /// The servers of all its kubeconfigs.
    pub(crate) servers: BTreeSet<String>,
    /// A run was killed after it had changed kubeconfigs, before their programs read them.
    pub(crate) restart_due: bool,
    pub(crate) holder: Option<AddressHolder>,
    /// The IP addresses in the holder's settings.
    held: BTreeSet<String>,
}

/// All that the inventory calls a host.
pub(crate) fn names_of(site: &ClusterSite, host: &str) -> BTreeSet<String> {
    let addresses = site.addresses(host);
    // SSH may go through a forwarded port.
    let names = addresses.all().filter(|name| !is_loopback(name));
    names.map(str::to_owned).collect()
}

/// kubespray's balancers listen at the port of the API servers, whichever that is.
fn api_ports(kubelet: Option<&(String, u16)>) -> BTreeSet<u16> {
    [PORT, kubelet.map_or(PORT, |(_, port)| *port)].into()
}

/// Through TLS: a balancer takes every connection.
pub async fn is_ready(from: &RemoteHost, host: &str, port: u16) -> bool {
    let status = port_certificate::status(from, host, port, api_server::PATH).await;
    api_server::why_not_ready(status).is_none()
}

/// Those that the machine's components name. The kubelet's is the first.
pub(crate) fn list_kubeconfigs(machine: &MachineModel) -> Vec<String> {
    let named = machine
        .components
        .iter()
        .filter_map(ComponentState::kubeconfig);
    [machine.kubelet_kubeconfig()]
        .into_iter()
        .chain(named)
        .collect()
}

impl NodeRoute {
    pub(crate) async fn read(remote: RemoteHost) -> Result<Self, StepFailure> {
        let machine = read_machine(&remote).await?;
        let paths =
            Vec::from_iter(list_kubeconfigs(&machine).iter().map(|path| quote(path))).join(" ");
        let script = format!(
            "due={CHANGED_KUBECONFIGS} keepalived={KEEPALIVED_CONFIG} manifests={MANIFESTS}; set -- {paths} {KUBE_DIR}/*.conf\n{READ}"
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
            held: all("held ").map(str::to_owned).collect(),
            kubeconfig: machine.kubelet_kubeconfig(),
            remote,
            kubelet,
            targets,
        })
    }

    /// It can hold a virtual IP at which one of `routes` asks for the API. One for an ingress or a Service doesn't count.
    pub(crate) fn can_hold_endpoint(&self, site: &ClusterSite, routes: &[Self]) -> bool {
        routes
            .iter()
            .any(|route| !route.targets.is_disjoint(&self.held) && route.is_external(site))
    }

    /// An API server is ready where the kubelet asks.
    pub(crate) async fn answers(&self) -> bool {
        match &self.kubelet {
            Some((host, port)) => is_ready(&self.remote, host, *port).await,
            None => false,
        }
    }

    /// How its balancer differs from the control plane, of which these hosts serve.
    pub(crate) fn balancer_problem(
        &self,
        site: &ClusterSite,
        serving: &[String],
    ) -> Option<String> {
        // Names in the inventory can't be compared with addresses.
        if !self.has_balancer
            || groups::control_plane_hosts(site)
                .iter()
                .any(|plane| node::address(site, plane).is_none())
        {
            return None;
        }
        if let Some(plane) = serving
            .iter()
            .find(|plane| names_of(site, plane).is_disjoint(&self.targets))
        {
            return Some(format!(
                "its load balancer is missing the API server on {plane}"
            ));
        }
        let gone = self
            .targets
            .iter()
            .find(|address| plane_at(site, address).is_none())?;
        Some(format!(
            "its load balancer lists {gone}, which is not a control-plane node"
        ))
    }

    fn describe(&self, site: &ClusterSite) -> Option<String> {
        let (host, _) = self.kubelet.as_ref()?;
        let behind = self
            .targets
            .iter()
            .map(|address| plane_at(site, address).unwrap_or_else(|| address.clone()));
        let behind = behind.collect::<Vec<_>>().join(", ");
        Some(match () {
            () if self.has_balancer => format!("local load balancer → {behind}"),
            () if self.has_unknown_balancer(site) => "local load balancer → unknown".to_owned(),
            () if is_loopback(host) || is_loopback(&behind) || behind == self.remote.name => {
                "on the node itself".to_owned()
            }
            () if self.is_external(site) => {
                format!("{host} (external load balancer or virtual IP)")
            }
            () => format!("{host} = {behind}"),
        })
    }

    /// Its kubelet asks on the node, but that has no API server, and the usual files list none.
    pub(crate) fn has_unknown_balancer(&self, site: &ClusterSite) -> bool {
        !self.has_balancer
            && (self.kubelet.as_ref()).is_some_and(|(host, _)| is_loopback(host))
            && !groups::control_plane_hosts(site).contains(&self.remote.name)
    }

    pub(crate) fn is_external(&self, site: &ClusterSite) -> bool {
        !self.has_balancer
            && self
                .targets
                .iter()
                .any(|address| !is_loopback(address) && plane_at(site, address).is_none())
    }
}

fn plane_at(site: &ClusterSite, address: &str) -> Option<String> {
    groups::control_plane_hosts(site)
        .into_iter()
        .find(|plane| names_of(site, plane).contains(address))
}

/// The routes of all nodes of the inventory but one, and the hosts that can't be asked.
pub(crate) async fn read_all(
    site: &ClusterSite,
    except: Option<&str>,
) -> (Vec<NodeRoute>, Vec<String>) {
    let mut hosts = groups::planes_and_workers(site);
    hosts.retain(|host| Some(host.as_str()) != except);
    let read = join_all(
        hosts
            .iter()
            .map(|host| async move { NodeRoute::read(site.host(host).await?).await }),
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

/// Only for people to read, so hosts that are slow are left out, and all but `samples` workers of a big cluster. Also says how many those are.
async fn read_quickly(site: &ClusterSite, samples: usize) -> (Vec<NodeRoute>, Option<String>) {
    let (mut hosts, workers) = (
        groups::planes_and_workers(site),
        groups::plain_workers(site),
    );
    let is_big = workers.len() > groups::FEW_WORKERS;
    if is_big {
        for worker in &workers[samples..] {
            hosts.remove(worker);
        }
    }
    let read = hosts.iter().map(|host| async move {
        let connect = site
            .pool
            .limit_time(PATIENCE, site.host_unless_silent(host));
        let remote = connect.await?.ok()?;
        tokio::time::timeout(PATIENCE, NodeRoute::read(remote))
            .await
            .ok()?
            .ok()
    });
    let routes = Vec::from_iter(join_all(read).await.into_iter().flatten());
    let left_out = is_big.then(|| {
        let read = routes
            .iter()
            .filter(|one| workers.contains(&one.remote.name));
        let count = workers.len() - read.count();
        format!("API endpoint of {count} workers: not read; to check all nodes: kopsrun doctor")
    });
    (routes, left_out)
}

/// How nodes reach the API server, and how their balancers differ from the control plane.
pub async fn summary(site: &ClusterSite) -> Vec<String> {
    let (routes, left_out) = read_quickly(site, SAMPLES).await;
    let control_plane_hosts = groups::control_plane_hosts(site);
    let mut lines = describe(site, &routes);
    lines.extend(left_out);
    let problems: BTreeMap<String, &String> = routes
        .iter()
        .filter_map(|route| {
            Some((
                route.balancer_problem(site, &control_plane_hosts)?,
                &route.remote.name,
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

/// How nodes reach the API server, for every plan.
pub(crate) async fn plan_notes(site: &ClusterSite) -> Vec<String> {
    let (routes, left_out) = read_quickly(site, 0).await;
    describe(site, &routes)
        .into_iter()
        .chain(left_out)
        .collect()
}

/// A line for each way that nodes take.
fn describe(site: &ClusterSite, routes: &[NodeRoute]) -> Vec<String> {
    let mut ways: BTreeMap<String, Vec<&str>> = BTreeMap::new();
    for route in routes {
        if let Some(way) = route.describe(site) {
            ways.entry(way).or_default().push(&route.remote.name);
        }
    }
    let line = |(way, hosts): (String, Vec<&str>)| match hosts.len() {
        ..=3 => format!("API endpoint of {}: {way}", hosts.join(", ")),
        count => format!("API endpoint of {count} nodes: {way}"),
    };
    let holders = VirtualIpHolders::count(site, routes).map(|holders| holders.to_string());
    ways.into_iter().map(line).chain(holders).collect()
}

/// The control-plane nodes that can hold the virtual IP by which nodes reach the API, and those that can't.
pub(crate) struct VirtualIpHolders {
    able: Vec<String>,
    pub(crate) unable: Vec<String>,
    /// All control-plane hosts, also those that weren't read.
    total: usize,
}

impl VirtualIpHolders {
    /// None: the control plane holds no virtual IP that a node uses.
    pub(crate) fn count(site: &ClusterSite, routes: &[NodeRoute]) -> Option<Self> {
        let hosts = groups::control_plane_hosts(site);
        let list = |can_hold: bool| -> Vec<String> {
            let chosen = routes
                .iter()
                .filter(|route| route.can_hold_endpoint(site, routes) == can_hold);
            let names = chosen.map(|route| route.remote.name.clone());
            names.filter(|name| hosts.contains(name)).collect()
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

/// The URL to which the cluster sends new nodes, unless each has a balancer of its own.
pub(crate) async fn cluster_endpoint(kube: &KubeClient) -> Result<Option<String>, StepFailure> {
    let map = kube.config_map("kube-public", "cluster-info").await?;
    let text = map
        .and_then(|map| map.data?.remove("kubeconfig"))
        .unwrap_or_default();
    let url = node::kubeconfig::value(&text, "server");
    Ok(url.filter(|url| host_and_port(url).is_some_and(|(host, _)| !is_loopback(&host))))
}
