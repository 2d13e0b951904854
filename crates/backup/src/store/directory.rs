//! A store in a directory, such as another disk or a mounted share.
//!
//! Anyone with write access can create links there, so no link below the store's directory is followed.

use super::{BackupStore, MountRecord, StoreReader, StoredObject, TransferBegun, skip_foreign};
use crate::error::if_there;
use futures::future::BoxFuture;
use kopsrun_safe_types::foreign::JoinName;
use rustix::fs::{AtFlags, Mode, OFlags};
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tokio::io::AsyncRead;
use tokio::sync::Semaphore;

/// The most threads that work on one store. A hung mount never gives them back, and a daemon asks again and again.
const MAX_THREADS: usize = 16;

pub struct DirectoryStore {
    name: String,
    root: Arc<StoreRoot>,
    threads: Arc<Semaphore>,
}

impl DirectoryStore {
    /// Opens the controller's own directory of sets like a store.
    pub fn new(root: PathBuf) -> Self {
        Self::with_mount(root, None)
    }

    /// Opens a directory. With `mount`, it fails while it is missing or not mounted.
    pub fn with_mount(root: PathBuf, mount: Option<MountRecord>) -> Self {
        Self {
            name: root.display().to_string(),
            root: Arc::new(StoreRoot { path: root, mount }),
            threads: Arc::new(Semaphore::new(MAX_THREADS)),
        }
    }

    /// Runs `work` on another thread, because any call can block on a network mount.
    async fn run_on_thread<T: Send + 'static>(
        &self,
        work: impl FnOnce(&StoreRoot) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let permit = Arc::clone(&self.threads).acquire_owned().await;
        let root = Arc::clone(&self.root);
        let thread = tokio::task::spawn_blocking(move || {
            let _permit = permit;
            work(&root)
        });
        thread.await?.map_err(|error| match error.kind() {
            kind @ io::ErrorKind::PermissionDenied => {
                let rule = "a store of several users needs their common group and the mode 2770";
                io::Error::new(kind, format!("{error}; {rule}"))
            }
            _ => error,
        })
    }
}

/// The directory of a store. Its methods block.
struct StoreRoot {
    path: PathBuf,
    mount: Option<MountRecord>,
}

impl StoreRoot {
    /// Fails if the directory is missing or not mounted, so that it is not taken for an empty store.
    /// The error is never `NotFound`, which would say that the store lacks a file.
    fn require_root(&self) -> io::Result<()> {
        let Some(mount) = &self.mount else {
            return Ok(());
        };
        mount
            .check_local(&self.path)
            .map_err(|error| match error.kind() {
                io::ErrorKind::NotFound => {
                    io::Error::other("there is no such directory: mount it, or create it first")
                }
                _ => error,
            })
    }

    /// Opens the folder of a set. Files are opened relative to this handle, so nobody can swap the
    /// folder in the meantime.
    fn folder(&self, set: &str) -> io::Result<fs::File> {
        let flags = OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        let folder = rustix::fs::open(self.path.entry(set), flags, Mode::empty());
        if folder.is_err() {
            self.require_root()?;
        }
        Ok(folder?.into())
    }

    fn list_folders(&self) -> io::Result<Vec<String>> {
        self.require_root()?;
        let mut folders = Vec::new();
        for entry in fs::read_dir(&self.path)? {
            let entry = entry?;
            if entry.file_type()?.is_dir() {
                folders.push(entry.file_name().to_string_lossy().into_owned());
            }
        }
        Ok(folders)
    }

    fn list_files(&self, set: Option<&str>) -> io::Result<Vec<StoredObject>> {
        let mut found = Vec::new();
        if let Some(set) = set {
            self.require_root()?;
            self.files(set, &mut found)?;
            return Ok(found);
        }

        for folder in self.list_folders()? {
            skip_foreign(&folder, self.files(&folder, &mut found))?;
        }
        Ok(found)
    }

    /// Creates the empty file `part`, and the set's folder if needed. Returns the folder and the file.
    fn create_part(&self, set: &str, part: &str) -> io::Result<(fs::File, fs::File)> {
        self.require_root()?;
        let is_new = match rustix::fs::mkdir(self.path.entry(set), Mode::RWXU) {
            Ok(()) => true,
            Err(rustix::io::Errno::EXIST) => false,
            Err(error) => return Err(error.into()),
        };

        let folder = self.folder(set)?;
        let group = self.read_group_rights()?;
        if is_new && !group.is_empty() {
            rustix::fs::fchmod(&folder, Mode::RWXU | Mode::SGID | group)?;
        }
        if_there(remove_in(&folder, part))?;
        let file = open_in(
            &folder,
            part,
            OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL,
        )?;
        if !group.is_empty() {
            rustix::fs::fchmod(&file, Mode::RUSR | Mode::WUSR | (group - Mode::XGRP))?;
        }
        Ok((folder, file))
    }

    /// Returns the rights of the directory's group if it has the setgid bit, which marks a directory
    /// that several users share. Otherwise the group gets none.
    fn read_group_rights(&self) -> io::Result<Mode> {
        let mode = Mode::from_raw_mode(rustix::fs::stat(&self.path)?.st_mode);
        Ok(if mode.contains(Mode::SGID) {
            mode & Mode::RWXG
        } else {
            Mode::empty()
        })
    }

    /// Adds the regular files in a set's folder to `into`.
    fn files(&self, set: &str, into: &mut Vec<StoredObject>) -> io::Result<()> {
        let entries = if_there(fs::read_dir(self.path.entry(set)))?;
        for entry in entries.into_iter().flatten() {
            let entry = entry?;
            let meta = entry.metadata()?;
            if meta.is_file() {
                into.push(StoredObject {
                    set: set.to_owned(),
                    file: entry.file_name().to_string_lossy().into_owned(),
                    size: meta.len(),
                });
            }
        }
        Ok(())
    }
}

fn relative_path(file: &str) -> PathBuf {
    Path::new("").entry(file)
}

/// Opens a regular file in `folder`. It doesn't follow links, and it doesn't block, because opening
/// a named pipe could hang forever.
fn open_in(folder: &fs::File, file: &str, flags: OFlags) -> io::Result<fs::File> {
    let flags = flags | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
    let opened: fs::File =
        rustix::fs::openat(folder, relative_path(file), flags, Mode::RUSR | Mode::WUSR)?.into();
    if opened.metadata()?.is_file() {
        Ok(opened)
    } else {
        Err(io::Error::other(format!("{file} is not a regular file")))
    }
}

fn remove_in(folder: &fs::File, file: &str) -> io::Result<()> {
    Ok(rustix::fs::unlinkat(
        folder,
        relative_path(file),
        AtFlags::empty(),
    )?)
}

impl BackupStore for DirectoryStore {
    fn name(&self) -> &str {
        &self.name
    }

    fn directory(&self) -> Option<&Path> {
        Some(&self.root.path)
    }

    fn list_folders(&self) -> BoxFuture<'_, io::Result<Vec<String>>> {
        Box::pin(self.run_on_thread(StoreRoot::list_folders))
    }

    fn list<'a>(&'a self, set: Option<&'a str>) -> BoxFuture<'a, io::Result<Vec<StoredObject>>> {
        let set = set.map(str::to_owned);
        Box::pin(self.run_on_thread(move |root| root.list_files(set.as_deref())))
    }

    fn read<'a>(&'a self, set: &'a str, file: &'a str) -> BoxFuture<'a, io::Result<StoreReader>> {
        let set = set.to_owned();
        let file = file.to_owned();
        Box::pin(self.run_on_thread(move |root| {
            let file = open_in(&root.folder(&set)?, &file, OFlags::RDONLY)?;
            // The read must come from the disk, not from the cache of the write just before.
            host::platform::bypass_cache(&file);
            Ok(Box::new(tokio::fs::File::from_std(file)) as StoreReader)
        }))
    }

    fn write<'a>(
        &'a self,
        set: &'a str,
        file: &'a str,
        from: &'a mut (dyn AsyncRead + Send + Unpin),
        _size: u64,
        _begun: &'a TransferBegun<'a>,
    ) -> BoxFuture<'a, io::Result<()>> {
        let set = set.to_owned();
        let part = format!(".{file}.part");
        let part_path = relative_path(&part);
        let path = relative_path(file);
        Box::pin(async move {
            let creation = self.run_on_thread(move |root| root.create_part(&set, &part));
            let (folder, into) = creation.await?;
            let mut into = tokio::fs::File::from_std(into);
            tokio::io::copy(from, &mut into).await?;

            let into = into.into_std().await;
            let publication = self.run_on_thread(move |root| {
                into.sync_all()?;
                rustix::fs::renameat(&folder, part_path, &folder, path)?;
                folder.sync_all()?;
                fs::File::open(&root.path)?.sync_all()
            });
            publication.await
        })
    }

    fn remove<'a>(&'a self, set: &'a str, file: &'a str) -> BoxFuture<'a, io::Result<()>> {
        let set = set.to_owned();
        let file = file.to_owned();
        Box::pin(self.run_on_thread(move |root| {
            let removed = root
                .folder(&set)
                .and_then(|folder| remove_in(&folder, &file));
            if_there(removed).map(drop)
        }))
    }

    fn remove_folder<'a>(&'a self, set: &'a str) -> BoxFuture<'a, io::Result<()>> {
        let set = set.to_owned();
        Box::pin(
            self.run_on_thread(move |root| {
                if_there(fs::remove_dir(root.path.entry(set))).map(drop)
            }),
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::symlink;

    /// Proves docs/security.md: "Symlinks in a directory store are harmless".
    #[tokio::test]
    async fn links_in_a_store_are_not_followed() {
        let [root, outside] = [(); 2].map(|()| tempfile::tempdir().expect("a directory"));
        let key = outside.path().join("key");
        fs::write(&key, "ours").expect("written");
        symlink(outside.path(), root.path().join("linked")).expect("a link");
        fs::create_dir(root.path().join("set")).expect("made");
        symlink(&key, root.path().join("set/key")).expect("a link");
        let store = DirectoryStore::new(root.path().to_owned());

        for set in ["linked", "set"] {
            assert!(store.read(set, "key").await.is_err(), "{set}");
            let written = store
                .write(set, "key", &mut &b"x"[..], 1, &|_| Ok(()))
                .await;
            assert_eq!(written.is_ok(), set == "set");
            store.remove(set, "key").await.ok();
            assert_eq!(fs::read_to_string(&key).expect("still there"), "ours");
        }
    }
}
