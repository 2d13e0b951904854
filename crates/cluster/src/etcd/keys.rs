//! Reads, writes and hashes keys.

use crate::error::EtcdError;
use crate::etcd::etcd_client::{CALL_LIMIT, EtcdCluster, HEALTH_LIMIT, time_for_database};
use crate::etcd::member::EtcdMember;
use std::time::Duration;
use tokio::time::timeout;

/// The timeout for a member to hash a small database.
const HASH_LIMIT: Duration = Duration::from_secs(120);

impl EtcdCluster {
    /// Reads a key linearizably.
    ///
    /// # Errors
    /// etcd is unreachable, has no quorum, or refuses the request.
    pub async fn get(&self, key: &str) -> Result<Option<Vec<u8>>, EtcdError> {
        let response = self
            .call_any_member("read a key", HEALTH_LIMIT, |mut client| async move {
                client.get(key, None).await
            })
            .await?;
        Ok(response.kvs().first().map(|kv| kv.value().to_vec()))
    }

    /// Writes a key. A lost write is retried on another member, since writing twice is harmless.
    ///
    /// # Errors
    /// etcd is unreachable, has no quorum, or refuses the request.
    pub async fn put(&self, key: &str, value: &[u8]) -> Result<(), EtcdError> {
        self.call_any_member("write a key", CALL_LIMIT, |mut client| async move {
            client.put(key, value, None).await
        })
        .await
        .map(drop)
    }

    /// Deletes all keys that begin with `prefix`.
    ///
    /// # Errors
    /// etcd is unreachable, has no quorum, or refuses the request.
    pub async fn delete_prefix(&self, prefix: &str) -> Result<(), EtcdError> {
        self.call_any_member("delete a key", CALL_LIMIT, |mut client| async move {
            client
                .delete(
                    prefix,
                    Some(etcd_client::DeleteOptions::new().with_prefix()),
                )
                .await
        })
        .await
        .map(drop)
    }

    /// Deletes one key. A missing key is no error.
    ///
    /// # Errors
    /// etcd is unreachable, has no quorum, or refuses the request.
    pub async fn delete_key(&self, key: &str) -> Result<(), EtcdError> {
        self.call_any_member("delete a key", CALL_LIMIT, |mut client| async move {
            client.delete(key, None).await
        })
        .await
        .map(drop)
    }

    /// Reads a key linearizably from one member, which proves that this member serves the data.
    ///
    /// # Errors
    /// The member is unreachable, refuses the request, or doesn't answer in time.
    pub async fn get_from(
        &self,
        member: &EtcdMember,
        key: &str,
    ) -> Result<Option<Vec<u8>>, EtcdError> {
        let response = self
            .read_range(member, key.as_bytes(), Default::default())
            .await?;
        Ok(response.kvs().first().map(|kv| kv.value().to_vec()))
    }

    /// Returns the revision that a quorum has reached.
    ///
    /// # Errors
    /// etcd is unreachable, has no quorum, or refuses the request.
    pub async fn revision(&self) -> Result<i64, EtcdError> {
        let response = self
            .call_any_member("read the revision", HEALTH_LIMIT, |mut client| async move {
                client.get("health", None).await
            })
            .await?;
        Ok(response
            .header()
            .map_or(0, etcd_client::ResponseHeader::revision))
    }

    /// Returns one member's hash of all keys and their history up to `revision`, and the revision
    /// at which that history begins.
    ///
    /// # Errors
    /// The member is unreachable, refuses the request, or doesn't answer in time. It also fails if
    /// the member has compacted the revision, or has not reached it.
    pub async fn hash_kv(
        &self,
        member: &EtcdMember,
        revision: i64,
    ) -> Result<(u32, i64), EtcdError> {
        let mut client = self.client(member).await?;
        let mut asker = client.clone();
        let limit = async {
            tokio::time::sleep(HASH_LIMIT).await;
            let status = timeout(CALL_LIMIT, asker.status())
                .await
                .ok()
                .and_then(Result::ok);
            let more = time_for_database(status.map_or(0, |s| s.db_size().unsigned_abs()));
            tokio::time::sleep(more).await;
            HASH_LIMIT + more
        };
        let response = tokio::select! {
            response = client.hash_kv(revision) => response.map_err(|e| EtcdError::call("hash the keys", e))?,
            limit = limit => return Err(EtcdError::timeout("hash the keys", limit)),
        };
        Ok((response.hash(), response.compact_version()))
    }
}
