//! A store on another host, accessed by SFTP over kopsrun's own SSH connection.
//!
//! It uses SFTP instead of the agent, because backup accounts often have no shell, or are on appliances.

use super::mounts::{FileSystemChain, MountRecord};
use super::time_limit::LONGEST_SECONDS;
use super::{BackupStore, StoreReader, StoredObject, TransferBegun, skip_foreign};
use futures::future::{BoxFuture, join_all};
use futures::{StreamExt, TryStreamExt, stream};
use kopsrun_connection::{HostLink, LinkError};
use russh_sftp::client::error::Error;
use russh_sftp::client::fs::Metadata;
use russh_sftp::client::{Config, SftpSession};
use russh_sftp::protocol::{OpenFlags, StatusCode};
use std::io;
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt};
use tokio::sync::OnceCell;

/// The bytes after which an upload is synced to disk. A server answers nothing while it syncs, and
/// for a gigabyte that would look like a hang.
const SYNC_BYTES: u64 = 16 << 20;
/// The number of folders that are listed concurrently.
const FOLDERS_AT_ONCE: usize = 16;

pub struct SftpStore {
    name: String,
    link: HostLink,
    root: String,
    mount: MountRecord,
    session: Mutex<Arc<OnceCell<Arc<SftpSession>>>>,
}

impl SftpStore {
    /// Creates a store in the directory `root`, which is absolute or relative to the login
    /// directory. The connection is made on first use.
    pub fn new(name: String, link: HostLink, root: String, mount: MountRecord) -> Self {
        Self {
            name,
            link,
            root,
            mount,
            session: Mutex::default(),
        }
    }

    async fn session(&self) -> io::Result<Arc<SftpSession>> {
        let open = || async {
            let stream = self
                .link
                .subsystem("sftp")
                .await
                .map_err(convert_link_error)?;
            let config = Config {
                max_concurrent_reads: 64,
                max_concurrent_writes: 64,
                request_timeout_secs: LONGEST_SECONDS,
                ..Config::default()
            };
            SftpSession::new_with_config(stream, config)
                .await
                .map(Arc::new)
                .map_err(io::Error::from)
        };
        let session = Arc::clone(&self.lock_session());
        session.get_or_try_init(open).await.cloned()
    }

    fn lock_session(&self) -> MutexGuard<'_, Arc<OnceCell<Arc<SftpSession>>>> {
        self.session.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn path(&self, below: &[&str]) -> String {
        let root = self.root.trim_end_matches('/');
        let parts = std::iter::once(root).chain(below.iter().copied());
        parts.collect::<Vec<_>>().join("/")
    }

    /// Fails if the directory is missing or not mounted, so that it is not taken for an empty store.
    async fn require_root(&self) -> io::Result<()> {
        let session = self.session().await?;
        let root = self.path(&[""]);
        if none_if_missing(session.metadata(&root).await, &root)?.is_none() {
            let why = format!("there is no directory {root}: create it first");
            return Err(io::Error::other(why));
        }
        match read_file_systems(&session, &root).await {
            Some(chain) => self.mount.check_chain(&chain),
            None => Ok(()),
        }
    }

    async fn files(&self, set: &str) -> io::Result<Vec<StoredObject>> {
        let path = self.path(&[set]);
        let Some(entries) = none_if_missing(self.session().await?.read_dir(&path).await, &path)?
        else {
            return Ok(Vec::new());
        };
        let files = entries.filter(|entry| entry.file_type().is_file());
        Ok(files
            .map(|entry| StoredObject {
                set: set.to_owned(),
                file: entry.file_name(),
                size: entry.metadata().size.unwrap_or_default(),
            })
            .collect())
    }

    async fn sets(&self) -> io::Result<Vec<String>> {
        let path = self.path(&[""]);
        let entries = self.session().await?.read_dir(&path).await;
        let entries = entries.map_err(|error| to_io_error(&path, error))?;
        let folders = entries.filter(|entry| entry.file_type().is_dir());
        Ok(folders.map(|entry| entry.file_name()).collect())
    }

    /// Uploads a file under a temporary name and then renames it. Creates the set's folder if
    /// needed.
    async fn put(
        &self,
        set: &str,
        file: &str,
        from: &mut (dyn AsyncRead + Send + Unpin),
    ) -> io::Result<()> {
        let session = self.session().await?;
        let dir = self.path(&[set]);
        let path = self.path(&[set, file]);

        if none_if_missing(session.metadata(&dir).await, &dir)?.is_none() {
            self.require_root().await?;
            // Two concurrent uploads of one set may both try to create the folder.
            let creation = session.create_dir(&dir).await;
            if let Err(error) = creation
                && session.metadata(&dir).await.is_err()
            {
                return Err(to_io_error(&dir, error));
            }
            // Some servers refuse this. Each file is created private all the same.
            let _refused = session.set_metadata(&dir, mode(0o700)).await;
        }

        let part = self.path(&[set, &format!(".{file}.part")]);
        let flags = OpenFlags::CREATE | OpenFlags::TRUNCATE | OpenFlags::WRITE;
        let into = session.open_with_flags_and_attributes(&part, flags, mode(0o600));
        let mut into = into.await.map_err(|error| to_io_error(&part, error))?;
        // Each copy ends with a flush: it waits for all responses, and for a sync if the server supports that.
        while tokio::io::copy(&mut (&mut *from).take(SYNC_BYTES), &mut into).await? == SYNC_BYTES {}
        into.shutdown().await?;

        // SFTP can't rename onto an existing file.
        none_if_missing(session.remove_file(&path).await, &path)?;
        let renamed = session.rename(&part, &path).await;
        renamed.map_err(|error| to_io_error(&path, error))
    }
}

/// Returns the file systems from `root` upwards, or `None` if the server doesn't show them.
async fn read_file_systems(session: &SftpSession, root: &str) -> Option<FileSystemChain> {
    let root = session.canonicalize(root).await.ok()?.to_string();
    let ids = Path::new(&root).ancestors().map(|path| async move {
        let found = session.fs_info(path.to_str()?).await.ok()??;
        Some((path.to_owned(), found.fs_id))
    });
    let ids: Option<_> = join_all(ids).await.into_iter().collect();
    ids.map(FileSystemChain)
}

/// Marks a host that is down as timed out, so that it is not tried again. A refusal costs no time.
fn convert_link_error(error: LinkError) -> io::Error {
    if error.is_down() && !matches!(error, LinkError::Refused { .. }) {
        io::Error::new(io::ErrorKind::TimedOut, error)
    } else {
        io::Error::other(error)
    }
}

fn mode(permissions: u32) -> Metadata {
    Metadata {
        permissions: Some(permissions),
        ..Metadata::empty()
    }
}

fn to_io_error(path: &str, error: Error) -> io::Error {
    let why = match &error {
        Error::Status(status) if status.error_message.is_empty() => status.status_code.to_string(),
        Error::Status(status) => status.error_message.clone(),
        other => other.to_string(),
    };
    let kind = match error {
        Error::Status(status) if status.status_code == StatusCode::PermissionDenied => {
            io::ErrorKind::PermissionDenied
        }
        other => io::Error::from(other).kind(),
    };
    io::Error::new(kind, format!("{path}: {why}"))
}

/// Turns the error "no such file" into `None`.
fn none_if_missing<T>(result: Result<T, Error>, path: &str) -> io::Result<Option<T>> {
    match result {
        Ok(found) => Ok(Some(found)),
        Err(Error::Status(status)) if status.status_code == StatusCode::NoSuchFile => Ok(None),
        Err(error) => Err(to_io_error(path, error)),
    }
}

impl BackupStore for SftpStore {
    fn name(&self) -> &str {
        &self.name
    }

    fn disconnect(&self) {
        *self.lock_session() = Arc::default();
    }

    fn list_folders(&self) -> BoxFuture<'_, io::Result<Vec<String>>> {
        Box::pin(self.sets())
    }

    fn list<'a>(&'a self, set: Option<&'a str>) -> BoxFuture<'a, io::Result<Vec<StoredObject>>> {
        Box::pin(async move {
            // The session may have broken, and a daemon lists the store again.
            let root = self.require_root().await;
            root.inspect_err(|_| self.disconnect())?;
            if let Some(set) = set {
                return self.files(set).await;
            }
            let sets = self.sets().await?;
            let folders: Vec<_> = sets
                .iter()
                .map(|set| async move { skip_foreign(set, self.files(set).await) })
                .collect();
            let all: Vec<Vec<StoredObject>> = stream::iter(folders)
                .buffered(FOLDERS_AT_ONCE)
                .try_collect()
                .await?;
            Ok(all.into_iter().flatten().collect())
        })
    }

    fn read<'a>(&'a self, set: &'a str, file: &'a str) -> BoxFuture<'a, io::Result<StoreReader>> {
        Box::pin(async move {
            let path = self.path(&[set, file]);
            let opened = none_if_missing(self.session().await?.open(&path).await, &path)?;
            match opened {
                Some(file) => Ok(Box::new(file) as StoreReader),
                None => Err(io::Error::new(
                    io::ErrorKind::NotFound,
                    format!("{path}: there is no such file"),
                )),
            }
        })
    }

    fn write<'a>(
        &'a self,
        set: &'a str,
        file: &'a str,
        from: &'a mut (dyn AsyncRead + Send + Unpin),
        _size: u64,
        _begun: &'a TransferBegun<'a>,
    ) -> BoxFuture<'a, io::Result<()>> {
        Box::pin(self.put(set, file, from))
    }

    fn remove<'a>(&'a self, set: &'a str, file: &'a str) -> BoxFuture<'a, io::Result<()>> {
        Box::pin(async move {
            let path = self.path(&[set, file]);
            none_if_missing(self.session().await?.remove_file(&path).await, &path).map(drop)
        })
    }

    fn remove_folder<'a>(&'a self, set: &'a str) -> BoxFuture<'a, io::Result<()>> {
        Box::pin(async move {
            let path = self.path(&[set]);
            none_if_missing(self.session().await?.remove_dir(&path).await, &path).map(drop)
        })
    }
}
