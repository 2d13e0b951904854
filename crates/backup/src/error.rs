//! The errors of backup operations.

use super::manifest::{MissingNode, describe_missing};
use super::store::BackupStore;
use kopsrun_cluster::{RemoteHostError, SnapshotError};
use std::io;
use std::path::{Path, PathBuf};

#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    #[error("{path}: {source}")]
    Io { path: PathBuf, source: io::Error },
    #[error("{path}: {reason}")]
    Damaged { path: PathBuf, reason: String },
    /// Nothing was archived: no node could be read.
    #[error("no node could be backed up: {}", describe_missing(.0).join("; "))]
    Nothing(Vec<MissingNode>),
    /// No backup set matches. `wanted` describes the search, and `sets` are the names of the
    /// existing sets.
    #[error("there is no backup set{wanted}")]
    NoSet { wanted: String, sets: Vec<String> },
    /// The request is refused, because it would do harm.
    #[error("{message}")]
    Refused { message: String, hints: Vec<String> },
    /// A set is intact, but signed with the untrusted `key`.
    #[error(
        "{set} in {store} is not trusted: it was signed by another controller, with the key {key}"
    )]
    OtherSigner {
        set: String,
        store: String,
        key: String,
    },
    /// A request to the named store failed.
    #[error("{store}: {reason}")]
    Store {
        store: String,
        reason: String,
        /// True if S3 rejected the credentials.
        denied: bool,
    },
    #[error(transparent)]
    RemoteHost(#[from] RemoteHostError),
    #[error("the snapshot failed: {0}")]
    Snapshot(SnapshotError),
    /// The snapshot that the etcd member sent is invalid.
    #[error("the snapshot from {member} is invalid and was discarded: {reason}")]
    Unsound { member: String, reason: String },
}

impl BackupError {
    /// Returns a function for `map_err` that adds `path` to an I/O error.
    pub(super) fn io(path: &Path) -> impl FnOnce(io::Error) -> Self + '_ {
        move |source| Self::Io {
            path: path.to_owned(),
            source,
        }
    }

    /// Returns a function for `map_err` that turns an I/O error into an error of this store.
    pub(super) fn store(store: &dyn BackupStore) -> impl Fn(io::Error) -> Self + use<> {
        let store = store.name().to_owned();
        move |error| Self::Store {
            store: store.clone(),
            denied: store.starts_with("s3://") && error.kind() == io::ErrorKind::PermissionDenied,
            reason: error.to_string(),
        }
    }
}

/// Turns the error `NotFound` into `None`.
pub(crate) fn if_there<T>(read: io::Result<T>) -> io::Result<Option<T>> {
    match read {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        read => read.map(Some),
    }
}
