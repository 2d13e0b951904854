//! A cache of host facts in etcd, shared by all controllers. Each host has one key below
//! `/kopsrun/facts/`.

use crate::error::EtcdError;
use crate::etcd::etcd_endpoint::{EtcdEndpoint, call};
use etcd_client::{Client, GetOptions};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::BTreeMap;

const PREFIX: &str = "/kopsrun/facts/";

/// A host's facts, and when they were gathered, in milliseconds since 1970.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct GatheredFacts {
    pub at: u64,
    pub facts: Value,
}

pub struct SharedFacts(Client);

impl SharedFacts {
    /// # Errors
    /// The endpoint's settings are invalid, or etcd is unreachable.
    pub async fn open(endpoint: &EtcdEndpoint) -> Result<Self, EtcdError> {
        endpoint.connect().await.map(Self)
    }

    /// Returns the revision of each host's facts, so that a caller can skip those that it has.
    ///
    /// # Errors
    /// etcd is unreachable, has no quorum, or refuses the request.
    pub async fn revisions(&self) -> Result<BTreeMap<String, i64>, EtcdError> {
        let keys = GetOptions::new().with_prefix().with_keys_only();
        let ask = || async { self.0.kv_client().get(PREFIX, Some(keys.clone())).await };
        let found = call("list the facts", ask).await?;
        let host = |key: &[u8]| String::from_utf8_lossy(&key[PREFIX.len()..]).into_owned();
        let all = found.kvs().iter();
        Ok(all.map(|kv| (host(kv.key()), kv.mod_revision())).collect())
    }

    /// Returns a host's facts with their revision, or `None` if there are none. A value that can't
    /// be parsed is from another version, and counts as missing.
    ///
    /// # Errors
    /// etcd is unreachable, has no quorum, or refuses the request.
    pub async fn read(&self, host: &str) -> Result<Option<(i64, GatheredFacts)>, EtcdError> {
        let key = format!("{PREFIX}{host}");
        let ask = || async { self.0.kv_client().get(key.as_str(), None).await };
        let found = call("read facts", ask).await?;
        Ok(found.kvs().first().and_then(|kv| {
            let gathered = serde_json::from_slice(kv.value()).ok()?;
            Some((kv.mod_revision(), gathered))
        }))
    }

    /// Stores a host's facts, and returns their new revision.
    ///
    /// # Errors
    /// etcd is unreachable, has no quorum, or refuses the request.
    pub async fn write(&self, host: &str, gathered: &GatheredFacts) -> Result<i64, EtcdError> {
        let key = format!("{PREFIX}{host}");
        let text = serde_json::to_vec(gathered).unwrap_or_default();
        let ask = || async {
            self.0
                .kv_client()
                .put(key.as_str(), text.clone(), None)
                .await
        };
        let written = call("write facts", ask).await?;
        Ok(written.header().map_or(0, |header| header.revision()))
    }

    /// # Errors
    /// etcd is unreachable, has no quorum, or refuses the request.
    pub async fn forget(&self, host: &str) -> Result<(), EtcdError> {
        let key = format!("{PREFIX}{host}");
        let ask = || async { self.0.kv_client().delete(key.as_str(), None).await };
        call("delete facts", ask).await.map(drop)
    }
}
