//! This program, where another user can execute it.

use super::refuse;
use crate::context::lock;
use crate::files;
use crate::platform::{NOEXEC_FLAG, own_executable, process_exists};
use crate::users::PasswdEntry;
use crate::wire::{AgentRefusal, RefusalKind};
use std::ffi::OsString;
use std::fs::{self, DirBuilder, File, OpenOptions, Permissions};
use std::io;
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::sync::Mutex;

/// Where a program can be put that everybody may execute.
const SHARED: &[&str] = &["/var/tmp", "/dev/shm", "/tmp"];

/// This program, as other users can start it.
#[derive(Debug)]
pub(crate) struct SharedProgram {
    pub(super) arguments: Vec<OsString>,
    copy: Mutex<Option<PathBuf>>,
}

impl SharedProgram {
    pub(crate) fn new(arguments: Vec<OsString>) -> Self {
        Self {
            arguments,
            copy: Mutex::default(),
        }
    }

    pub(super) fn path_for(&self, user: &PasswdEntry) -> Result<PathBuf, AgentRefusal> {
        match fs::canonicalize(own_executable()) {
            // A replaced program shows as "... (deleted)", which isn't there.
            Ok(path) if path.is_file() && (user.uid == 0 || everyone_can_execute(&path)) => {
                Ok(path)
            }
            _ => self.shared_copy(),
        }
    }

    /// A copy that everybody can execute, made at the first call.
    pub(super) fn shared_copy(&self) -> Result<PathBuf, AgentRefusal> {
        let mut copy = lock(&self.copy);
        // A task may have emptied /var/tmp, and anybody may have taken the name since.
        let is_intact = |path: &&PathBuf| is_own_directory(files::parent(path)) && path.is_file();
        if let Some(path) = copy.as_ref().filter(is_intact) {
            return Ok(path.clone());
        }
        let mut reasons = Vec::new();
        for dir in SHARED.iter().map(Path::new) {
            match place_copy(dir) {
                Ok(path) => {
                    *copy = Some(path.clone());
                    return Ok(path);
                }
                Err(error) => reasons.push(format!("{}: {error}", dir.display())),
            }
        }
        Err(refuse(
            RefusalKind::NoProgram,
            format!(
                "the become user can't execute the agent, and no directory is usable for a copy of it ({})",
                reasons.join("; ")
            ),
        ))
    }

    pub(crate) fn remove_copy(&self) {
        if let Some(dir) = lock(&self.copy).take().as_deref().and_then(Path::parent) {
            fs::remove_dir_all(dir).ok();
        }
    }
}

/// Whether any user can get at a file and execute it.
fn everyone_can_execute(file: &Path) -> bool {
    let open =
        |path: &Path, bits: u32| fs::metadata(path).is_ok_and(|meta| meta.mode() & bits == bits);
    open(file, 0o005) && file.ancestors().skip(1).all(|dir| open(dir, 0o001))
}

fn place_copy(parent: &Path) -> io::Result<PathBuf> {
    if rustix::fs::statvfs(parent)?.f_flag.intersects(NOEXEC_FLAG) {
        return Err(io::Error::other("mounted noexec"));
    }
    remove_leftovers(parent);
    let dir = parent.join(format!(
        "{}{}-{}",
        prefix(),
        std::process::id(),
        files::random_hex()
    ));
    DirBuilder::new().mode(0o700).create(&dir)?;
    let path = dir.join("kopsrun-agent");
    let written = (|| {
        let mut to = OpenOptions::new()
            .write(true)
            .create_new(true)
            .mode(0o600)
            .open(&path)?;
        io::copy(&mut File::open(own_executable())?, &mut to)?;
        to.set_permissions(Permissions::from_mode(0o555))?;
        fs::set_permissions(&dir, Permissions::from_mode(0o711))
    })();
    if let Err(error) = written {
        fs::remove_dir_all(&dir).ok();
        return Err(error);
    }
    Ok(path)
}

fn prefix() -> String {
    format!(".kopsrun-{}-", rustix::process::geteuid().as_raw())
}

fn is_own_directory(path: &Path) -> bool {
    let me = rustix::process::geteuid().as_raw();
    fs::symlink_metadata(path).is_ok_and(|meta| meta.is_dir() && meta.uid() == me)
}

/// Removes copies of agents that were killed.
fn remove_leftovers(parent: &Path) {
    for entry in fs::read_dir(parent).into_iter().flatten().flatten() {
        let name = entry.file_name();
        let name = name.to_string_lossy();
        let pid = name
            .strip_prefix(&prefix())
            .and_then(|rest| rest.split('-').next());
        let Some(pid) = pid else { continue };
        if is_own_directory(&entry.path()) && !process_exists(pid) {
            fs::remove_dir_all(entry.path()).ok();
        }
    }
}
