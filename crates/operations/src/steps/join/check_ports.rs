//! Whether a firewall stands between a new machine and the cluster. <https://kubernetes.io/docs/reference/networking/ports-and-protocols/>

use super::join_context::{JoinContext, NewNode};
use crate::engine::StepFailure;
use crate::engine::groups;
use crate::engine::groups::is_member;
use crate::facts::node;
use futures::future::join_all;
use kopsrun_cluster::RemoteHost;
use kopsrun_cluster::host_access::HostAccess;
use kopsrun_cluster::kube::{Node, PORT, is_ready};
use serde_json::json;
use std::time::Duration;
use tokio::io::AsyncReadExt;

const KUBELET: u16 = 10250;
const ETCD: [u16; 2] = [2379, 2380];
const CONNECT: Duration = Duration::from_secs(5);

async fn can_connect(from: &RemoteHost, address: &str, port: u16) -> bool {
    matches!(
        tokio::time::timeout(CONNECT, from.connect_port(address, port)).await,
        Ok(Ok(_))
    )
}

impl JoinContext {
    /// To and from each Ready control-plane node. A port counts only if it is open for the template: clusters have firewalls on purpose.
    pub(super) async fn check_ports(
        &self,
        new_node: &NewNode,
        all: &[Node],
    ) -> Result<(), StepFailure> {
        let mut ports = vec![KUBELET];
        ports.extend(self.plane.then_some(PORT));
        ports.extend(
            ETCD.iter()
                .filter(|_| self.plane && is_member(&self.cx.site, &self.peer.remote.name)),
        );
        let (mut writer, mut reader) = tokio::io::duplex(1);
        let remote = &new_node.remote;
        let listen = remote.link.fetch(
            remote.task("_listen", json!({ "ports": ports })),
            &mut writer,
        );
        let mut control_plane_hosts = groups::control_plane_hosts(&self.cx.site);
        control_plane_hosts.retain(|plane| *plane != new_node.host);
        let probes = Vec::from_iter(
            control_plane_hosts
                .iter()
                .map(|plane| self.list_closed_ports(new_node, plane, &ports, all)),
        );
        let probe = async {
            reader.read_u8().await.ok();
            Vec::from_iter(join_all(probes).await.into_iter().flatten().flatten())
        };
        let closed = tokio::select! {
            closed = probe => closed,
            ended = listen => return Err(remote.module_error("the check of the ports", &ended?).into()),
        };
        if closed.is_empty() {
            return Ok(());
        }
        Err(
            StepFailure::new(format!("these TCP ports are closed: {}", closed.join(", "))).hint(
                format!(
                    "open them in the firewalls for {} ({}), as for {}",
                    new_node.host, new_node.who.address, self.peer.remote.name
                ),
            ),
        )
    }

    async fn list_closed_ports(
        &self,
        new_node: &NewNode,
        plane: &str,
        ports: &[u16],
        all: &[Node],
    ) -> Option<Vec<String>> {
        let node = node::find(&self.cx.site, all, plane).filter(|node| is_ready(node))?;
        let address = node::internal_addresses(node).next()?;
        let remote = tokio::time::timeout(CONNECT, self.cx.site.host(plane))
            .await
            .ok()?
            .ok()?;
        let (host, template) = (&new_node.host, &self.peer);
        let inbound = Vec::from_iter(ports.iter().map(|port| {
            (
                &remote,
                new_node.who.address.as_str(),
                &remote,
                template.who.address.as_str(),
                *port,
                host.as_str(),
            )
        }));
        let wanted = if self.plane { ports } else { &[PORT] };
        let outbound = wanted.iter().map(|port| {
            (
                &new_node.remote,
                address,
                &template.remote,
                address,
                *port,
                plane,
            )
        });
        let probes = Vec::from_iter(inbound.into_iter().chain(outbound).map(
            |(from, to, usual_from, usual_to, port, name)| async move {
                let is_closed = !can_connect(from, to, port).await
                    && can_connect(usual_from, usual_to, port).await;
                is_closed.then(|| format!("{port} from {} to {name}", from.name))
            },
        ));
        Some(join_all(probes).await.into_iter().flatten().collect())
    }
}
