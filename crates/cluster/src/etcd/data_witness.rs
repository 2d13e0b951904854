//! Recognizes an etcd's data by one of its keys. A member that has started empty can have the old
//! cluster id, and in time a higher revision, but never the old key.

use crate::error::EtcdError;
use crate::etcd::etcd_client::{EtcdCluster, HEALTH_LIMIT};
use crate::etcd::kube_object::KUBE_SYSTEM;
use etcd_client::{GetOptions, KeyValue};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

/// The hash of the namespace kube-system, or else of the first key, at one revision.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DataWitness {
    revision: i64,
    sha256: String,
}

/// Hashes a key with its revisions. Any other value than kube-system's may be a guessable secret.
fn hash_key(key: &KeyValue) -> String {
    let mut hash = Sha256::new()
        .chain_update(key.create_revision().to_be_bytes())
        .chain_update(key.mod_revision().to_be_bytes())
        .chain_update(key.key());
    if key.key() == KUBE_SYSTEM.as_bytes() {
        hash.update(key.value());
    }
    hex::encode(hash.finalize())
}

impl EtcdCluster {
    /// Returns the witness of the present data, or `None` if etcd has no key.
    ///
    /// # Errors
    /// etcd is unreachable, has no quorum, or refuses the request.
    pub async fn read_witness(&self) -> Result<Option<DataWitness>, EtcdError> {
        let revision = self.revision().await?;
        let key = self.read_witness_key(revision).await?;
        Ok(key.map(|key| DataWitness {
            revision,
            sha256: hash_key(&key),
        }))
    }

    /// Returns true if the data provably doesn't descend from that of `witness`. Without kube-system,
    /// a compaction leaves no proof.
    ///
    /// # Errors
    /// etcd is unreachable, has no quorum, or refuses the request.
    pub async fn contradicts(&self, witness: &DataWitness) -> Result<bool, EtcdError> {
        let is_other = |key: &KeyValue| hash_key(key) != witness.sha256;
        match self.read_witness_key(witness.revision).await {
            Ok(key) => Ok(key.as_ref().is_none_or(is_other)),
            Err(error) if error.message_contains("future revision") => Ok(true),
            Err(error) if error.message_contains("has been compacted") => {
                let key = self.read_witness_key(0).await?;
                Ok(key.is_some_and(|key| {
                    key.key() == KUBE_SYSTEM.as_bytes()
                        && key.mod_revision() <= witness.revision
                        && is_other(&key)
                }))
            }
            Err(error) => Err(error),
        }
    }

    /// Reads the witness as it was at `revision`. 0 stands for now.
    async fn read_witness_key(&self, revision: i64) -> Result<Option<KeyValue>, EtcdError> {
        let read = self.call_any_member("read a key", HEALTH_LIMIT, |mut client| async move {
            let options = GetOptions::new().with_revision(revision);
            let mut found = client.get(KUBE_SYSTEM, Some(options.clone())).await?;
            if found.kvs().is_empty() {
                let first = options.with_all_keys().with_limit(1).with_keys_only();
                found = client.get("", Some(first)).await?;
            }
            Ok(found.take_kvs().pop())
        });
        read.await
    }
}
