//! Takes back what was done to make a node.

use super::join_context::{JoinContext, NewNode};
use crate::engine::StepFailure;
use crate::facts::template::template_node::PLANE;
use crate::steps::maintenance_cordon::is_joining;
use crate::steps::{drain, leave};

impl JoinContext {
    /// New nodes that aren't fit for work don't stay half. Those that were in service before are left alone.
    pub(super) async fn undo_join(&self, new_nodes: &[NewNode]) -> Result<String, StepFailure> {
        let mut outcomes = Vec::new();
        for new_node in new_nodes {
            let host = &new_node.host;
            let is_member = crate::engine::groups::is_member(&self.cx.site, host);
            // A voter that is taken away half-way would cost more than it does as it is. A successor (--with) is in no group yet.
            outcomes.push(if (is_member || self.plane) && self.peer.etcd_pod { format!(
                "the kubelet on {host} keeps running for its etcd member (kopsrun remove-node {host} removes both)"
            ) } else { self.leave(new_node, is_member).await? });
        }
        Ok(outcomes.join("; "))
    }

    /// Its member of etcd is gone, or never was.
    pub(super) async fn undo_enlist(&self) -> Result<String, StepFailure> {
        let leave = self
            .new_nodes
            .iter()
            .map(|new_node| self.leave(new_node, false));
        let outcomes = futures::future::try_join_all(leave).await?;
        Ok(outcomes.join("; "))
    }

    async fn leave(&self, new_node: &NewNode, is_member: bool) -> Result<String, StepFailure> {
        let (host, name) = (&new_node.host, &new_node.who.name);
        let node = self.node_of(new_node).await?;
        if let Some(node) = &node {
            if !is_joining(node) {
                return Ok(format!(
                    "{name} was already in service and stays in the cluster"
                ));
            }
            if drain::count_remaining_pods(&self.kube, name, &drain::DrainSettings::default())
                .await?
                > 0
            {
                return Ok(format!(
                    "{name} already runs pods and stays in the cluster (kopsrun remove-node {host} drains it)"
                ));
            }
        }
        let pods = if self.plane { PLANE } else { &[] };
        let services: Vec<&str> = ["kubelet", "kube-proxy"]
            .iter()
            .chain(pods)
            .copied()
            .collect();
        leave::stop_components(&self.cx, &new_node.remote, pods, &services).await?;
        leave::end_pods(&self.cx, &new_node.remote).await?;
        if node.is_some() {
            self.kube.delete_node(name).await?;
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
