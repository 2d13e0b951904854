//! Checks the assumptions that kubespray makes when it adds a node.

use super::JoinRequest;
use super::join_context::JoinContext;
use crate::kubespray::{advise_other_first, require_delegate};
use crate::route;
use crate::route::move_endpoint::EndpointMove;
use kopsrun_facts::api_route::endpoint_change::LeavingControlPlane;
use kopsrun_facts::node;
use kopsrun_state::{ClusterState, PlanResult};
use kopsrun_step_engine::OperationError;
use kopsrun_step_engine::groups;
use kopsrun_step_engine::hint::OperatorHint;
use std::sync::Arc;

const COPY_INSTEAD: &str =
    "or let kopsrun copy a healthy node: remove `provisioner` for the new host";

impl JoinContext {
    /// Checks that kubespray can add these hosts. It uses the API server that `admin.conf` and
    /// `cluster-info` name; if that one is being replaced, this returns the move to another.
    ///
    /// # Errors
    /// kubespray would fail after the old node is gone, or do harm.
    pub(super) fn check_for_kubespray(
        &self,
        request: JoinRequest<'_>,
        state: &ClusterState,
    ) -> PlanResult<Option<Arc<EndpointMove>>> {
        let site = &self.cx.site;
        let hosts = request.hosts;
        let host = &hosts[0];
        let control_plane_hosts = groups::control_plane_hosts(site);
        let refuse = |why: String, hint: OperatorHint| {
            Err(OperationError::new(why)
                .hint(hint)
                .hint(COPY_INSTEAD)
                .into())
        };

        if self.is_control_plane && self.peer.etcd_pod {
            return refuse(
                "etcd is a static pod, so kubespray and kopsrun would both add its member"
                    .to_owned(),
                "follow kubespray's docs/operations/nodes.md".into(),
            );
        }
        if self.is_control_plane && !self.keeps_identity(request, state)? {
            return refuse(
                format!(
                    "{host} has a new name or address, and kubespray makes its etcd certificates only in a run over all etcd hosts"
                ),
                "follow kubespray's docs/operations/nodes.md".into(),
            );
        }

        let (group, members) = if self.is_control_plane {
            (groups::CONTROL_PLANE[0], control_plane_hosts.clone())
        } else {
            (groups::WORKERS[0], groups::workers(site))
        };
        if let Some(stranger) = hosts.iter().find(|host| !members.contains(host)) {
            return refuse(
                format!("kubespray would skip {stranger}, which is not in the group {group}"),
                "add it to that group".into(),
            );
        }

        // `with_host_last` makes these the first hosts of their groups.
        let nodes = groups::control_planes_and_workers(site);
        for (group, members) in [
            (groups::CONTROL_PLANE[0], control_plane_hosts),
            (groups::ETCD, groups::etcd_hosts(site)),
        ] {
            let Some(first) = members.iter().find(|other| !hosts.contains(other)) else {
                continue;
            };
            require_delegate(first, group, state)?;
            if !nodes.contains(first) {
                continue;
            }

            let has_keys = match node::find(site, state.nodes()?, first) {
                Some(found) => state.host(first).runs_node(found)?,
                None => false,
            };
            if !has_keys {
                return refuse(
                    format!(
                        "kubespray would look for the cluster's keys on {first}, which is an empty machine"
                    ),
                    advise_other_first(first, group),
                );
            }
        }

        if !self.is_control_plane {
            return Ok(None);
        }
        let leaving = LeavingControlPlane::with_all_addresses(host);
        let change = route::choose_endpoint(site, leaving, state)?;
        Ok(change.map(|change| {
            Arc::new(EndpointMove {
                cx: self.cx.clone(),
                leaving: host.clone(),
                successor: node::address(site, host),
                change,
            })
        }))
    }

    /// Returns true if the new node has the name and the address of the node that it replaces.
    /// kubespray treats any other as a new host.
    fn keeps_identity(&self, request: JoinRequest<'_>, state: &ClusterState) -> PlanResult<bool> {
        let Some(old) = request.replaces else {
            return Ok(false);
        };
        Ok(old.node == request.hosts[0] && old.former_addresses(&self.cx, state)?.is_empty())
    }
}
