//! Checks the assumptions that kubespray makes when it adds a node.

use super::join_context::JoinContext;
use crate::engine::StepFailure;
use crate::engine::groups;
use crate::facts::api_route::endpoint_change::LeavingControlPlane;
use crate::facts::node;
use crate::steps::route;
use crate::steps::route::move_endpoint::EndpointMove;
use futures::future::join_all;
use kopsrun_cluster::kube::Node;
use std::sync::Arc;

const COPY_INSTEAD: &str =
    "or let kopsrun copy a healthy node: remove `provisioner` for the new host";

impl JoinContext {
    /// Checks that kubespray can add these hosts. It uses the API server that `admin.conf` and
    /// `cluster-info` name; if that one is being replaced, this returns the move to another.
    ///
    /// # Errors
    /// kubespray would fail after the old node is gone, or do harm.
    pub(super) async fn check_for_kubespray(
        &self,
        hosts: &[String],
        replaced: Option<&String>,
        all: &[Node],
    ) -> Result<Option<Arc<EndpointMove>>, StepFailure> {
        let site = &self.cx.site;
        let host = &hosts[0];
        let control_plane_hosts = groups::control_plane_hosts(site);
        let refuse =
            |why: String, hint: String| Err(StepFailure::new(why).hint(hint).hint(COPY_INSTEAD));

        if self.plane && self.peer.etcd_pod {
            return refuse(
                "etcd is a static pod, so kubespray and kopsrun would both add its member"
                    .to_owned(),
                "follow kubespray's docs/operations/nodes.md".to_owned(),
            );
        }
        if self.plane && replaced != Some(host) {
            return refuse(
                format!(
                    "{host} has a new name or address, and kubespray makes its etcd certificates only in a run over all etcd hosts"
                ),
                "follow kubespray's docs/operations/nodes.md".to_owned(),
            );
        }

        let (group, members) = if self.plane {
            (groups::CONTROL_PLANE[0], control_plane_hosts.clone())
        } else {
            (groups::WORKERS[0], groups::workers(site))
        };
        if let Some(stranger) = hosts.iter().find(|host| !members.contains(host)) {
            return refuse(
                format!("kubespray would skip {stranger}, which is not in the group {group}"),
                "add it to that group".to_owned(),
            );
        }

        // Connect to all hosts: kubespray's facts.yml reads them all anyway.
        let mut others = groups::control_planes_and_workers(site);
        others.retain(|other| !hosts.contains(other));
        let connections: Vec<_> = others.iter().map(|other| site.host(other)).collect();
        let reached = join_all(connections).await;
        if let Some((silent, _)) = others
            .iter()
            .zip(reached)
            .find(|(_, remote)| remote.is_err())
        {
            return refuse(
                format!(
                    "kubespray needs all hosts of the inventory, and {silent} can't be reached"
                ),
                format!("remove it first, also from the inventory: kopsrun remove-node {silent}"),
            );
        }

        for group in [
            control_plane_hosts,
            groups::require_etcd_hosts(site).unwrap_or_default(),
        ] {
            if let Some(first) = group
                .iter()
                .find(|other| !hosts.contains(other))
                .filter(|first| others.contains(*first))
            {
                let has_keys = match node::find(site, all, first) {
                    Some(found) => node::runs_on_machine(found, &site.host(first).await?).await?,
                    None => false,
                };
                if !has_keys {
                    return refuse(
                        format!(
                            "kubespray would look for the cluster's keys on {first}, which is an empty machine"
                        ),
                        format!("put {first} at the end of its groups"),
                    );
                }
            }
        }

        if !self.plane {
            return Ok(None);
        }
        let leaving = LeavingControlPlane::with_all_addresses(host);
        let change = route::find_endpoint_change(&self.cx, leaving).await?;
        Ok(change.map(|change| {
            Arc::new(EndpointMove {
                cx: self.cx.with_kube(&self.kube),
                leaving: host.clone(),
                successor: node::address(site, host),
                change,
            })
        }))
    }
}
