//! Whether a node is like its peers: for `node diff`, `doctor`, and the end of a join. Changes nothing.

pub use super::compare_nodes::NodeDifference;
use super::compare_nodes::NodeSoftware;
use super::node_system::ProgramCheck;
use super::template_node::TemplateNode;
use crate::engine::StepFailure;
use crate::engine::cluster_site::ClusterSite;
use crate::engine::groups;
use crate::facts::addresses;
use crate::facts::node;
use futures::{StreamExt, stream};
use kopsrun_cluster::kube::{Node, is_ready};

const READS_AT_ONCE: usize = 32;

/// Compares programs, packages, units, flags, files and kernel settings of two hosts of the inventory.
///
/// # Errors
/// Kubernetes or a host can't be reached, or a host is no node with a running kubelet.
pub async fn diff_nodes(
    site: &ClusterSite,
    hosts: [&str; 2],
) -> Result<Vec<NodeDifference>, StepFailure> {
    let all = addresses::list_nodes(site, &node::open(site).await?).await?;
    let control_plane_hosts = groups::control_plane_hosts(site);
    let is_plane = hosts
        .iter()
        .all(|host| control_plane_hosts.iter().any(|plane| plane == host));
    let [one, other] =
        hosts.map(|host| Ok::<_, StepFailure>((host, node::require_node(site, &all, host)?)));
    compare_hosts(site, [one?, other?], is_plane, ProgramCheck::Checksum).await
}

pub(crate) async fn compare_hosts(
    site: &ClusterSite,
    hosts: [(&str, &Node); 2],
    is_plane: bool,
    check: ProgramCheck,
) -> Result<Vec<NodeDifference>, StepFailure> {
    let [one, other] = hosts.map(|(host, node)| read_host(site, host, node, is_plane, check));
    let (one, other) = tokio::try_join!(one, other)?;
    Ok(list_differences(&one, &other))
}

pub(crate) async fn read_host(
    site: &ClusterSite,
    host: &str,
    node: &Node,
    is_plane: bool,
    check: ProgramCheck,
) -> Result<TemplateNode, StepFailure> {
    Box::pin(TemplateNode::read(site, host, node, is_plane, check)).await
}

pub(crate) fn list_differences(one: &TemplateNode, other: &TemplateNode) -> Vec<NodeDifference> {
    NodeSoftware::from(one).list_differences(&other.into())
}

/// The first few, for one line.
pub(crate) fn summarize_differences(found: &[NodeDifference]) -> String {
    let mut shown = Vec::from_iter(found.iter().take(5).map(|one| one.what.clone()));
    shown.extend((found.len() > 5).then(|| format!("and {} more", found.len() - 5)));
    shown.join(", ")
}

/// A node that is like no other one of its role. Two that are alike count as a pool of their own.
pub(crate) struct OddNode {
    pub(crate) host: String,
    /// One of the largest pool.
    pub(crate) peer: String,
    pub(crate) differences: Vec<NodeDifference>,
}

/// Among the Ready nodes of `hosts`. Other checks report those that can't be read.
pub(crate) async fn find_odd_nodes(
    site: &ClusterSite,
    hosts: &[&str],
    all: &[Node],
) -> Vec<OddNode> {
    let (control_plane_hosts, mut odd) = (groups::control_plane_hosts(site), Vec::new());
    for is_plane in [true, false] {
        let of_role = hosts
            .iter()
            .filter(|host| control_plane_hosts.iter().any(|plane| plane == *host) == is_plane);
        let reads = Vec::from_iter(of_role.filter_map(|host| {
            let node = node::find(site, all, host).filter(|node| is_ready(node))?;
            Some(read_host(site, host, node, is_plane, ProgramCheck::Size))
        }));
        if reads.len() < 2 {
            continue;
        }
        let mut reads = stream::iter(reads).buffered(READS_AT_ONCE);
        // The first node of each, and how many it has. The largest come first, and only those are tried.
        let mut pools = Vec::<(TemplateNode, usize)>::new();
        while let Some(read) = reads.next().await {
            let Ok(read) = read else { continue };
            match pools
                .iter_mut()
                .take(32)
                .find(|(first, _)| list_differences(first, &read).is_empty())
            {
                Some((_, count)) => *count += 1,
                None => pools.push((read, 1)),
            }
            pools.sort_by_key(|(_, count)| std::cmp::Reverse(*count));
        }
        odd.extend(
            pools
                .iter()
                .skip(1)
                .filter(|(_, count)| *count == 1)
                .map(|(node, _)| OddNode {
                    host: node.remote.name.clone(),
                    peer: pools[0].0.remote.name.clone(),
                    differences: list_differences(node, &pools[0].0),
                }),
        );
    }
    odd
}
