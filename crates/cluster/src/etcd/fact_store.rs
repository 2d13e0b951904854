//! Facts of hosts in an etcd, for everybody who works on them: a text for each host, below `/kopsrun/facts/`.

use crate::error::EtcdError;
use crate::etcd::etcd_endpoint::{EtcdEndpoint, call};
use etcd_client::{Client, GetOptions};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::BTreeMap;

const PREFIX: &str = "/kopsrun/facts/";

/// What was found out about a host, and when: milliseconds since 1970.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct GatheredFacts {
    pub at: u64,
    pub facts: Value,
}

pub struct SharedFacts(Client);

impl SharedFacts {
    pub async fn open(way: &EtcdEndpoint) -> Result<Self, EtcdError> {
        way.connect().await.map(Self)
    }

    /// The revision of each host's text: who knows it already needn't read it.
    pub async fn revisions(&self) -> Result<BTreeMap<String, i64>, EtcdError> {
        let keys = GetOptions::new().with_prefix().with_keys_only();
        let ask = || async { self.0.kv_client().get(PREFIX, Some(keys.clone())).await };
        let found = call("list the facts", ask).await?;
        let host = |key: &[u8]| String::from_utf8_lossy(&key[PREFIX.len()..]).into_owned();
        let all = found.kvs().iter();
        Ok(all.map(|kv| (host(kv.key()), kv.mod_revision())).collect())
    }

    /// With its revision. A text that can't be read was written by another version, and counts as none.
    pub async fn read(&self, host: &str) -> Result<Option<(i64, GatheredFacts)>, EtcdError> {
        let key = format!("{PREFIX}{host}");
        let ask = || async { self.0.kv_client().get(key.as_str(), None).await };
        let found = call("read facts", ask).await?;
        Ok(found.kvs().first().and_then(|kv| {
            let gathered = serde_json::from_slice(kv.value()).ok()?;
            Some((kv.mod_revision(), gathered))
        }))
    }

    /// The revision that it has got.
    pub async fn write(&self, host: &str, gathered: &GatheredFacts) -> Result<i64, EtcdError> {
        let (key, text) = (format!("{PREFIX}{host}"), serde_json::to_vec(gathered));
        let text = text.unwrap_or_default();
        let ask = || async {
            self.0
                .kv_client()
                .put(key.as_str(), text.clone(), None)
                .await
        };
        let written = call("write facts", ask).await?;
        Ok(written.header().map_or(0, |header| header.revision()))
    }

    pub async fn forget(&self, host: &str) -> Result<(), EtcdError> {
        let key = format!("{PREFIX}{host}");
        let ask = || async { self.0.kv_client().delete(key.as_str(), None).await };
        call("delete facts", ask).await.map(drop)
    }
}
