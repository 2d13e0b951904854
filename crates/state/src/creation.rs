//! The facts about the machines of a cluster that is being created.

use super::{ClusterHost, PlanResult};
use kopsrun_cluster::ReleaseVersion;
use kopsrun_facts::creation::CreationState;
use kopsrun_facts::kubelet;
use kopsrun_facts::name_resolution::{self, PodResolver};
use kopsrun_facts::nginx;

impl<'a> ClusterHost<'a> {
    /// Returns the machine's traces of any cluster, and its progress in the creation of one.
    pub fn creation_state(self) -> PlanResult<&'a CreationState> {
        self.observe(&["creation_state"], async |remote| {
            CreationState::read(remote).await
        })
    }

    /// Returns the key hashes of the CAs that the kubelet trusts. Unlike
    /// [`Self::is_of_other_cluster`], it needs no API server.
    pub fn kubelet_authorities(self) -> PlanResult<&'a [String]> {
        self.observe(&["kubelet_authorities"], async |remote| {
            kubelet::list_authority_keys(remote).await
        })
        .map(Vec::as_slice)
    }

    /// Returns the version of the installed kubelet. Unlike that of its node, it needs no API server.
    pub fn kubelet_version(self) -> PlanResult<ReleaseVersion> {
        self.observe(&["kubelet_version"], async |remote| {
            kubelet::read_version(remote).await
        })
        .copied()
    }

    /// Returns true if the machine has an nginx configuration that is not that of a local load
    /// balancer.
    pub fn has_other_nginx(self) -> PlanResult<bool> {
        self.observe(&["has_other_nginx"], async |remote| {
            nginx::has_other_nginx(remote).await
        })
        .copied()
    }

    pub fn can_resolve(self, name: &str) -> PlanResult<bool> {
        let asked = name.to_owned();
        self.observe(&["can_resolve", name], async move |remote| {
            name_resolution::can_resolve(remote, &asked).await
        })
        .copied()
    }

    /// Returns the name servers in `file` or, if that is empty, in the file that kubeadm would
    /// choose.
    pub fn pod_resolver(self, file: &str) -> PlanResult<&'a PodResolver> {
        let path = file.to_owned();
        self.observe(&["pod_resolver", file], async move |remote| {
            PodResolver::read(remote, &path).await
        })
    }
}
