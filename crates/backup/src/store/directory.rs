//! A store in a directory, such as another disk or a mounted share.
//!
//! Anyone with write access can create links there, so no link below the store's directory is followed.

use super::{BackupStore, StoreReader, StoredObject, TransferBegun, skip_foreign};
use futures::future::BoxFuture;
use kopsrun_safe_types::foreign::JoinName;
use rustix::fs::{AtFlags, Mode, OFlags};
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use tokio::io::AsyncRead;

pub struct DirectoryStore {
    name: String,
    root: PathBuf,
}

impl DirectoryStore {
    pub fn new(root: PathBuf) -> Self {
        Self {
            name: root.display().to_string(),
            root,
        }
    }

    /// Fails if the directory is missing, so that an unmounted share is not taken for an empty
    /// store.
    fn require_root(&self) -> io::Result<()> {
        if self.root.is_dir() {
            return Ok(());
        }
        let why = "there is no such directory: mount it, or create it first";
        Err(io::Error::new(io::ErrorKind::NotFound, why))
    }

    /// Opens the folder of a set. Files are opened relative to this handle, so nobody can swap the
    /// folder in the meantime.
    fn folder(&self, set: &str) -> io::Result<fs::File> {
        let flags = OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        Ok(rustix::fs::open(self.root.entry(set), flags, Mode::empty())?.into())
    }

    /// Adds the regular files in a set's folder to `into`.
    fn files(&self, set: &str, into: &mut Vec<StoredObject>) -> io::Result<()> {
        for entry in gone_is_empty(fs::read_dir(self.root.entry(set)))? {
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

/// Returns the entries of a directory, or no entries if the directory doesn't exist.
fn gone_is_empty(
    entries: io::Result<fs::ReadDir>,
) -> io::Result<impl Iterator<Item = io::Result<fs::DirEntry>>> {
    match entries {
        Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(None.into_iter().flatten()),
        entries => Ok(Some(entries?).into_iter().flatten()),
    }
}

/// Treats the error `NotFound` as success.
fn gone_is_fine(result: io::Result<()>) -> io::Result<()> {
    match result {
        Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(()),
        result => result,
    }
}

impl BackupStore for DirectoryStore {
    fn name(&self) -> &str {
        &self.name
    }

    fn directory(&self) -> Option<&Path> {
        Some(&self.root)
    }

    fn list_folders(&self) -> BoxFuture<'_, io::Result<Vec<String>>> {
        Box::pin(async move {
            self.require_root()?;
            let mut folders = Vec::new();
            for entry in fs::read_dir(&self.root)? {
                let entry = entry?;
                if entry.file_type()?.is_dir() {
                    folders.push(entry.file_name().to_string_lossy().into_owned());
                }
            }
            Ok(folders)
        })
    }

    fn list<'a>(&'a self, set: Option<&'a str>) -> BoxFuture<'a, io::Result<Vec<StoredObject>>> {
        Box::pin(async move {
            let mut found = Vec::new();
            if let Some(set) = set {
                self.files(set, &mut found)?;
                return Ok(found);
            }

            for folder in self.list_folders().await? {
                skip_foreign(&folder, self.files(&folder, &mut found))?;
            }
            Ok(found)
        })
    }

    fn read<'a>(&'a self, set: &'a str, file: &'a str) -> BoxFuture<'a, io::Result<StoreReader>> {
        Box::pin(async move {
            let file = open_in(&self.folder(set)?, file, OFlags::RDONLY)?;
            // The read must come from the disk, not from the cache of the write just before.
            host::platform::bypass_cache(&file);
            Ok(Box::new(tokio::fs::File::from_std(file)) as StoreReader)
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
        Box::pin(async move {
            self.require_root()?;
            match rustix::fs::mkdir(self.root.entry(set), Mode::RWXU) {
                Ok(()) | Err(rustix::io::Errno::EXIST) => {}
                Err(error) => return Err(error.into()),
            }

            let folder = self.folder(set)?;
            let part = format!(".{file}.part");
            gone_is_fine(remove_in(&folder, &part))?;
            let new = OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL;
            let mut into = tokio::fs::File::from_std(open_in(&folder, &part, new)?);
            tokio::io::copy(from, &mut into).await?;
            into.sync_all().await?;

            rustix::fs::renameat(&folder, relative_path(&part), &folder, relative_path(file))?;
            folder.sync_all()?;
            fs::File::open(&self.root)?.sync_all()
        })
    }

    fn remove<'a>(&'a self, set: &'a str, file: &'a str) -> BoxFuture<'a, io::Result<()>> {
        Box::pin(async move {
            gone_is_fine(self.folder(set).and_then(|folder| remove_in(&folder, file)))
        })
    }

    fn remove_folder<'a>(&'a self, set: &'a str) -> BoxFuture<'a, io::Result<()>> {
        Box::pin(async move { gone_is_fine(fs::remove_dir(self.root.entry(set))) })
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
