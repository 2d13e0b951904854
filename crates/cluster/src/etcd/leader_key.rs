//! Leader election with an etcd key, which the first process creates and which expires with its
//! lease. Unlike the [`crate::ClusterLock`], the key is requested repeatedly, and its holder must
//! learn early that it may have lost it.

use crate::error::EtcdError;
use crate::etcd::cluster_lock::{grant, revoke};
use crate::etcd::etcd_client::EtcdCluster;
use etcd_client::{Compare, CompareOp, PutOptions, Txn, TxnOp, TxnOpResponse};
use std::sync::Arc;
use std::time::Duration;

/// The timeout of a call to one member. After it, the next member is asked.
const CALL_LIMIT: Duration = Duration::from_secs(4);

/// The leader's key, which this process holds for as long as it renews it.
pub struct LeaderKey {
    etcd: Arc<EtcdCluster>,
    key: String,
    lease: i64,
    /// The revision at which the key was created.
    create_revision: i64,
}

pub enum CampaignResult {
    Ours(LeaderKey),
    /// Another process is the leader. This is the value that it wrote.
    Theirs(String),
}

impl LeaderKey {
    /// Tries to become the leader by creating the key. Succeeds only if the key doesn't exist.
    ///
    /// # Errors
    /// etcd is unreachable, has no quorum, or refuses the request.
    pub async fn campaign(
        etcd: &Arc<EtcdCluster>,
        key: &str,
        value: &str,
        ttl: Duration,
    ) -> Result<CampaignResult, EtcdError> {
        // Usually the key is taken, and then no lease is needed.
        if let Some(held) = etcd.get(key).await? {
            return Ok(CampaignResult::Theirs(
                String::from_utf8_lossy(&held).into_owned(),
            ));
        }

        let lease = grant(etcd, ttl).await?;
        let response = etcd.call_any_member(
            "create the leader election key",
            CALL_LIMIT,
            |mut client| async move {
                let put = PutOptions::new().with_lease(lease);
                let txn = Txn::new()
                    .when([Compare::create_revision(key, CompareOp::Equal, 0)])
                    .and_then([TxnOp::put(key, value, Some(put)), TxnOp::get(key, None)])
                    .or_else([TxnOp::get(key, None)]);
                client.txn(txn).await
            },
        );
        let found = response
            .await?
            .op_responses()
            .into_iter()
            .find_map(|r| match r {
                TxnOpResponse::Get(get) => get.kvs().first().cloned(),
                _ => None,
            });

        match found {
            // This also covers an earlier try whose response was lost.
            Some(kv) if kv.lease() == lease => Ok(CampaignResult::Ours(Self {
                etcd: Arc::clone(etcd),
                key: key.to_owned(),
                lease,
                create_revision: kv.create_revision(),
            })),
            other => {
                revoke(etcd, lease).await;
                let leader = other.map(|kv| String::from_utf8_lossy(kv.value()).into_owned());
                Ok(CampaignResult::Theirs(leader.unwrap_or_default()))
            }
        }
    }

    /// Renews the lease, and returns whether this process is still the leader.
    ///
    /// # Errors
    /// etcd is unreachable, has no quorum, or refuses the request.
    pub async fn renew(&self) -> Result<bool, EtcdError> {
        let lease = self.lease;
        let key = self.key.as_str();
        let renewed =
            self.etcd
                .call_any_member("renew the lease", CALL_LIMIT, |mut client| async move {
                    // Opening the stream renews the lease once. The stream isn't kept open, because
                    // the member that serves it may be the one that is stopped or removed.
                    drop(client.lease_keep_alive(lease).await?);
                    // The read is linearizable, because a partitioned member may renew a lease that
                    // has expired on the others.
                    client.get(key, None).await
                });

        match renewed.await {
            Ok(found) => Ok(found
                .kvs()
                .first()
                .is_some_and(|kv| kv.create_revision() == self.create_revision)),
            Err(error) if error.message_contains("lease not found") => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// Returns the revision at which the key was created. It is higher than that of any earlier
    /// leader, and writes to etcd can be made conditional on it.
    pub fn term(&self) -> u64 {
        self.create_revision.cast_unsigned()
    }

    /// Releases the leadership at once.
    pub async fn release(self) {
        revoke(&self.etcd, self.lease).await;
    }
}
