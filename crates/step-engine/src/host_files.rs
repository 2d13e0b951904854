//! Files of a host, read in one round trip.

use crate::OperationError;
use kopsrun_backup::find_certificates::{self, HostFile};
use kopsrun_cluster::{RemoteHost, RemoteHostError};
use kopsrun_safe_types::secret::Secret;
use serde_json::json;
use std::collections::BTreeMap;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};
use tokio::io::AsyncWrite;

/// Returns the files at and below `paths` on a host, as a tar archive in memory.
pub async fn fetch(remote: &RemoteHost, paths: &[&str]) -> Result<Secret<Vec<u8>>, OperationError> {
    let mut tar = Vec::new();
    let task = remote.task("_archive", json!({ "paths": paths }));
    let outcome = remote
        .link
        .fetch(task, &mut LimitedBuffer(&mut tar))
        .await
        .map_err(RemoteHostError::from)?;
    let tar = Secret::new(tar);
    if outcome.failed {
        Err(remote.module_error("_archive", &outcome).into())
    } else {
        Ok(tar)
    }
}

/// Returns the files at and below `paths` on a host, keyed by path.
pub async fn files(
    remote: &RemoteHost,
    paths: &[&str],
) -> Result<BTreeMap<String, HostFile>, OperationError> {
    Ok(files_and_links(remote, paths).await?.0)
}

/// Like [`files`], but also returns the links, each with its target.
pub async fn files_and_links(
    remote: &RemoteHost,
    paths: &[&str],
) -> Result<(BTreeMap<String, HostFile>, BTreeMap<String, String>), OperationError> {
    let tar = fetch(remote, paths).await?;
    let unreadable = |error: io::Error| {
        let host = &remote.name;
        OperationError::new(format!("the archive from {host} can't be read: {error}"))
    };
    let files = requested_files(tar.expose(), paths).map_err(unreadable)?;
    Ok((
        files,
        find_certificates::links(tar.expose()).map_err(unreadable)?,
    ))
}

/// Returns only those files of `tar` that are at or below `paths`. A host may send more than was
/// requested, and the files are passed on to other nodes.
pub(crate) fn requested_files(
    tar: &[u8],
    paths: &[&str],
) -> io::Result<BTreeMap<String, HostFile>> {
    let mut files = find_certificates::files(tar)?;
    files.retain(|path, _| {
        paths
            .iter()
            .any(|asked| std::path::Path::new(path).starts_with(asked))
    });
    Ok(files)
}

/// The most bytes that are accepted from a host into memory. The certificates and settings of a
/// node are only a few megabytes.
const MAX_BYTES: usize = 256 << 20;

struct LimitedBuffer<'a>(&'a mut Vec<u8>);

impl AsyncWrite for LimitedBuffer<'_> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        if self.0.len() + bytes.len() > MAX_BYTES {
            let message = format!(
                "the host sent more than {} MiB of certificates",
                MAX_BYTES >> 20
            );
            return Poll::Ready(Err(io::Error::other(message)));
        }
        self.0.extend_from_slice(bytes);
        Poll::Ready(Ok(bytes.len()))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Proves docs/security.md: "A host's archives deliver only the requested files".
    #[test]
    fn an_evil_tar_brings_only_what_was_asked_for() {
        let mut tar = tar::Builder::new(Vec::new());
        for name in [
            "etc/ssl/a",
            "etc/cron.d/job",
            "etc/ssl/../cron.d/job",
            "etc/ssl2/b",
        ] {
            let mut header = tar::Header::new_gnu();
            header.as_old_mut().name[..name.len()].copy_from_slice(name.as_bytes());
            header.set_size(0);
            header.set_mode(0o644);
            header.set_uid(0);
            header.set_gid(0);
            header.set_cksum();
            tar.append(&header, io::empty()).expect("an entry");
        }

        let files = requested_files(&tar.into_inner().expect("a tar"), &["/etc/ssl"]);
        let files = files.expect("read");
        assert_eq!(files.keys().collect::<Vec<_>>(), ["/etc/ssl/a"]);
    }

    /// Proves docs/security.md: "A host's agent cannot exhaust the controller's memory".
    #[tokio::test]
    async fn certificates_without_an_end_are_refused() {
        use tokio::io::AsyncWriteExt;
        let mut full = vec![0; MAX_BYTES];
        assert!(LimitedBuffer(&mut full).write_all(b"x").await.is_err());
    }
}
