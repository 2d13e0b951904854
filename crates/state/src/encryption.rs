//! The facts about the encryption of Secrets.

use super::{ClusterHost, ClusterState, PlanResult, collect_all};
use kopsrun_facts::encryption::{self, NodeEncryption, SECRETS_PREFIX, ValueCount};
use kopsrun_facts::encryption_faults;

impl ClusterState {
    /// Returns the encryption of each of these control-plane hosts.
    pub fn encryption_of<'a>(&'a self, hosts: &'a [String]) -> PlanResult<Vec<&'a NodeEncryption>> {
        collect_all(hosts.iter().map(|host| self.host(host).encryption()))
    }

    /// Returns the number of etcd's values under `prefix`, by resource and key. It reads them all.
    pub fn stored_values(&self, prefix: &str) -> PlanResult<&[ValueCount]> {
        let scanned = prefix.to_owned();
        self.observe(&["stored_values", prefix], async move |reader| {
            encryption::count_values(reader.etcd().await?, &scanned).await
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

    /// Returns why a rotation is needed before the Secrets count as encrypted, or `None` if none
    /// is. May read all Secrets from etcd.
    pub fn encryption_gap(&self, nodes: &[&NodeEncryption]) -> PlanResult<Option<&'static str>> {
        if !nodes.iter().all(|node| node.encrypts_secrets()) {
            return Ok(Some("Secrets are not encrypted"));
        }
        if self.is_rotation_unfinished(nodes)? {
            return Ok(Some("the rotation of the Secrets' key is not finished"));
        }

        let secrets = self.stored_values(SECRETS_PREFIX)?;
        let has_plain = secrets.iter().any(|count| count.key.is_none());
        Ok(has_plain.then_some("etcd has Secrets in plain text"))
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
