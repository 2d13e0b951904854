//! The facts that say whether etcd can run another release: its programs, settings and data format.

use super::etcd::name_etcd_fact;
use super::{ClusterHost, ClusterState, PlanResult};
use kopsrun_cluster::ReleaseVersion;
use kopsrun_cluster::etcd::etcd_instance::EtcdClusterKind;
use kopsrun_facts::configuration::documents::DocumentKind;
use kopsrun_facts::etcd::member_host::RestoreHost;
use kopsrun_facts::etcd::stored_members::{self, StoredMemberList};
use kopsrun_facts::etcd::upgrade_inputs;
use kopsrun_facts::etcd::v2_data::{self, V2Data};
use kopsrun_facts::settings;
use std::path::Path;

impl ClusterState {
    /// Returns the etcd release in a directory on the controller, or `None` if it lacks a program.
    /// An upgrade needs all three programs, unlike [`Self::restore_programs_in`].
    pub fn etcd_release_in(&self, dir: &Path) -> PlanResult<Option<ReleaseVersion>> {
        let key = dir.to_string_lossy();
        let dir = dir.to_owned();
        self.query_input(&["etcd_release_in", &key], async move |_| {
            Ok(upgrade_inputs::find_release(&dir).await)
        })
        .copied()
    }

    /// Returns the names of the flags that kubeadm adds to each etcd manifest that it writes. Their
    /// values may be secret, so this is no [`Self::kubeadm_setting`].
    pub fn kubeadm_etcd_flags(&self) -> PlanResult<&[String]> {
        self.observe(&["kubeadm_etcd_flags"], async |reader| {
            let (name, key) = DocumentKind::Cluster.config_map();
            let document = settings::read_config_map(reader.kube().await?, name, key).await?;
            Ok(upgrade_inputs::list_kubeadm_flags(
                &document.unwrap_or_default(),
            ))
        })
        .map(Vec::as_slice)
    }
}

impl<'a> ClusterHost<'a> {
    /// Returns the member list in the database of the host's member `id`. A whole snapshot is
    /// downloaded for this.
    pub fn stored_members(
        self,
        kind: EtcdClusterKind,
        id: u64,
    ) -> PlanResult<&'a StoredMemberList> {
        let name = name_etcd_fact(kind, "stored_members");
        let member = format!("{id:x}");
        self.observe_by_name(&[&name, &member], async move |reader, host| {
            stored_members::read(&reader.site, reader.etcd_of(kind).await?, id, host).await
        })
    }

    /// Returns whether the member has keys that were written through etcd's v2 API.
    pub fn v2_data(self, member: &RestoreHost) -> PlanResult<V2Data> {
        let asked = member.clone();
        self.observe(&["v2_data", &member.data_dir], async move |remote| {
            v2_data::find(remote, &asked).await
        })
        .copied()
    }

    /// Returns true if `program` is etcd itself, and not a script that starts it.
    pub fn is_etcd_binary(self, program: &str) -> PlanResult<bool> {
        let path = program.to_owned();
        self.observe(&["is_etcd_binary", program], async move |remote| {
            upgrade_inputs::is_etcd_binary(remote, &path).await
        })
        .copied()
    }

    /// Returns the text of etcd's environment file or manifest. Any setting may have a password.
    /// Unlike [`Self::text_of_file`], it reads as the step that rewrites the file does, and fails
    /// where that would.
    pub fn etcd_settings_text(self, path: &str) -> PlanResult<&'a str> {
        let file = path.to_owned();
        self.observe_secret(&["etcd_settings_text", path], async move |remote| {
            Ok(upgrade_inputs::read_settings_file(remote, &file).await?.0)
        })
        .map(String::as_str)
    }
}
