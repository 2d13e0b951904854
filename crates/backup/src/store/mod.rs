//! Stores keep copies of backup sets. A store has one folder for each set, like the local directory
//! of sets, so it can also be used as such a directory.

mod aws_profile;
mod copy;
mod directory;
mod download;
mod listing;
mod location;
mod mounts;
mod pending_transfer;
mod remote_sets;
mod repair;
mod run_entries;
mod s3;
mod sftp;
mod time_limit;
mod uncopied;

pub use aws_profile::AwsSources;
pub use copy::{CopyOutcome, copy};
pub use directory::DirectoryStore;
pub use download::download;
pub use listing::{ListingDepth, list_controller_sets, list_sets};
pub use location::{SftpLogin, StoreLocation};
pub use mounts::MountRecord;
pub use remote_sets::{check, contains, manifest, remove, sync_verification};
pub use repair::{repair, repair_copies, repair_manifest};
pub use run_entries::{HistoryPart, SignedEntry, StoredEntry, read_entries};
pub use s3::{BucketSettings, S3Store};
pub use sftp::SftpStore;
pub use time_limit::StoreWatches;
pub use uncopied::{UncopiedSet, UncopiedSets};

use crate::backup_set::is_named_like_set;
use futures::future::BoxFuture;
use kopsrun_safe_types::foreign::FileName;
use std::io;
use std::path::Path;
use tokio::io::AsyncRead;

/// A stream of a file's content.
pub type StoreReader = Box<dyn AsyncRead + Send + Unpin>;

/// A file in a store, identified by the folder of its set and its name in that folder.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoredObject {
    pub set: String,
    pub file: String,
    pub size: u64,
}

/// A callback that receives the id of an upload before data is sent. It is called only if killing
/// the process would leave invisible parts of the upload in the store.
pub type TransferBegun<'a> = dyn Fn(&str) -> io::Result<()> + Send + Sync + 'a;

/// A store for copies of backup sets. Each file is written atomically.
///
/// A call never blocks its thread, and has no time limit of its own: [`StoreWatches`] adds that.
pub trait BackupStore: Send + Sync {
    /// Returns the store's name as it was configured. It contains no secret.
    fn name(&self) -> &str;

    /// Returns the store's directory, if it is on the controller.
    fn directory(&self) -> Option<&Path> {
        None
    }

    /// Drops the connection to a store that has hung. The next call makes a new one.
    fn disconnect(&self) {}

    /// Lists the names of the store's folders, without looking into them.
    fn list_folders(&self) -> BoxFuture<'_, io::Result<Vec<String>>>;

    /// Lists the files of one set, or of all sets.
    fn list<'a>(&'a self, set: Option<&'a str>) -> BoxFuture<'a, io::Result<Vec<StoredObject>>>;

    fn read<'a>(&'a self, set: &'a str, file: &'a str) -> BoxFuture<'a, io::Result<StoreReader>>;

    /// Writes a file, and replaces an existing one.
    fn write<'a>(
        &'a self,
        set: &'a str,
        file: &'a str,
        from: &'a mut (dyn AsyncRead + Send + Unpin),
        size: u64,
        begun: &'a TransferBegun<'a>,
    ) -> BoxFuture<'a, io::Result<()>>;

    /// Removes a file. A missing file is not an error.
    fn remove<'a>(&'a self, set: &'a str, file: &'a str) -> BoxFuture<'a, io::Result<()>>;

    /// Removes a set's folder, after all its files were removed.
    fn remove_folder<'a>(&'a self, _set: &'a str) -> BoxFuture<'a, io::Result<()>> {
        Box::pin(async { Ok(()) })
    }

    /// Aborts an upload that a killed process has begun.
    fn give_up<'a>(
        &'a self,
        _set: &'a str,
        _file: &'a str,
        _transfer: &'a str,
    ) -> BoxFuture<'a, io::Result<()>> {
        Box::pin(async { Ok(()) })
    }
}

/// Returns true if a folder or file name from a manifest or a store is safe. A name that would lead
/// to another directory is not.
fn is_plain(name: &str) -> bool {
    FileName::new(name).is_some()
}

/// Ignores a folder of a store that may not be read and is no set, such as `lost+found`.
fn skip_foreign<T: Default>(folder: &str, listed: io::Result<T>) -> io::Result<T> {
    match listed {
        Err(e) if e.kind() == io::ErrorKind::PermissionDenied && !is_named_like_set(folder) => {
            Ok(T::default())
        }
        listed => listed,
    }
}
