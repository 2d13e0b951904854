//! The cluster lock: an etcd key that disappears when its holder dies.
//!
//! The lock keeps two controllers from running operations at the same time. The key exists as long
//! as its lease is renewed, so a dead controller blocks nobody for longer than [`TTL`].

use crate::error::EtcdError;
use crate::etcd::etcd_client::{CALL_LIMIT, EtcdCluster};
use etcd_client::{Compare, CompareOp, GetOptions, PutOptions, Txn, TxnOp};
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinHandle;
use tokio::time::Instant;

pub const KEY: &str = "/kopsrun/lock";
pub const TTL: Duration = Duration::from_secs(30);
/// How long a failed revocation is tried again. Many operations end just after members have
/// restarted: then the old connections are broken, or a leader is being elected.
const REVOKE_PATIENCE: Duration = Duration::from_secs(3);

/// The cluster lock while this process holds it. It is renewed in the background until it is
/// released or the process ends.
pub struct ClusterLock {
    etcd: Arc<EtcdCluster>,
    lease: i64,
    value: String,
    renewal: JoinHandle<()>,
}

#[derive(Debug, thiserror::Error)]
pub enum LeaseError {
    /// Another run holds the lock. This is the value that it wrote.
    #[error("the cluster is locked: {0}")]
    Held(String),
    /// The database is full, so the lock can't be taken. No other run holds it.
    #[error(transparent)]
    DatabaseFull(EtcdError),
    /// The database is full, and it is unknown whether another run holds the lock.
    #[error("etcd's database is full, and the cluster lock can't be read: {0}")]
    Unreadable(EtcdError),
    #[error(transparent)]
    Etcd(#[from] EtcdError),
}

impl ClusterLock {
    /// Takes the lock and writes `value` into it. If `ours` recognises the current value as a dead
    /// run of this controller, the lock is taken over at once.
    ///
    /// # Errors
    /// Another run holds the lock, or etcd is full, has no quorum or is unreachable.
    pub async fn take(
        etcd: Arc<EtcdCluster>,
        value: String,
        ours: impl Fn(&str) -> bool,
    ) -> Result<Self, LeaseError> {
        let full = match Self::try_take(Arc::clone(&etcd), value, &ours).await {
            Err(LeaseError::Etcd(error)) if error.is_database_full() => error,
            taken => return taken,
        };

        // A full database refuses the write without a look at the key. Some changes go on without
        // the lock then, but none may run beside a run that took it earlier.
        Err(match holder(&etcd).await {
            Ok(Some(held)) if !ours(&held) => LeaseError::Held(held),
            Ok(_) => LeaseError::DatabaseFull(full),
            Err(error) => LeaseError::Unreadable(error),
        })
    }

    async fn try_take(
        etcd: Arc<EtcdCluster>,
        value: String,
        ours: impl Fn(&str) -> bool,
    ) -> Result<Self, LeaseError> {
        let lease = grant(&etcd, TTL).await?;
        match write(&etcd, lease, &value, ours).await {
            Ok(()) => {}
            Err(error) => {
                revoke(&etcd, lease).await;
                return Err(error);
            }
        }
        let renewal = tokio::spawn(renew(Arc::clone(&etcd), lease));
        Ok(Self {
            etcd,
            lease,
            value,
            renewal,
        })
    }

    /// Returns the value that this run has written into the lock.
    pub fn value(&self) -> &str {
        &self.value
    }

    /// Checks that this process still holds the lock, after the cluster may have been unavailable.
    /// An expired lock is taken again.
    ///
    /// # Errors
    /// Another run has taken the lock meanwhile, or etcd has no quorum or is unreachable.
    pub async fn reacquire_if_lost(&mut self) -> Result<(), LeaseError> {
        match self.etcd.get(KEY).await? {
            Some(value) if value == self.value.as_bytes() => Ok(()),
            _ => {
                self.renewal.abort();
                self.lease = grant(&self.etcd, TTL).await?;
                write(&self.etcd, self.lease, &self.value, |_| false).await?;
                self.renewal = tokio::spawn(renew(Arc::clone(&self.etcd), self.lease));
                Ok(())
            }
        }
    }

    /// Releases the lock at once.
    pub async fn release(self) {
        self.renewal.abort();
        revoke(&self.etcd, self.lease).await;
    }
}

impl Drop for ClusterLock {
    fn drop(&mut self) {
        self.renewal.abort();
    }
}

impl EtcdCluster {
    /// Deletes the lock if it came with a snapshot of `revision`. A set that an operation takes has
    /// the lock of that operation. A lock that was taken after the restore stays.
    ///
    /// # Errors
    /// etcd is unreachable, has no quorum, or refuses the request.
    pub async fn delete_restored_lock(&self, revision: i64) -> Result<(), EtcdError> {
        self.call_any_member("delete the old lock", CALL_LIMIT, |mut client| async move {
            let txn = Txn::new()
                .when([Compare::mod_revision(KEY, CompareOp::Less, revision + 1)])
                .and_then([TxnOp::delete(KEY, None)]);
            client.txn(txn).await
        })
        .await
        .map(drop)
    }
}

/// Returns the lock's current value, or `None` if it is free.
///
/// # Errors
/// etcd is unreachable, has no quorum, or refuses the request.
pub async fn holder(etcd: &EtcdCluster) -> Result<Option<String>, EtcdError> {
    let value = etcd.get(KEY).await?;
    Ok(value.map(|v| String::from_utf8_lossy(&v).into_owned()))
}

pub(crate) async fn grant(etcd: &EtcdCluster, ttl: Duration) -> Result<i64, EtcdError> {
    let ttl = ttl.as_secs().cast_signed();
    etcd.call_any_member("get a lease", CALL_LIMIT, |mut client| async move {
        client.lease_grant(ttl, None).await
    })
    .await
    .map(|lease| lease.id())
}

/// Revokes a lease. Gives up after [`REVOKE_PATIENCE`], because the lease expires by itself.
pub(crate) async fn revoke(etcd: &EtcdCluster, lease: i64) {
    let deadline = Instant::now() + REVOKE_PATIENCE;
    loop {
        let result =
            etcd.call_any_member("revoke the lease", CALL_LIMIT, |mut client| async move {
                client.lease_revoke(lease).await
            });
        let Err(error) = result.await else { return };

        tracing::debug!(%error, "the lease was not revoked");
        if error.is_final() || Instant::now() >= deadline {
            return;
        }
        tokio::time::sleep(REVOKE_PATIENCE / 6).await;
    }
}

/// Writes the lock's key with `lease`, unless another run holds it.
async fn write(
    etcd: &EtcdCluster,
    lease: i64,
    value: &str,
    ours: impl Fn(&str) -> bool,
) -> Result<(), LeaseError> {
    // The revision of the key that may be replaced. 0 means that the key must not exist.
    let mut expected = 0;
    loop {
        let response = etcd
            .call_any_member(
                "take the cluster lock",
                CALL_LIMIT,
                |mut client| async move {
                    let put = PutOptions::new().with_lease(lease);
                    let txn = Txn::new()
                        .when([Compare::mod_revision(KEY, CompareOp::Equal, expected)])
                        .and_then([TxnOp::put(KEY, value, Some(put))])
                        .or_else([TxnOp::get(KEY, None::<GetOptions>)]);
                    client.txn(txn).await
                },
            )
            .await?;
        if response.succeeded() {
            return Ok(());
        }

        let found = response.op_responses().into_iter().find_map(|r| match r {
            etcd_client::TxnOpResponse::Get(get) => get.kvs().first().map(|kv| {
                (
                    kv.mod_revision(),
                    String::from_utf8_lossy(kv.value()).into_owned(),
                )
            }),
            _ => None,
        });
        match found {
            // The key is ours: the response to an earlier try was lost, or a dead run left it.
            Some((revision, held)) if held == value || ours(&held) => expected = revision,
            Some((_, held)) => return Err(LeaseError::Held(held)),
            None => expected = 0,
        }
    }
}

/// Renews the lease six times in each TTL. Failures are left to [`ClusterLock::reacquire_if_lost`].
async fn renew(etcd: Arc<EtcdCluster>, lease: i64) {
    loop {
        tokio::time::sleep(TTL / 6).await;
        etcd.call_any_member("renew the lease", CALL_LIMIT / 4, |mut client| async move {
            // Opening the stream renews the lease once. The stream isn't kept open, because the
            // member that serves it may be the one that is stopped or removed.
            client.lease_keep_alive(lease).await
        })
        .await
        .ok();
    }
}
