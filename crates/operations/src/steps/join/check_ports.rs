//! Checks that no firewall blocks the ports between a new machine and the cluster.

use super::join_context::{JoinContext, NewNode};
use crate::engine::StepFailure;
use crate::engine::groups;
use crate::engine::groups::is_member;
use crate::facts::node;
use crate::steps::closed_ports::{
    ClosedPort, ETCD_PORTS, KUBELET_PORT, can_connect, refuse_closed, while_listening,
};
use futures::future::join_all;
use kopsrun_cluster::kube::{Node, is_ready};
use std::time::Duration;

const CONNECT_LIMIT: Duration = Duration::from_secs(5);

impl JoinContext {
    /// Checks the ports to and from each Ready control-plane node. A closed port counts only if it
    /// is open for the template, because clusters have firewalls on purpose.
    pub(super) async fn check_ports(
        &self,
        new_node: &NewNode,
        all: &[Node],
    ) -> Result<(), StepFailure> {
        let mut ports = vec![KUBELET_PORT];
        if self.plane {
            ports.push(self.api_port);
            if is_member(&self.cx.site, &self.peer.remote.name) {
                ports.extend(ETCD_PORTS);
            }
        }

        let mut control_plane_hosts = groups::control_plane_hosts(&self.cx.site);
        control_plane_hosts.retain(|plane| *plane != new_node.host);
        let probes: Vec<_> = control_plane_hosts
            .iter()
            .map(|plane| self.list_closed_ports(new_node, plane, &ports, all))
            .collect();
        let found = while_listening(&[(&new_node.remote, ports.clone())], join_all(probes)).await?;

        let closed: Vec<_> = found.into_iter().flatten().flatten().collect();
        refuse_closed(&closed).await.map_err(|why| {
            why.hint(format!(
                "{} ({}) needs the same rules as {}",
                new_node.host, new_node.identity.address, self.peer.remote.name
            ))
        })
    }

    /// Returns the closed ports between the new machine and the control-plane host `plane`, or
    /// `None` if that host is not a Ready node with an address, or is unreachable.
    async fn list_closed_ports(
        &self,
        new_node: &NewNode,
        plane: &str,
        ports: &[u16],
        all: &[Node],
    ) -> Option<Vec<ClosedPort>> {
        let node = node::find(&self.cx.site, all, plane).filter(|node| is_ready(node))?;
        let address = node::internal_addresses(node)
            .take_from_administrator()
            .next()?;
        let remote = tokio::time::timeout(CONNECT_LIMIT, self.cx.site.host(plane))
            .await
            .ok()?
            .ok()?;

        let template = &self.peer;
        let inbound: Vec<_> = ports
            .iter()
            .map(|port| {
                (
                    &remote,
                    new_node.identity.address.as_str(),
                    &remote,
                    template.identity.address.as_str(),
                    *port,
                    &new_node.remote,
                )
            })
            .collect();
        let wanted = if self.plane { ports } else { &[self.api_port] };
        let outbound = wanted.iter().map(|port| {
            (
                &new_node.remote,
                address,
                &template.remote,
                address,
                *port,
                &remote,
            )
        });

        let probes: Vec<_> = inbound
            .into_iter()
            .chain(outbound)
            .map(
                |(from, to, usual_from, usual_to, port, target)| async move {
                    let is_closed = !can_connect(from, to, port).await
                        && can_connect(usual_from, usual_to, port).await;
                    is_closed.then(|| ClosedPort {
                        from: from.name.clone(),
                        to: target.clone(),
                        port,
                    })
                },
            )
            .collect();
        Some(join_all(probes).await.into_iter().flatten().collect())
    }
}
