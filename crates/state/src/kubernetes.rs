//! The facts about the nodes and the controllers of Kubernetes.

use super::{ClusterState, PlanResult};
use kopsrun_cluster::kube::{Node, Redacted, cordoned_by};
use kopsrun_facts::node::applied_marks::{self, AppliedMarks};
use kopsrun_facts::{addresses, concurrent_maintenance, controllers, node};
use kopsrun_step_engine::OperationError;
use kopsrun_step_engine::cluster_site::ClusterSite;
use std::borrow::Cow;
use std::collections::BTreeMap;

const NODES: &[&str] = &["nodes"];

impl ClusterState {
    /// Returns false if the hosts don't seem to run Kubernetes: the inventory has no control-plane
    /// host, or none of them provides a kubeconfig.
    pub fn has_kubernetes(&self) -> PlanResult<bool> {
        self.observe(&["has_kubernetes"], async |reader| {
            Ok(reader.kube_if_there().await?.is_some())
        })
        .copied()
    }

    /// Refuses if no client for Kubernetes can be opened. Unlike [`Self::nodes`], it lists nothing.
    /// Unlike [`Self::has_kubernetes`], it says why no host provides a kubeconfig.
    pub fn require_kubernetes(&self) -> PlanResult<()> {
        self.api_host().map(drop)
    }

    /// Returns the labels and taints that the last `apply` found in the inventory, by node name.
    pub fn applied_marks(&self) -> PlanResult<&BTreeMap<String, AppliedMarks>> {
        self.observe(&["applied_marks"], async |reader| {
            applied_marks::read_applied(reader.kube().await?).await
        })
    }

    pub fn nodes(&self) -> PlanResult<&[Node]> {
        let nodes = self.observe(NODES, async |reader| {
            let nodes = reader.ask_kube(async |kube| {
                if reader.state.is_for_overview() {
                    return Ok(kube.nodes().await?);
                }
                addresses::list_nodes(&reader.site, kube).await
            });
            Ok(Redacted::new(nodes.await?))
        })?;
        Ok(nodes)
    }

    /// Returns the result of [`node::find`]. Use it in a loop over many hosts: if `nodes` is the
    /// result of [`Self::nodes`], it is searched only once for each host, and not in every round.
    pub fn find_node<'n>(
        &self,
        site: &ClusterSite,
        nodes: &'n [Node],
        host: &str,
    ) -> Option<&'n Node> {
        let is_whole_list =
            self.has_fact(NODES) && self.nodes().is_ok_and(|all| std::ptr::eq(all, nodes));
        if !is_whole_list {
            return node::find(site, nodes, host);
        }

        let index = self.compute_once(&["index_of_node", host], || {
            let own = node::find(site, nodes, host)?;
            nodes.iter().position(|other| std::ptr::eq(other, own))
        });
        nodes.get(index?)
    }

    /// Returns the result of [`node::require_node`], as fast as [`Self::find_node`].
    pub fn require_node<'n>(
        &self,
        site: &ClusterSite,
        nodes: &'n [Node],
        host: &str,
    ) -> Result<&'n Node, OperationError> {
        let own = self.find_node(site, nodes, host);
        own.map_or_else(|| node::require_node(site, nodes, host), Ok)
    }

    /// Returns true if listing all nodes costs nothing. A recording has only the whole list.
    fn has_all_nodes(&self) -> bool {
        self.is_recorded() || self.has_fact(NODES)
    }

    /// Returns the node that has the name of this host, without listing all nodes. `None` proves
    /// nothing: the host may be a node with another name.
    pub fn node_named(&self, host: &str) -> PlanResult<Option<&Node>> {
        if self.has_all_nodes() {
            let mut nodes = self.nodes()?.iter();
            return Ok(nodes.find(|node| node::name(node).eq_ignore_ascii_case(host)));
        }

        let name = host.to_owned();
        let node = self.observe(&["named_nodes", host], async move |reader| {
            let node = node::read_namesake(reader.kube().await?, &name).await;
            Ok(Redacted::new(node))
        })?;
        Ok(Option::as_ref(node))
    }

    /// Returns enough nodes for [`node::find`] to find `hosts` among them. All nodes are listed only
    /// if there are many hosts, or if a host has no node of the same name.
    pub fn nodes_of_hosts(&self, hosts: &[String]) -> PlanResult<Cow<'_, [Node]>> {
        if !self.has_all_nodes() && hosts.len() <= kopsrun_step_engine::groups::FEW_WORKERS {
            let named = super::collect_all(hosts.iter().map(|host| self.node_named(host)))?;
            let named: Option<Vec<Node>> = named.into_iter().map(|node| node.cloned()).collect();
            if let Some(nodes) = named {
                return Ok(Cow::Owned(nodes));
            }
        }
        Ok(Cow::Borrowed(self.nodes()?))
    }

    /// Returns the cordoned nodes, without listing all nodes.
    pub fn cordoned_nodes(&self) -> PlanResult<impl Iterator<Item = &Node>> {
        let nodes: &[Node] = if self.has_all_nodes() {
            self.nodes()?
        } else {
            self.observe::<Redacted<Vec<Node>>>(&["cordoned_nodes"], async |reader| {
                Ok(Redacted::new(reader.kube().await?.cordoned_nodes().await?))
            })?
        };
        Ok(nodes.iter().filter(|node| cordoned_by(node).is_some()))
    }

    /// Returns a sentence for each activity of kured, system-upgrade-controller and Cluster API.
    pub fn maintenance_tools(&self) -> PlanResult<&[String]> {
        self.observe(&["maintenance_tools"], async |reader| {
            concurrent_maintenance::read_tools(reader.kube().await?).await
        })
        .map(Vec::as_slice)
    }

    /// Refuses other maintenance on any node, unless it `is_accepted`. Returns a note for each.
    pub fn check_other_maintenance(&self, is_accepted: bool) -> PlanResult<Vec<String>> {
        let nodes = self.nodes();
        let others =
            concurrent_maintenance::list_maintenance(self.maintenance_tools()?, nodes?, "");
        concurrent_maintenance::refuse(&others, is_accepted)?;
        Ok(others)
    }

    /// Returns the scheduler and the controller manager, if nobody renews their Leases.
    pub fn stalled_controllers(&self) -> PlanResult<&[String]> {
        self.observe(&["stalled_controllers"], async |reader| {
            let kube = reader.kube().await?;
            let wait = reader.require_run()?.wait();
            let stalled =
                controllers::find_stalled(kube, controllers::TAKEOVER_LIMIT, wait).await?;
            Ok(stalled.into_iter().map(str::to_owned).collect())
        })
        .map(Vec::as_slice)
    }
}
