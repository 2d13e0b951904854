//! Checks that a node and its inventory host are the same machine.

use super::{ClusterHost, ClusterState, PlanOutcome, PlanResult};
use kopsrun_cluster::kube::{Node, is_on};
use kopsrun_facts::node;
use kopsrun_facts::node::own_machine::{self, MachineOwner};
use kopsrun_step_engine::cluster_site::ClusterSite;
use kopsrun_step_engine::hint::suggest_command;
use kopsrun_step_engine::{OperationError, groups};

impl ClusterState {
    /// Returns true if the host should be a node but isn't, as after a restore of etcd onto a new
    /// machine. Returns false if that can't be determined, because etcd may need repair first.
    pub fn lacks_node(&self, site: &ClusterSite, host: &str) -> PlanResult<bool> {
        let comparison = self.compare_with_node(site, host).attempt()?;
        Ok(comparison.unwrap_or(false))
    }

    /// Does the check of [`Self::lacks_node`], but refuses if a fact can't be read.
    fn compare_with_node(&self, site: &ClusterSite, host: &str) -> PlanResult<bool> {
        if !self.has_kubernetes()? {
            return Ok(false);
        }
        let nodes = self.nodes()?;
        if let Some(own) = node::find(site, nodes, host) {
            return Ok(!self.host(host).runs_node(own)?);
        }

        // Some clusters run their control plane outside of any node. So a control-plane host lacks
        // its node only if another one has a node.
        let control_plane_hosts = groups::control_plane_hosts(site);
        let is_node = |other: &String| node::find(site, nodes, other).is_some();
        Ok(control_plane_hosts.iter().any(|other| other == host)
            && control_plane_hosts.iter().any(is_node))
    }
}

impl<'a> ClusterHost<'a> {
    /// Returns the node to which the machine at the host's address belongs. `own` is the node that
    /// is expected there.
    pub(crate) fn find_owner(self, own: &Node) -> PlanResult<MachineOwner<'a>> {
        // Ask for both facts before the first `?`, so that they are read in parallel.
        let id = self.machine_id();
        let addresses = self.addresses();
        let id = id?;

        // In the usual case, the other nodes need not be listed.
        if let Ok(addresses) = addresses.clone().attempt()?
            && own_machine::has_id_and_address(own, id, addresses)
        {
            return Ok(MachineOwner::Own);
        }

        let nodes = self.state.nodes()?;
        if own_machine::is_only_node_on(own, nodes, id) {
            return Ok(MachineOwner::Own);
        }
        Ok(own_machine::find_owner(own, nodes, id, addresses?))
    }

    /// Returns true if the node runs on this machine, and not on an earlier one at the same address.
    pub fn runs_node(self, node: &Node) -> PlanResult<bool> {
        let id = self.machine_id();
        Ok(self.has_kubelet()? && is_on(node, id?))
    }

    /// Refuses a machine that belongs to another node than `own`. A new machine is accepted.
    pub fn refuse_other_node(self, own: &Node) -> PlanResult<()> {
        Ok(self.find_owner(own)?.refuse_other_node(own, self.name)?)
    }

    /// Refuses unless the machine is that of the node `own`.
    pub fn require_own_machine(self, own: &Node) -> PlanResult<()> {
        let host = self.name;
        let whose = match self.find_owner(own)? {
            MachineOwner::Own => return Ok(()),
            MachineOwner::OtherNode(other) => format!("the machine of the node {other}"),
            MachineOwner::Unknown => "a machine that is no node of this cluster".to_owned(),
            // A successor has the node's address, but another machine ID.
            MachineOwner::Successor if self.is_of_other_cluster()? => {
                "a node of another cluster".to_owned()
            }
            // The machine ID may just have changed: a kubelet reports a new one only after a
            // restart.
            MachineOwner::Successor if self.has_kubelet()? => return Ok(()),
            MachineOwner::Successor => {
                let refusal = format!("{host} has a new machine, which is not a node yet");
                let hint = suggest_command("make it the node", "kopsrun replace-node").value(&host);
                return Err(OperationError::new(refusal).hint(hint).into());
            }
        };
        Err(own_machine::refuse_address(own, host, &whose).into())
    }
}
