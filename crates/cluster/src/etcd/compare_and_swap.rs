//! Small values that several processes share in etcd. A write succeeds only if the writer knows the
//! previous value.

use crate::error::EtcdError;
use crate::etcd::etcd_client::{CALL_LIMIT, EtcdCluster};
use etcd_client::{Compare, CompareOp, GetOptions, Txn, TxnOp, TxnOpResponse};

impl EtcdCluster {
    /// Returns all keys with this prefix and their values, sorted by key.
    ///
    /// # Errors
    /// etcd is unreachable, has no quorum, or refuses the request.
    pub async fn list_prefix(&self, prefix: &str) -> Result<Vec<(String, String)>, EtcdError> {
        let read = self.call_any_member(
            "read the shared state from etcd",
            CALL_LIMIT,
            |mut client| async move {
                let all = GetOptions::new().with_prefix();
                client.get(prefix, Some(all)).await
            },
        );
        let found = read.await?;

        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        let pairs = found
            .kvs()
            .iter()
            .map(|kv| (text(kv.key()), text(kv.value())));
        Ok(pairs.collect())
    }

    /// Changes the value from `before` to `after`, where `None` means no key. Returns false if
    /// another process changed it first.
    ///
    /// # Errors
    /// etcd is unreachable, has no quorum, or refuses the request.
    pub async fn compare_and_swap(
        &self,
        key: &str,
        before: Option<&str>,
        after: Option<&str>,
    ) -> Result<bool, EtcdError> {
        let changed = self.call_any_member(
            "update the shared state in etcd",
            CALL_LIMIT,
            |mut client| async move {
                let unchanged = match before {
                    Some(before) => Compare::value(key, CompareOp::Equal, before),
                    None => Compare::create_revision(key, CompareOp::Equal, 0),
                };
                let change = match after {
                    Some(after) => TxnOp::put(key, after, None),
                    None => TxnOp::delete(key, None),
                };
                let txn = Txn::new().when([unchanged]).and_then([change]);
                client.txn(txn.or_else([TxnOp::get(key, None)])).await
            },
        );
        let changed = changed.await?;
        if changed.succeeded() {
            return Ok(true);
        }

        // If the response to an earlier try was lost, the new value is already there.
        let current = changed.op_responses().into_iter().find_map(|r| match r {
            TxnOpResponse::Get(get) => get.kvs().first().map(|kv| kv.value().to_vec()),
            _ => None,
        });
        Ok(current.as_deref() == after.map(str::as_bytes))
    }
}
