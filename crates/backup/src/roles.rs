//! The roles of each node when a set was taken. They come from the inventory, because a node can put any file on its own disk.

use super::manifest::{NodeArchive, SetManifest};
use kopsrun_cluster::machine::layout::{KUBESPRAY_PKI, MANIFESTS, MANIFESTS_ASIDE};
use serde::{Deserialize, Serialize};
use std::ops::Deref;

/// The inventory groups of one host that give it rights over the cluster.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HostRoles {
    pub control_plane: bool,
    pub etcd: bool,
}

impl HostRoles {
    /// Returns true if the host has neither role. A worker's files are trusted only for that
    /// worker, never for the cluster.
    pub fn is_worker(self) -> bool {
        !self.control_plane && !self.etcd
    }
}

/// A function that returns the roles in the inventory for a host name.
pub type RolesOfHosts<'a> = dyn Fn(&str) -> HostRoles + Sync + 'a;

/// The archive of a control-plane node: the only source of CAs, flags and files for a whole cluster.
#[derive(Debug, Clone, Copy)]
pub struct ControlPlaneArchive<'a>(&'a NodeArchive);

impl<'a> ControlPlaneArchive<'a> {
    /// Returns the archives that the manifest records as those of control-plane nodes.
    pub(crate) fn select(nodes: &'a [NodeArchive]) -> Vec<Self> {
        let is_control_plane =
            |node: &&NodeArchive| node.roles.is_some_and(|roles| roles.control_plane);
        nodes.iter().filter(is_control_plane).map(Self).collect()
    }
}

impl Deref for ControlPlaneArchive<'_> {
    type Target = NodeArchive;

    fn deref(&self) -> &NodeArchive {
        self.0
    }
}

impl NodeArchive {
    /// Returns true if this is the archive of a worker node. It is always false in an older set,
    /// which records no roles.
    pub fn is_of_worker(&self) -> bool {
        self.roles.is_some_and(HostRoles::is_worker)
    }

    /// Returns true if the archive has the cluster's CA where kubespray puts it.
    pub fn is_of_kubespray(&self) -> bool {
        self.file(&format!("{KUBESPRAY_PKI}/ca.crt")).is_some()
    }

    /// Returns true if the archive has the manifest of this static pod, even one that is moved aside.
    pub fn has_static_pod(&self, name: &str) -> bool {
        let paths = [MANIFESTS, MANIFESTS_ASIDE].map(|dir| format!("{dir}/{name}.yaml"));
        paths.iter().any(|path| self.file(path).is_some())
    }
}

impl SetManifest {
    /// Returns the archives of the control-plane nodes.
    ///
    /// An older set records no roles, so the host names decide, because a node can't choose its
    /// name. A node counts if it is in `inventory_control_plane` or is an etcd member. Nodes that
    /// are both are preferred.
    pub fn control_planes(
        &self,
        inventory_control_plane: &[String],
    ) -> Vec<ControlPlaneArchive<'_>> {
        if self.nodes.iter().any(|node| node.roles.is_some()) {
            return ControlPlaneArchive::select(&self.nodes);
        }

        let members: Vec<_> = self
            .snapshot
            .iter()
            .flat_map(|snapshot| &snapshot.members)
            .collect();
        let rank = |node: &NodeArchive| {
            let is_member = members.iter().any(|member| member.name == node.node);
            (inventory_control_plane.contains(&node.node), is_member)
        };
        let best = self.nodes.iter().map(rank).max();
        let best = best.filter(|best| *best != (false, false));
        let chosen = self.nodes.iter().filter(|node| Some(rank(node)) == best);
        chosen.map(ControlPlaneArchive).collect()
    }

    /// Returns true if the set is complete, and is from a Kubernetes cluster whose control-plane
    /// nodes run etcd as a static pod. Only such a set can rebuild a control plane.
    pub fn has_stacked_control_plane(&self) -> bool {
        let archives = self.control_planes(&[]);
        let is_stacked = archives.iter().any(|node| node.has_static_pod("etcd"));
        is_stacked && self.has_kubernetes() && self.is_complete()
    }

    /// Returns the archive from which an etcd member may get its settings and keys. A worker's archive is never used.
    pub fn member_archive(&self, name: &str) -> Option<&NodeArchive> {
        self.node(name).filter(|node| !node.is_of_worker())
    }
}
