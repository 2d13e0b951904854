//! Undoes the join of a node.

use super::join_context::{JoinContext, NewNode};
use crate::maintenance_cordon::is_joining;
use crate::{drain, leave};
use kopsrun_facts::connections::RunConnections;
use kopsrun_facts::template::template_node::CONTROL_PLANE_SERVICES;
use kopsrun_step_engine::OperationError;

impl JoinContext {
    /// Removes the new nodes that haven't finished their join. Nodes that were in service stay.
    pub(super) async fn undo_join(&self, new_nodes: &[NewNode]) -> Result<String, OperationError> {
        let mut outcomes = Vec::new();
        for new_node in new_nodes {
            let host = &new_node.host;
            let is_member = kopsrun_step_engine::groups::is_member(&self.cx.site, host);
            // Half removing a voter would do more harm than leaving it. A successor (--with) is in
            // no group yet, so `self.is_control_plane` counts too.
            outcomes.push(if (is_member || self.is_control_plane) && self.peer.etcd_pod { format!(
                "the kubelet on {host} keeps running for its etcd member (kopsrun remove-node {host} removes both)"
            ) } else { self.leave(new_node, is_member).await? });
        }
        Ok(outcomes.join("; "))
    }

    /// Undoes the step `start-kubelet`. The node's etcd member is gone by now, or never existed.
    pub(super) async fn undo_enlist(&self) -> Result<String, OperationError> {
        let leave = self
            .new_nodes
            .iter()
            .map(|new_node| self.leave(new_node, false));
        let outcomes = futures::future::try_join_all(leave).await?;
        Ok(outcomes.join("; "))
    }

    /// Stops the machine's components and deletes its node, unless the node was in service or runs
    /// pods. Returns the outcome for the operator.
    async fn leave(&self, new_node: &NewNode, is_member: bool) -> Result<String, OperationError> {
        let host = &new_node.host;
        let name = &new_node.identity.name;
        let kube = self.cx.kube().await?;
        let node = self.node_of(new_node).await?;
        if let Some(node) = &node {
            if !is_joining(node) {
                return Ok(format!(
                    "{name} was already in service and stays in the cluster"
                ));
            }
            if drain::count_remaining_pods(kube, name, &drain::DrainSettings::default()).await? > 0
            {
                return Ok(format!(
                    "{name} already runs pods and stays in the cluster (kopsrun remove-node {host} drains it)"
                ));
            }
        }

        let pods = if self.is_control_plane {
            CONTROL_PLANE_SERVICES
        } else {
            &[]
        };
        let services: Vec<&str> = ["kubelet", "kube-proxy"]
            .iter()
            .chain(pods)
            .copied()
            .collect();
        let remote = self.connect(new_node).await?;
        leave::stop_components(&self.cx, &remote, pods, &services).await?;
        leave::end_pods(&self.cx, &remote).await?;
        if node.is_some() {
            kube.delete_node(name).await?;
        }

        let member = if is_member {
            format!("; its etcd member keeps running (kopsrun remove-node {host} removes it)")
        } else {
            String::new()
        };
        Ok(format!(
            "{name} was removed again; its settings stay on the machine{member}"
        ))
    }
}
