//! Compares a node with its peers, for `node diff`, `doctor` and the end of a join. Read-only.

pub use super::compare_nodes::NodeDifference;
use super::compare_nodes::NodeSoftware;
use super::node_system::ProgramCheck;
use super::template_node::TemplateNode;
use crate::addresses;
use crate::node;
use futures::{StreamExt, stream};
use kopsrun_cluster::kube::{Node, is_ready};
use kopsrun_step_engine::OperationError;
use kopsrun_step_engine::cluster_site::ClusterSite;
use kopsrun_step_engine::groups;

const READS_AT_ONCE: usize = 32;

/// Compares programs, packages, units, flags, files and kernel settings of two hosts of the inventory.
///
/// # Errors
/// Kubernetes or a host is unreachable, or a host is not a node with a running kubelet.
pub async fn diff_nodes(
    site: &ClusterSite,
    hosts: [&str; 2],
) -> Result<Vec<NodeDifference>, OperationError> {
    let all = addresses::list_nodes(site, &node::open(site).await?).await?;
    let control_plane_hosts = groups::control_plane_hosts(site);
    let is_control_plane = hosts
        .iter()
        .all(|host| control_plane_hosts.iter().any(|other| other == host));

    let [one, other] =
        hosts.map(|host| Ok::<_, OperationError>((host, node::require_node(site, &all, host)?)));
    compare_hosts(
        site,
        [one?, other?],
        is_control_plane,
        ProgramCheck::Checksum,
    )
    .await
}

pub async fn compare_hosts(
    site: &ClusterSite,
    hosts: [(&str, &Node); 2],
    is_control_plane: bool,
    check: ProgramCheck,
) -> Result<Vec<NodeDifference>, OperationError> {
    let [one, other] =
        hosts.map(|(host, node)| read_host(site, host, node, is_control_plane, check));
    let (one, other) = tokio::try_join!(one, other)?;
    Ok(list_differences(&one, &other))
}

async fn read_host(
    site: &ClusterSite,
    host: &str,
    node: &Node,
    is_control_plane: bool,
    check: ProgramCheck,
) -> Result<TemplateNode, OperationError> {
    let read = TemplateNode::read(site, host, node, is_control_plane, check);
    let template = Box::pin(read).await?;
    template.map_err(|obstacle| obstacle.to_failure(host))
}

fn list_differences(one: &TemplateNode, other: &TemplateNode) -> Vec<NodeDifference> {
    NodeSoftware::from(one).list_differences(&other.into())
}

/// Returns the names of the first five differences and the number of the others, on one line.
pub fn summarize_differences(differences: &[NodeDifference]) -> String {
    let names = differences.iter().map(|difference| difference.what.clone());
    summarize_names(&names.collect::<Vec<_>>())
}

/// Returns the first five names of differences and the number of the others, on one line.
pub fn summarize_names(names: &[String]) -> String {
    let mut shown: Vec<_> = names.iter().take(5).cloned().collect();
    if names.len() > 5 {
        shown.push(format!("and {} more", names.len() - 5));
    }
    shown.join(", ")
}

/// A node that differs from every other node of its role. Two nodes that are alike form a pool of
/// their own, so neither is odd.
pub struct OddNode {
    pub host: String,
    /// A host of the largest pool, with which the node was compared.
    pub peer: String,
    pub differences: Vec<NodeDifference>,
}

/// Returns the odd nodes among the Ready nodes of `hosts`. A node that can't be read is skipped,
/// because other checks report it.
pub async fn find_odd_nodes(site: &ClusterSite, hosts: &[&str], all: &[Node]) -> Vec<OddNode> {
    let control_plane_hosts = groups::control_plane_hosts(site);
    let mut odd = Vec::new();
    for is_control_plane in [true, false] {
        let of_role = hosts.iter().filter(|host| {
            control_plane_hosts.iter().any(|other| other == *host) == is_control_plane
        });
        let reads: Vec<_> = of_role
            .filter_map(|host| {
                let node = node::find(site, all, host).filter(|node| is_ready(node))?;
                Some(read_host(
                    site,
                    host,
                    node,
                    is_control_plane,
                    ProgramCheck::Size,
                ))
            })
            .collect();
        if reads.len() < 2 {
            continue;
        }

        let mut reads = stream::iter(reads).buffered(READS_AT_ONCE);
        // A pool is its first node and its size. The pools are sorted by size, and a node is
        // compared only with the largest ones.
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
                    host: node.host.clone(),
                    peer: pools[0].0.host.clone(),
                    differences: list_differences(node, &pools[0].0),
                }),
        );
    }
    odd
}
