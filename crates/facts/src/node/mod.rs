//! Connects to Kubernetes, and matches the inventory's hosts with nodes.

pub mod applied_marks;
pub mod disruption_budget;
pub mod field_writers;
pub mod kubeconfig;
pub mod node_details;
pub mod own_machine;
pub mod rewrite_settings;
pub mod selector;

pub mod api;
pub mod parse_labels;

use futures::future::join_all;
use kopsrun_cluster::host_access::HostAccess;
use kopsrun_cluster::kube::{self, KubeClient, KubeError, Kubelet, Node, WrittenBy};
use kopsrun_cluster::machine::MachineModel;
use kopsrun_cluster::machine::layout::KUBELET_KUBECONFIG;
use kopsrun_cluster::{ReleaseVersion, RemoteHost};
use kopsrun_journal::EventSink;
use kopsrun_runner::facts::FactCache;
use kopsrun_step_engine::cluster_site::ClusterSite;
use kopsrun_step_engine::groups::{CONTROL_PLANE, control_plane_hosts};
use kopsrun_step_engine::hint::suggest_command;
use kopsrun_step_engine::wording::list_some;
use kopsrun_step_engine::{OperationError, RunContext};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The ConfigMap in which healing keeps its incidents, and the key of their JSON.
pub const HEALING_CONFIG_MAP: &str = "kopsrun-heal";
pub const HEALING_KEY: &str = "ledger";

/// The paths that show that a kubelet has run on a machine. The machine ID alone is not enough,
/// because it is copied together with a disk image.
const KUBELET_TRACES: [&str; 3] = [
    KUBELET_KUBECONFIG,
    "/var/lib/kubelet/pki",
    "/var/lib/kubelet/pods",
];

/// Connects to the control-plane hosts. Returns the reachable ones, and the others with the reason.
pub async fn accesses(
    site: &ClusterSite,
) -> Result<(Vec<Arc<dyn HostAccess>>, Vec<(String, OperationError)>), OperationError> {
    let control_plane_hosts = control_plane_hosts(site);
    if control_plane_hosts.is_empty() {
        return Err(OperationError::new(format!(
            "the inventory group '{}' is missing or empty",
            CONTROL_PLANE[0]
        ))
        .hint("the older names 'kube_master' and 'kube-master' work too")
        .hint("add the control-plane hosts to it, or use a kubeconfig on the controller: --kubeconfig FILE"));
    }

    let connected = join_all(control_plane_hosts.iter().map(|name| site.host(name))).await;
    let mut accesses = Vec::new();
    let mut closed = Vec::new();
    for (name, result) in control_plane_hosts.into_iter().zip(connected) {
        match result {
            Ok(remote) => accesses.push(Arc::new(remote) as Arc<dyn HostAccess>),
            Err(why) => closed.push((name, why.into())),
        }
    }
    Ok((accesses, closed))
}

/// The reason why no client for Kubernetes could be opened.
#[derive(Clone)]
pub struct KubeOpenFailure {
    pub why: OperationError,
    /// True if the hosts don't seem to run Kubernetes: the inventory has no control-plane host, or
    /// none of them provides a kubeconfig.
    pub is_absent: bool,
}

/// Connects like [`open`], but its failure also says whether Kubernetes is absent.
pub async fn try_open(site: &ClusterSite) -> Result<KubeClient, KubeOpenFailure> {
    if let Some(path) = &site.kubeconfig {
        let opened = KubeClient::direct(path).await;
        return opened.map_err(|error| KubeOpenFailure {
            why: error.into(),
            is_absent: false,
        });
    }

    let (accesses, closed) = accesses(site).await.map_err(|why| KubeOpenFailure {
        why,
        is_absent: control_plane_hosts(site).is_empty(),
    })?;
    let opened = KubeClient::open(accesses).await;
    opened.map_err(|error| KubeOpenFailure {
        is_absent: matches!(error, KubeError::NoWayIn { .. }),
        why: OperationError::from_kube(error, &closed),
    })
}

/// Connects to any API server that answers.
pub async fn open(site: &ClusterSite) -> Result<KubeClient, OperationError> {
    let opened = Box::pin(try_open(site)).await;
    opened.map_err(|failure| failure.why)
}

/// Connects like [`open`], but returns `None` if Kubernetes is absent (see [`KubeOpenFailure`]).
pub async fn open_if_there(site: &ClusterSite) -> Result<Option<KubeClient>, OperationError> {
    allow_absence(Box::pin(try_open(site)).await)
}

/// Returns the client that was opened, or `None` if Kubernetes is absent. Other failures stay.
pub fn allow_absence<T>(opened: Result<T, KubeOpenFailure>) -> Result<Option<T>, OperationError> {
    match opened {
        Ok(kube) => Ok(Some(kube)),
        Err(failure) if failure.is_absent => Ok(None),
        Err(failure) => Err(failure.why),
    }
}

/// Returns whether the node has a control-plane label or taint.
pub fn is_control_plane(node: &Node) -> bool {
    has_control_plane_label(node)
        || kube::taints(node)
            .iter()
            .any(|taint| is_control_plane_role(&taint.key))
}

pub fn has_control_plane_label(node: &Node) -> bool {
    kube::labels(node)
        .trust_as_admin_written()
        .keys()
        .any(|key| is_control_plane_role(key))
}

pub fn is_control_plane_role(key: &str) -> bool {
    let role = key.strip_prefix("node-role.kubernetes.io/");
    matches!(role, Some("control-plane" | "master"))
}

/// Refuses a control-plane node whose host is not in the control-plane group. The groups decide a
/// host's role, so it would be treated as a worker.
pub fn check_inventory_groups(
    site: &ClusterSite,
    node: &Node,
    host: &str,
) -> Result<(), OperationError> {
    if !is_control_plane(node) || control_plane_hosts(site).iter().any(|other| other == host) {
        return Ok(());
    }
    Err(OperationError::new(format!(
        "{host} has a control-plane label or taint, but is not in the inventory group '{}'",
        CONTROL_PLANE[0]
    ))
    .hint(suggest_command(
        "add it to that group, and to 'etcd' if it is an etcd member; to generate both groups",
        "kopsrun init --installer kubeadm",
    )))
}

/// Returns true if the node is Ready and not cordoned.
pub fn takes_pods(node: &Node) -> bool {
    kube::is_ready(node) && node.spec.as_ref().and_then(|s| s.unschedulable) != Some(true)
}

/// Returns the node's zone label, or an empty string if it has none.
pub fn zone(node: &Node) -> String {
    let zone = kube::labels(node)
        .use_for_this_node_only()
        .get("topology.kubernetes.io/zone");
    zone.cloned().unwrap_or_default()
}

/// Returns the IP address of a host within the cluster.
pub fn address(site: &ClusterSite, host: &str) -> Option<String> {
    site.addresses(host).in_cluster()
}

/// Returns the node of an inventory host: by name, or by address if no node has the host's name.
///
/// A kubelet reports its addresses itself, but can't choose its name. So an address that two nodes
/// claim matches neither.
pub fn find<'a>(site: &ClusterSite, nodes: &'a [Node], host: &str) -> Option<&'a Node> {
    match list_candidates(site, nodes, host)[..] {
        [only] => Some(only),
        _ => None,
    }
}

/// Returns the node with the host's name or, if there is none, the nodes that claim its address.
pub fn list_candidates<'a>(site: &ClusterSite, nodes: &'a [Node], host: &str) -> Vec<&'a Node> {
    if let Some(named) = nodes
        .iter()
        .find(|node| name(node).eq_ignore_ascii_case(host))
    {
        return vec![named];
    }

    let address_of = |host: &str| {
        let own = site.addresses(host);
        own.in_cluster().unwrap_or_else(|| own.for_ssh().to_owned())
    };
    let address = address_of(host);
    // A node with the name of another host is that host, unless the inventory lists one machine
    // twice.
    let is_other_host =
        |node: &Node| site.inventory.has_host(name(node)) && address_of(name(node)) != address;
    let claiming = nodes.iter().filter(|node| {
        addresses(node)
            .use_with_cross_check()
            .any(|claimed| claimed == address)
    });
    claiming.filter(|node| !is_other_host(node)).collect()
}

/// Refuses a host whose node is ambiguous. [`find`] returns `None` for it, and a caller could
/// conclude that the host needs no drain, or is not in the cluster.
///
/// # Errors
/// Several nodes claim the address of the host.
pub fn refuse_contested(
    site: &ClusterSite,
    nodes: &[Node],
    host: &str,
) -> Result<(), OperationError> {
    let candidates = list_candidates(site, nodes, host);
    if candidates.len() < 2 {
        return Ok(());
    }
    Err(OperationError::new(format!(
        "it is unknown which node {host} is: {} report its address",
        list_some(candidates.into_iter().map(name))
    ))
    .hint(format!(
        "give {host} the name of its node in the inventory, or delete the Node that is out of date"
    )))
}

/// Returns the nodes that [`find`] matches with no host of the inventory.
pub fn list_unlisted<'a>(site: &ClusterSite, nodes: &'a [Node]) -> Vec<&'a Node> {
    let hosts = kopsrun_step_engine::groups::control_planes_and_workers(site);
    let listed: BTreeSet<&str> = hosts
        .iter()
        .filter_map(|host| find(site, nodes, host))
        .map(name)
        .collect();
    nodes
        .iter()
        .filter(|node| !listed.contains(name(node)))
        .collect()
}

/// Confirms that a host for which [`find`] returned `None` really has no node.
///
/// # Errors
/// The host may be one of the nodes that match no host: that node would have another name, and the
/// host's address in the cluster is unknown.
pub fn require_absent(
    site: &ClusterSite,
    nodes: &[Node],
    host: &str,
) -> Result<(), OperationError> {
    refuse_contested(site, nodes, host)?;
    let hosts = kopsrun_step_engine::groups::control_planes_and_workers(site);
    if !hosts.iter().any(|listed| listed == host)
        || site.declared_addresses(host)?.has_cluster_address()
    {
        return Ok(());
    }

    let mut unlisted = list_unlisted(site, nodes);
    // If all other hosts have the names of their nodes, an unlisted node that is Ready belongs to
    // something else, such as an autoscaler.
    let names: BTreeSet<&str> = nodes.iter().map(name).collect();
    if hosts
        .iter()
        .all(|other| other == host || names.contains(other.to_ascii_lowercase().as_str()))
    {
        unlisted.retain(|node| !kube::is_ready(node));
    }
    if unlisted.is_empty() {
        return Ok(());
    }

    unlisted.sort_by_key(|node| kube::is_ready(node));
    let described = unlisted.iter().map(|node| {
        format!(
            "{} ({})",
            name(node),
            internal_addresses(node)
                .use_for_display()
                .next()
                .unwrap_or("no address")
        )
    });
    Err(OperationError::new(format!(
        "it is unknown which node {host} is: none has its name or its address"
    ))
    .hint(format!(
        "these nodes belong to no host of the inventory: {}",
        list_some(described)
    ))
    .hint(format!(
        "set `ip` for {host} in the inventory, to its address in the cluster"
    )))
}

/// Returns the node name of each host, for a change that every node needs.
///
/// # Errors
/// A node is not in the inventory, or is a control-plane node outside the control-plane group.
pub fn map_all_hosts(
    site: &ClusterSite,
    nodes: &[Node],
) -> Result<BTreeMap<String, String>, OperationError> {
    let control_plane_hosts = control_plane_hosts(site);
    let hosts = kopsrun_step_engine::groups::control_planes_and_workers(site);
    let node_names: BTreeMap<_, _> = hosts
        .into_iter()
        .filter_map(|host| {
            let node = find(site, nodes, &host).filter(|node| {
                !has_control_plane_label(node) || control_plane_hosts.contains(&host)
            })?;
            Some((host, name(node).to_owned()))
        })
        .collect();

    let known: BTreeSet<_> = node_names.values().map(String::as_str).collect();
    let others: Vec<_> = nodes
        .iter()
        .map(name)
        .filter(|node| !known.contains(node))
        .collect();
    if others.is_empty() {
        return Ok(node_names);
    }
    Err(OperationError::new(format!(
        "these nodes are not in their group of the inventory, and would lose the cluster: {}",
        list_some(others)
    ))
    .hint("add them to the inventory, or remove them from the cluster"))
}

/// Reads the node that has the host's name. `None` proves nothing: the request may have failed, or
/// the host's node may have another name.
pub async fn read_namesake(kube: &KubeClient, host: &str) -> Option<Node> {
    let name = host.to_ascii_lowercase();
    // The name becomes part of a URL.
    if !name
        .chars()
        .all(|c| c.is_ascii_alphanumeric() || "-.".contains(c))
    {
        return None;
    }
    kube.node(&name).await.ok()?
}

/// Returns the inventory host of the node with this name.
pub fn host(site: &ClusterSite, nodes: &[Node], node: &str) -> Option<String> {
    let own = std::slice::from_ref(nodes.iter().find(|candidate| name(candidate) == node)?);
    // Compare a host with all nodes only if it matches this node alone.
    let hosts = site.inventory.hosts().into_iter();
    let mut fitting = hosts.filter(|host| find(site, own, host).is_some());
    let found =
        fitting.find(|host| find(site, nodes, host).is_some_and(|found| name(found) == node));
    found.map(|host| host.to_string())
}

/// Returns whether the machine is set up as a node. A kubelet without a kubeconfig only runs static
/// pods, as on an external etcd host of kubeadm.
pub async fn has_kubeconfig(
    remote: &RemoteHost,
    machine: &MachineModel,
) -> Result<bool, OperationError> {
    Ok(remote.stat(&machine.kubelet_kubeconfig()).await?.is_some())
}

/// Returns the machine ID, or `None` if the machine has none of the [`KUBELET_TRACES`].
pub async fn read_kubelet_machine_id(
    machine: &RemoteHost,
) -> Result<Option<String>, OperationError> {
    let read_id = async { Ok(machine.query(&["cat", "/etc/machine-id"]).await?.output) };
    let (id, has_kubelet) = tokio::try_join!(read_id, has_kubelet_traces(machine))?;
    Ok(has_kubelet.then(|| id.trim().to_owned()))
}

/// Returns true if a kubelet has left files on the machine.
pub async fn has_kubelet_traces(machine: &RemoteHost) -> Result<bool, OperationError> {
    let argv = [&["ls", "-d"][..], &KUBELET_TRACES].concat();
    Ok(!machine.query(&argv).await?.output.is_empty())
}

/// Returns the host's node like [`find`], or fails with a list of the cluster's nodes.
pub fn require_node<'a>(
    site: &ClusterSite,
    nodes: &'a [Node],
    host: &str,
) -> Result<&'a Node, OperationError> {
    refuse_contested(site, nodes, host)?;
    find(site, nodes, host).ok_or_else(|| {
        let all: Vec<&str> = nodes.iter().map(name).collect();
        OperationError::new(format!("there is no node {host}"))
            .suggest(host, &all)
            .hint(format!("the cluster's nodes: {}", list_some(&all)))
    })
}

/// # Errors
/// The kubelet reports something that is no version.
pub fn parse_kubelet_version(node: &Node) -> Result<ReleaseVersion, OperationError> {
    let name = name(node);
    let reported = kube::kubelet_version(node).use_to_refuse_or_wait();
    ReleaseVersion::parse(reported).ok_or_else(|| {
        OperationError::new(format!(
            "{name}: '{reported}' is not a valid kubelet version"
        ))
        .hint(
            suggest_command(
                "its kubelet reports that: repair it, or remove the node",
                "kopsrun remove-node",
            )
            .value(&name),
        )
    })
}

pub fn name(node: &Node) -> &str {
    node.metadata.name.as_deref().unwrap_or_default()
}

pub fn addresses(node: &Node) -> WrittenBy<Kubelet, impl Iterator<Item = &str>> {
    kube::addresses(node).map(|all| all.iter().map(|entry| entry.address.as_str()))
}

/// Returns the node's `InternalIP` addresses, by which the cluster reaches it.
pub fn internal_addresses(node: &Node) -> WrittenBy<Kubelet, impl Iterator<Item = &str>> {
    kube::addresses(node).map(|all| {
        let internal = all.iter().filter(|entry| entry.type_ == "InternalIP");
        internal.map(|entry| entry.address.as_str())
    })
}

/// Clears the host's cached facts, because those of its old machine would mislead the next play.
pub fn forget_facts(cx: &RunContext, host: &str) {
    let Some(cache) = FactCache::from_settings(&cx.site.request.facts) else {
        return;
    };
    if let Err(error) = cache.clear(host) {
        cx.warn(
            Some(host),
            format!("the old machine's cached facts can't be cleared: {error}"),
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use kopsrun_step_engine::test_cluster::TestCluster;
    use serde_json::json;

    fn claim(name: &str, address: &str) -> Node {
        let addresses = json!([{ "type": "InternalIP", "address": address }]);
        let node = json!({ "metadata": { "name": name }, "status": { "addresses": addresses } });
        serde_json::from_value(node).expect("a node")
    }

    #[test]
    fn an_address_that_two_nodes_claim_belongs_to_neither() {
        let site = &TestCluster::new().cx.site;
        let nodes = [claim("liar", "10.0.0.5"), claim("honest", "10.0.0.5")];

        assert_eq!(find(site, &nodes[1..], "node5").map(name), Some("honest"));
        assert_eq!(find(site, &nodes, "node5"), None);
        let refusal = require_absent(site, &nodes, "node5").expect_err("a refusal");
        assert!(refusal.message.contains("liar"), "{refusal}");
    }

    #[test]
    fn a_node_with_the_name_of_a_host_is_no_other_host() {
        let site = &TestCluster::new().cx.site;
        assert_eq!(find(site, &[claim("node4", "10.0.0.5")], "node5"), None);
    }

    #[test]
    fn a_host_without_an_address_may_be_a_node_of_another_name() {
        let nodes = [claim("node1", "10.0.0.1"), claim("ip-5", "10.0.0.5")];
        let check = |worker: &str| {
            let inventory = format!("[kube_control_plane]\nnode1\n[kube_node]\n{worker}\n");
            let cluster = TestCluster::with_inventory(&inventory);
            require_absent(&cluster.cx.site, &nodes, "node5")
        };

        let why = check("node5").expect_err("a refusal").to_line();
        assert!(
            why.contains("node5 is: none has its name or its address"),
            "{why}"
        );
        assert!(why.contains("ip-5 (10.0.0.5)"), "{why}");
        assert_eq!(check("node5 ip=10.0.0.9"), Ok(()));
    }

    #[tokio::test]
    async fn kubernetes_is_not_reached_without_control_plane_hosts() {
        let cluster = TestCluster::with_inventory("[kube_node]\nnode4\n");

        let why = accesses(&cluster.cx.site)
            .await
            .map(drop)
            .expect_err("a refusal");

        assert_eq!(
            why.message,
            "the inventory group 'kube_control_plane' is missing or empty"
        );
    }

    #[test]
    fn a_kubelet_that_reports_no_version_number_is_named() {
        let parse = |version: &str| {
            let status = json!({ "nodeInfo": { "kubeletVersion": version } });
            let node = json!({ "metadata": { "name": "node4" }, "status": status });
            parse_kubelet_version(&serde_json::from_value(node).expect("a node"))
        };

        assert!(parse("v1.34.3").is_ok());
        let why = parse("devel").expect_err("a refusal");
        assert_eq!(why.message, "node4: 'devel' is not a valid kubelet version");
    }
}
