//! One entry of a directory, held open so that nobody can put a link in its place between a look and a change.

use crate::platform::{ENTRY_FLAGS, chmod_entry, chown_entry};
use rustix::fs::{CWD, Mode, OFlags, openat};
use std::fs::{self, File, Metadata, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

#[derive(Debug)]
pub(super) struct FileHandle {
    file: File,
    path: PathBuf,
}

impl FileHandle {
    /// Opens what is at `path`; a link itself, not what it leads to.
    pub(super) fn open(path: &Path) -> io::Result<Self> {
        let flags = ENTRY_FLAGS | OFlags::CLOEXEC;
        Ok(Self {
            file: openat(CWD, path, flags, Mode::empty())?.into(),
            path: path.to_path_buf(),
        })
    }

    pub(super) fn metadata(&self) -> io::Result<Metadata> {
        self.file.metadata()
    }

    pub(super) fn chown(&self, owner: Option<u32>, group: Option<u32>) -> io::Result<()> {
        chown_entry(&self.file, owner, group)
    }

    pub(super) fn chmod(&self, mode: u32) -> io::Result<()> {
        match chmod_entry(&self.file, mode) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                fs::set_permissions(&self.path, Permissions::from_mode(mode))
            }
            other => other,
        }
    }
}
