//! The facts about the encryption of Secrets.

use super::{ClusterHost, ClusterState, PlanResult, collect_all};
use kopsrun_backup::BackupSet;
use kopsrun_facts::encryption::{self, NodeEncryption, SECRETS_FOLDER, ValueCount};
use kopsrun_facts::encryption_faults;
use kopsrun_facts::registry_prefix::RegistryPrefix;
use std::sync::Arc;

impl ClusterState {
    /// Returns the encryption of each of these control-plane hosts.
    pub fn encryption_of<'a>(&'a self, hosts: &'a [String]) -> PlanResult<Vec<&'a NodeEncryption>> {
        collect_all(hosts.iter().map(|host| self.host(host).encryption()))
    }

    /// Returns the number of etcd's values in a `folder` of the `registry`, by resource and key. It
    /// reads them all.
    pub fn stored_values(
        &self,
        registry: &RegistryPrefix,
        folder: &'static str,
    ) -> PlanResult<&[ValueCount]> {
        let scanned = registry.clone();
        self.observe(
            &["stored_values", &registry.to_key(folder)],
            async move |reader| {
                encryption::count_values(reader.etcd().await?, &scanned, folder).await
            },
        )
        .map(Vec::as_slice)
    }

    /// Does the same as [`Self::stored_values`] for the whole `registry` in the set's snapshot.
    pub fn snapshot_values(
        &self,
        set: &BackupSet,
        registry: &RegistryPrefix,
    ) -> PlanResult<&[ValueCount]> {
        let file = Arc::clone(self.verified_snapshot(set)?);
        let key = ["snapshot_values", &set.manifest.set, &registry.to_key("")];
        let registry = registry.clone();
        self.observe_secret(&key, async move |_| {
            encryption::count_snapshot_values(file.path(), &registry)
        })
        .map(Vec::as_slice)
    }

    /// Returns true if etcd has the mark of a rotation of the Secrets' key.
    pub fn has_key_rotation_mark(&self) -> PlanResult<bool> {
        self.observe(&["has_key_rotation_mark"], async |reader| {
            encryption::is_rotation_begun(reader.etcd().await?).await
        })
        .copied()
    }

    /// Returns true if a rotation of the Secrets' key has begun and is not finished.
    pub fn is_rotation_unfinished(&self, nodes: &[&NodeEncryption]) -> PlanResult<bool> {
        Ok(encryption_faults::has_waiting_key(nodes) || self.has_key_rotation_mark()?)
    }

    /// Returns why a rotation is needed before the Secrets, and the other resources of the encryption
    /// configuration, count as encrypted. Returns `None` if none is needed.
    pub fn encryption_gap(&self, nodes: &[&NodeEncryption]) -> PlanResult<Option<String>> {
        if !nodes.iter().all(|node| node.encrypts_secrets()) {
            return Ok(Some("Secrets are not encrypted".to_owned()));
        }
        if self.is_rotation_unfinished(nodes)? {
            return Ok(Some(
                "the rotation of the Secrets' key is not finished".to_owned(),
            ));
        }
        self.describe_plain_values(nodes)
    }

    /// Names the resources that the `nodes` encrypt, and that etcd has in plain text. Returns `None`
    /// if there is none. Reads all Secrets from etcd, or all values if other resources are encrypted.
    pub fn describe_plain_values(&self, nodes: &[&NodeEncryption]) -> PlanResult<Option<String>> {
        let Some(node) = nodes.iter().find(|node| node.file.is_some()) else {
            return Ok(None);
        };
        let files = nodes.iter().flat_map(|node| &node.file);
        let folder = files.map(|file| file.content.choose_folder()).min();

        let counts = self.stored_values(&node.registry(), folder.unwrap_or(SECRETS_FOLDER))?;
        let plain = encryption::list_plain_resources(counts, nodes);
        let names = encryption::describe_resources(&plain);
        Ok((!plain.is_empty()).then(|| format!("etcd has {names} in plain text")))
    }
}

impl<'a> ClusterHost<'a> {
    /// Returns the encryption configuration of the host's API server, with its keys.
    pub fn encryption(self) -> PlanResult<&'a NodeEncryption> {
        self.observe_secret(&["encryption"], async |remote| {
            NodeEncryption::read(remote).await
        })
    }

    /// Returns true if the host's API server has a KMS plugin. Unlike the keys, this is recorded.
    pub fn uses_kms(self) -> PlanResult<bool> {
        self.observe(&["uses_kms"], async |remote| {
            Ok(NodeEncryption::read(remote).await?.uses_kms())
        })
        .copied()
    }
}
