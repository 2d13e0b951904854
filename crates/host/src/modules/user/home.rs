//! A home directory that useradd hasn't made: the user exists already, or the directories above it don't.

use super::UserArgs;
use crate::users::PasswdEntry;
use crate::{ModuleContext, ModuleFailure, files};
use std::fs::{self, DirBuilder, File, Permissions};
use std::io;
use std::os::unix::fs::{DirBuilderExt, PermissionsExt, lchown, symlink};
use std::path::Path;

impl UserArgs {
    /// Makes the home directory from the skeleton. Whether it was missing.
    pub(super) fn make_home(
        &self,
        cx: &ModuleContext,
        user: &PasswdEntry,
    ) -> Result<bool, ModuleFailure> {
        let home = Path::new(self.home.as_ref().unwrap_or(&user.home));
        if home.exists() {
            return Ok(false);
        }
        if !cx.check() {
            let skeleton = Path::new(self.skeleton.as_deref().unwrap_or("/etc/skel"));
            let settings = fs::read("/etc/login.defs").unwrap_or_default();
            let mode = home_mode(&String::from_utf8_lossy(&settings));
            fs::create_dir_all(files::parent(home))
                .and_then(|()| copy_directory(skeleton, home, Permissions::from_mode(mode), user))
                .and_then(|()| files::sync_parent(home))
                .map_err(|error| {
                    ModuleFailure::io("cannot create the home directory", home, &error)
                })?;
        }
        Ok(true)
    }
}

/// The user gets a directory only when it is full, so he can't lead root elsewhere with a link. Links stay root's, as in Ansible.
fn copy_directory(from: &Path, to: &Path, mode: Permissions, user: &PasswdEntry) -> io::Result<()> {
    DirBuilder::new().mode(0o700).create(to)?;
    // A skeleton that is missing, or /dev/null, means an empty home.
    let entries = from.is_dir().then(|| fs::read_dir(from)).transpose()?;
    for entry in entries.into_iter().flatten() {
        let entry = entry?;
        let (from, to, meta) = (entry.path(), to.join(entry.file_name()), entry.metadata()?);
        if meta.is_symlink() {
            symlink(fs::read_link(from)?, to)?;
        } else if meta.is_dir() {
            copy_directory(&from, &to, meta.permissions(), user)?;
        } else if meta.is_file() {
            fs::copy(from, &to)?;
            File::open(&to)?.set_modified(meta.modified()?)?;
            lchown(to, Some(user.uid), Some(user.gid))?;
        }
    }
    fs::set_permissions(to, mode)?;
    lchown(to, Some(user.uid), Some(user.gid))
}

/// `HOME_MODE`, else what `UMASK` leaves: login.defs(5).
fn home_mode(settings: &str) -> u32 {
    let setting = |name: &str| {
        let mut values = settings.lines().filter_map(|line| line.strip_prefix(name));
        values.find_map(|value| u32::from_str_radix(value.trim(), 8).ok())
    };
    setting("HOME_MODE").unwrap_or_else(|| 0o777 & !setting("UMASK").unwrap_or(0o022))
}
