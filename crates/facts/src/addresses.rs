//! Finds the address that a host has in the cluster, if the inventory has no `ip` for it.
//!
//! In a cloud, `ansible_host` is often a public address or a DNS name, and the cluster uses a
//! private network. The servers (the hosts that run etcd or the control plane) determine which
//! network that is. The address of any other host is chosen from that network.

use crate::host::list_interfaces;
use crate::machine::read_machine;
use crate::node;
use futures::future::join_all;
use ipnet::IpNet;
use kopsrun_cluster::RemoteHost;
use kopsrun_cluster::etcd::etcd_settings::{self, host_of};
use kopsrun_cluster::host_access::HostAccess;
use kopsrun_cluster::kube::{KubeClient, Node, is_on};
use kopsrun_cluster::machine::ComponentKind;
use kopsrun_step_engine::OperationError;
use kopsrun_step_engine::cluster_site::ClusterSite;
use kopsrun_step_engine::fan_out::join_hosts;
use kopsrun_step_engine::groups;
use kopsrun_step_engine::host_addresses::ObservedAddress;
use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

/// The time limit for reading the Nodes of hosts that do not report an address themselves.
/// Kubernetes may be down, and its repair must not wait for it.
const NODE_LIMIT: Duration = Duration::from_secs(10);
const DNS_LIMIT: Duration = Duration::from_secs(5);

/// The known addresses of one host.
#[derive(Debug, Default)]
struct HostNetwork {
    host: String,
    is_server: bool,
    /// The address to which SSH connects, or `None` if SSH uses a name.
    ssh: Option<IpAddr>,
    /// The addresses of the machine, or `None` if it is unreachable.
    interfaces: Option<Vec<IpNet>>,
    /// The address that the inventory or the components name for a server, if the machine has it.
    advertised: Option<IpNet>,
    of_node: Option<IpAddr>,
}

impl HostNetwork {
    fn has_address(&self, address: IpAddr) -> bool {
        let mut interfaces = self.interfaces.iter().flatten();
        interfaces.any(|interface| interface.addr() == address)
    }

    fn uses_other_address_than_ssh(&self) -> bool {
        self.advertised
            .is_some_and(|advertised| Some(advertised.addr()) != self.ssh)
    }
}

/// Reads the cluster addresses of the servers and of `new_host`, and stores them in `site`.
/// Contacts no host if the inventory has them all.
///
/// An address that can't be found stays unknown, and the operation that needs it refuses.
pub async fn observe(site: &ClusterSite, new_host: Option<&str>) {
    let servers = groups::servers(site);
    let mut hosts = servers.clone();
    hosts.extend(
        new_host
            .map(str::to_owned)
            .filter(|host| !servers.contains(host)),
    );
    if !hosts.iter().any(|host| lacks_address(site, host)) {
        return;
    }

    let reads = hosts
        .iter()
        .map(|host| read_host(site, host, servers.contains(host)));
    let mut all = Box::pin(join_all(reads)).await;
    if !all.iter().any(HostNetwork::uses_other_address_than_ssh) {
        return;
    }

    // Without the Nodes, a host is still known by its interfaces.
    let _ = tokio::time::timeout(NODE_LIMIT, Box::pin(read_nodes(site, &mut all))).await;
    for own in all.iter().filter(|own| lacks_address(site, &own.host)) {
        let observed = ObservedAddress {
            current: choose_address(own, &all),
            of_node: own.of_node,
        };
        site.record_address(&own.host, observed);
    }
}

/// Lists the Nodes. If a worker has neither the name of its Node nor an `ip`, this also stores the
/// worker's address in `site`, so that [`node::find`] finds that Node. Otherwise no host is
/// contacted.
///
/// # Errors
/// Fails if the Nodes can't be listed.
pub async fn list_nodes(
    site: &ClusterSite,
    kube: &KubeClient,
) -> Result<Vec<Node>, OperationError> {
    let nodes = kube.nodes().await?;
    let names: BTreeSet<&str> = nodes.iter().map(node::name).collect();
    let mut workers = groups::plain_workers(site);
    workers.retain(|host| {
        !names.contains(host.to_ascii_lowercase().as_str())
            && lacks_address(site, host)
            && node::find(site, &nodes, host).is_none()
    });
    if workers.is_empty() {
        return Ok(nodes);
    }

    let mut unlisted = node::list_unlisted(site, &nodes);
    unlisted.retain(|node| !node::is_control_plane(node));
    if unlisted.is_empty() {
        return Ok(nodes);
    }

    let reads = workers
        .iter()
        .map(|host| Box::pin(find_worker_address(site, host, &unlisted)));
    let addresses = join_hosts(reads.collect()).await;
    for (host, address) in workers.iter().zip(&addresses) {
        // A worker reports its Node's addresses itself, so an address that another host or Node
        // also has is not trusted.
        let claims = addresses.iter().filter(|other| *other == address).count();
        let has_address = |node: &&Node| {
            node::addresses(node)
                .use_with_cross_check()
                .any(|text| text.parse().ok() == *address)
        };
        if address.is_some() && claims == 1 && nodes.iter().filter(has_address).count() == 1 {
            site.record_address(
                host,
                ObservedAddress {
                    current: *address,
                    of_node: *address,
                },
            );
        }
    }
    Ok(nodes)
}

/// Returns enough Nodes for [`node::find`] to find `hosts` among them. All Nodes are listed only if
/// there are many hosts, or if a host has no Node of the same name.
pub async fn read_nodes_of_hosts(
    site: &ClusterSite,
    kube: &KubeClient,
    hosts: &[String],
) -> Result<Vec<Node>, OperationError> {
    if hosts.len() <= groups::FEW_WORKERS {
        let named = join_all(hosts.iter().map(|host| node::read_namesake(kube, host))).await;
        if let Some(nodes) = named.into_iter().collect() {
            return Ok(nodes);
        }
    }
    list_nodes(site, kube).await
}

/// Returns the address of the Node among `nodes` that belongs to the worker `host`, if there is
/// one. Either the worker's DNS name resolves to that address, or its machine has that address and
/// the Node's machine ID.
async fn find_worker_address(site: &ClusterSite, host: &str, nodes: &[&Node]) -> Option<IpAddr> {
    let name = site.addresses(host).for_ssh().to_owned();
    let resolved = tokio::time::timeout(DNS_LIMIT, tokio::net::lookup_host((name, 0))).await;
    let resolved: Vec<IpAddr> = resolved
        .into_iter()
        .flatten()
        .flatten()
        .map(|socket| socket.ip())
        .collect();
    let by_name = nodes
        .iter()
        .filter_map(|node| node_address(node))
        .find(|address| resolved.contains(address));
    if by_name.is_some() {
        return by_name;
    }

    let remote = site.host_unless_silent(host).await.ok()?;
    let (id, interfaces) = tokio::try_join!(
        node::read_kubelet_machine_id(&remote),
        list_interfaces(&remote)
    )
    .ok()?;
    let id = id?;
    let of_machine = nodes.iter().filter(|node| is_on(node, &id));
    of_machine
        .filter_map(|node| node_address(node))
        .find(|address| interfaces.iter().any(|network| network.addr() == *address))
}

/// Stores the address of a server's Node, by which its etcd member is found if the host is dead.
/// This is for callers that have already read the Nodes.
pub fn note_node(site: &ClusterSite, host: &str, node: &Node) {
    let observed = ObservedAddress {
        current: None,
        of_node: node_address(node),
    };
    site.record_address(host, observed);
}

fn lacks_address(site: &ClusterSite, host: &str) -> bool {
    let declared = site.declared_addresses(host);
    declared.is_ok_and(|declared| !declared.has_cluster_address())
}

async fn read_host(site: &ClusterSite, host: &str, is_server: bool) -> HostNetwork {
    let declared = site.declared_addresses(host).unwrap_or_default();
    let mut own = HostNetwork {
        host: host.to_owned(),
        is_server,
        ssh: declared.for_ssh().parse().ok(),
        ..HostNetwork::default()
    };
    let Ok(remote) = site.host_unless_silent(host).await else {
        return own;
    };

    let named = async {
        if !is_server {
            Vec::new()
        } else if declared.has_cluster_address() {
            declared.in_cluster().into_iter().collect()
        } else {
            list_advertised(&remote).await
        }
    };
    let (interfaces, named) = tokio::join!(list_interfaces(&remote), named);
    own.interfaces = interfaces.ok();
    own.advertised = named.iter().find_map(|text| {
        let address: IpAddr = text.parse().ok()?;
        let mut interfaces = own.interfaces.iter().flatten().copied();
        interfaces.find(|one| one.addr() == address && !address.is_loopback())
    });
    own
}

/// Returns the addresses that the components of a server advertise. Those of Kubernetes come first,
/// because etcd may have a separate network.
async fn list_advertised(remote: &RemoteHost) -> Vec<String> {
    let (machine, etcd) = tokio::join!(read_machine(remote), etcd_settings::settings(remote));
    let mut addresses = Vec::new();
    for (kind, flag) in [
        (ComponentKind::Kubelet, "node-ip"),
        (ComponentKind::ApiServer, "advertise-address"),
    ] {
        let component = machine.iter().find_map(|machine| machine.component(kind));
        if let Some(value) = component.and_then(|component| component.config.flag(flag)) {
            addresses.extend(value.split(',').map(str::to_owned));
        }
    }

    let peer_urls = etcd
        .iter()
        .flatten()
        .flat_map(|settings| settings.peer_urls());
    addresses.extend(peer_urls.map(|url| host_of(&url).to_owned()));
    addresses
}

/// Fills in `of_node` for the hosts whose address is still unknown.
async fn read_nodes(site: &ClusterSite, all: &mut [HostNetwork]) {
    let is_wanted = |own: &HostNetwork| own.advertised.is_none() && lacks_address(site, &own.host);
    if !all.iter().any(is_wanted) {
        return;
    }

    // Use only reachable hosts. A dead control-plane host would use up the time limit, and its Node
    // is exactly the one that is needed.
    let mut accesses: Vec<Arc<dyn HostAccess>> = Vec::new();
    let control_plane_hosts = groups::control_plane_hosts(site);
    for own in all
        .iter()
        .filter(|own| own.interfaces.is_some() && control_plane_hosts.contains(&own.host))
    {
        if let Ok(remote) = site.host(&own.host).await {
            accesses.push(Arc::new(remote));
        }
    }

    let opened = match &site.kubeconfig {
        Some(path) => KubeClient::direct(path).await,
        None => KubeClient::open(accesses).await,
    };
    let Ok(kube) = opened else {
        return;
    };

    for own in all.iter_mut().filter(|own| is_wanted(own)) {
        let node = node::read_namesake(&kube, &own.host).await;
        own.of_node = node.as_ref().and_then(node_address);
    }
}

fn node_address(node: &Node) -> Option<IpAddr> {
    node::internal_addresses(node)
        .use_with_cross_check()
        .next()?
        .parse()
        .ok()
}

/// Returns the address of `own` in the cluster, or `None` if it is unknown or ambiguous. A node gets
/// certificates for this address, so it is never one that another server has.
fn choose_address(own: &HostNetwork, all: &[HostNetwork]) -> Option<IpAddr> {
    if let Some(advertised) = own.advertised {
        return Some(advertised.addr());
    }

    let servers = || {
        all.iter()
            .filter(|other| other.is_server && other.host != own.host)
    };
    let is_free = |address: &IpAddr| {
        !servers().any(|server| server.has_address(*address) || server.of_node == Some(*address))
    };

    let of_node = own.of_node.filter(is_free);
    let Some(interfaces) = &own.interfaces else {
        return of_node;
    };
    if of_node.is_some_and(|address| own.has_address(address)) {
        return of_node;
    }

    let networks: Vec<IpNet> = servers().filter_map(|server| server.advertised).collect();
    let mut candidates: Vec<IpAddr> = interfaces.iter().map(IpNet::addr).filter(is_free).collect();
    candidates.retain(|address| networks.iter().any(|network| network.contains(address)));
    if candidates.len() > 1 {
        candidates.retain(|address| Some(*address) != own.ssh);
    }
    match candidates[..] {
        [only] => Some(only),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Chooses the address of a worker, given one server at 10.0.0.1 that also holds the virtual IP
    /// 10.0.0.100.
    fn choose(interfaces: Option<&[&str]>, of_node: Option<&str>) -> Option<String> {
        let parse = |all: &[&str]| {
            all.iter()
                .map(|text| text.parse().expect("a network"))
                .collect()
        };
        let server = HostNetwork {
            host: "node1".to_owned(),
            is_server: true,
            interfaces: Some(parse(&["192.0.2.1/24", "10.0.0.1/24", "10.0.0.100/24"])),
            advertised: "10.0.0.1/24".parse().ok(),
            ..HostNetwork::default()
        };
        let worker = HostNetwork {
            host: "node4".to_owned(),
            ssh: "192.0.2.4".parse().ok(),
            interfaces: interfaces.map(parse),
            of_node: of_node.and_then(|text| text.parse().ok()),
            ..HostNetwork::default()
        };

        choose_address(&worker, &[server]).map(|address| address.to_string())
    }

    #[test]
    fn a_new_machine_has_its_address_in_the_network_of_the_servers() {
        let interfaces = [
            "127.0.0.1/8",
            "192.0.2.4/24",
            "10.0.0.44/24",
            "172.17.0.1/16",
        ];
        assert_eq!(
            choose(Some(&interfaces), Some("10.0.0.4")).as_deref(),
            Some("10.0.0.44")
        );
    }

    #[test]
    fn a_dead_machine_has_the_address_of_its_node() {
        assert_eq!(choose(None, Some("10.0.0.4")).as_deref(), Some("10.0.0.4"));
    }

    #[test]
    fn an_address_is_not_guessed_among_several() {
        assert_eq!(choose(Some(&["10.0.0.4/24", "10.0.0.5/24"]), None), None);
        assert_eq!(choose(Some(&["192.0.2.4/24"]), None), None);
    }

    #[test]
    fn a_worker_never_gets_an_address_of_a_server() {
        assert_eq!(choose(Some(&["10.0.0.100/24"]), Some("10.0.0.100")), None);
        assert_eq!(choose(None, Some("10.0.0.1")), None);
    }
}
