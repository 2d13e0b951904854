//! Streams a snapshot of a member's database.

use crate::error::EtcdError;
use crate::etcd::etcd_client::EtcdCluster;
use crate::etcd::member::EtcdMember;
use std::io;
use std::time::Duration;
use tokio::io::{AsyncWrite, AsyncWriteExt};
use tokio::time::timeout;

/// The timeout for each chunk of the stream. With a large database, only the first chunk is slow to
/// arrive.
const CHUNK_LIMIT: Duration = Duration::from_secs(60);

#[derive(Debug, thiserror::Error)]
pub enum SnapshotError {
    #[error(transparent)]
    Etcd(#[from] EtcdError),
    /// The stream was fine, but its destination can't be written.
    #[error("{0}")]
    Write(#[from] io::Error),
}

impl EtcdCluster {
    /// Writes the database of exactly this member to `into`, in chunks of 32 KiB, followed by its
    /// SHA-256 hash (32 bytes). Returns the number of bytes. `progress` receives the bytes so far
    /// and the total.
    ///
    /// # Errors
    /// The member is unreachable or stalls for a minute, or `into` can't be written.
    pub async fn snapshot(
        &self,
        member: &EtcdMember,
        into: &mut (dyn AsyncWrite + Unpin + Send),
        progress: &(dyn Fn(u64, u64) + Sync),
    ) -> Result<u64, SnapshotError> {
        let what = &format!("take a snapshot from {}", member.label());
        let mut client = self.client(member).await?;
        let mut stream = timeout(CHUNK_LIMIT, client.snapshot())
            .await
            .map_err(|_| EtcdError::timeout(what, CHUNK_LIMIT))?
            .map_err(|e| EtcdError::call(what, e))?;

        let mut done = 0;
        loop {
            let piece = timeout(CHUNK_LIMIT, stream.message())
                .await
                .map_err(|_| EtcdError::timeout(what, CHUNK_LIMIT))?
                .map_err(|e| EtcdError::call(what, e))?;
            let Some(piece) = piece else {
                into.flush().await?;
                return Ok(done);
            };
            into.write_all(piece.blob()).await?;
            done += piece.blob().len() as u64;
            progress(done, done + piece.remaining_bytes());
        }
    }
}
