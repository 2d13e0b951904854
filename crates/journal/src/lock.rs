//! The lock on the controller that allows one run at a time for each cluster. The lock in etcd is in the crate `cluster`.

use super::is_disk_full;
use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::fs::{DirBuilder, File, OpenOptions, TryLockError};
use std::io::{self, Read, Seek, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

/// Who holds a lock, for the person who is refused.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LockHolder {
    pub run: String,
    pub user: String,
    /// The controller.
    pub host: String,
    pub pid: u32,
    pub command: String,
    pub since: Timestamp,
}

impl LockHolder {
    pub fn from_run(meta: &super::RunMeta) -> Self {
        Self {
            run: meta.id.clone(),
            user: meta.user.clone(),
            host: meta.host.clone(),
            pid: std::process::id(),
            command: meta.short_line(),
            since: Timestamp::now(),
        }
    }

    /// Describes the holder of the cluster lock, from the value of its etcd key.
    pub fn describe_holder(held: &str) -> String {
        let holder = serde_json::from_str::<Self>(held);
        let holder = holder.map_or_else(|_| held.to_owned(), |holder| holder.to_string());
        format!("the cluster is locked by {holder}")
    }
}

impl fmt::Display for LockHolder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "'kopsrun {}' of {}@{} (process {}, run {}) since {}",
            self.command,
            self.user,
            self.host,
            self.pid,
            self.run,
            self.since.strftime("%F %T UTC")
        )
    }
}

/// A lock that is held until it is dropped. If the process dies, the kernel releases it.
#[derive(Debug)]
pub struct FileLock {
    file: File,
    /// The previous holder, if it died without releasing the lock.
    pub left_by: Option<LockHolder>,
}

#[derive(Debug, thiserror::Error)]
pub enum LockError {
    #[error("the cluster is locked{}", .holder.as_ref().map_or(String::new(), |h| format!(" by {h}")))]
    Held { holder: Option<Box<LockHolder>> },
    #[error("{path}: {source}")]
    Io { path: PathBuf, source: io::Error },
}

impl FileLock {
    /// Takes the lock of `cluster` (any text that names it) in the directory `dir`.
    ///
    /// # Errors
    /// Another run holds the lock, or the lock file can't be written.
    pub fn take(dir: &Path, cluster: &str, holder: &LockHolder) -> Result<Self, LockError> {
        let safe: String = cluster
            .chars()
            .map(|c| {
                if c.is_ascii_alphanumeric() || c == '.' || c == '-' {
                    c
                } else {
                    '_'
                }
            })
            .collect();
        let path = dir.join(format!("{safe}.lock"));
        let io = |source| LockError::Io {
            path: path.clone(),
            source,
        };
        DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(dir)
            .map_err(io)?;
        let mut file = OpenOptions::new()
            .read(true)
            .write(true)
            .create(true)
            .truncate(false)
            .mode(0o600)
            .open(&path)
            .map_err(io)?;
        let locked = file.try_lock();
        let mut text = String::new();
        file.read_to_string(&mut text).map_err(io)?;
        let written: Option<LockHolder> = serde_json::from_str(&text).ok();
        match locked {
            Ok(()) => {}
            Err(TryLockError::WouldBlock) => {
                return Err(LockError::Held {
                    holder: written.map(Box::new),
                });
            }
            Err(TryLockError::Error(source)) => return Err(io(source)),
        }
        match write_holder(&mut file, Some(holder)) {
            // The lock works without its holder's name, and pruning needs it to free the disk.
            Err(error) if is_disk_full(&error) => {}
            written => written.map_err(io)?,
        }
        Ok(Self {
            file,
            left_by: written,
        })
    }
}

fn write_holder(file: &mut File, holder: Option<&LockHolder>) -> io::Result<()> {
    file.set_len(0)?;
    file.rewind()?;
    if let Some(holder) = holder {
        file.write_all(&serde_json::to_vec(holder)?)?;
    }
    file.sync_all()
}

impl Drop for FileLock {
    fn drop(&mut self) {
        // A failure is harmless: only the holder's name stays, and the kernel releases the lock with the file.
        drop(write_holder(&mut self.file, None));
    }
}
