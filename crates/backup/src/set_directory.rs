//! The directory of backup sets on the controller. The operator may name any directory, even a share that others can write to.

use super::sign::SetSigner;
use std::path::{Path, PathBuf};

/// A directory of finished sets. Its content is checked like that of a store, and nothing secret or trusted is written there.
#[derive(Debug, Clone)]
pub struct SetDirectory {
    pub path: PathBuf,
    /// The default directory of sets, in the state directory.
    pub(crate) default: PathBuf,
    /// The private directory that is used if `default` is a link or a mount point.
    spare: PathBuf,
    pub signer: SetSigner,
    /// True if the directory has only the manifests of a store. The other files are in the store.
    pub(crate) has_only_manifests: bool,
}

impl SetDirectory {
    /// Returns the default directory, in the controller's state directory.
    pub fn in_state(state: &Path) -> Self {
        Self {
            path: state.join("backups"),
            default: state.join("backups"),
            spare: state.join("private"),
            signer: SetSigner::in_state(state),
            has_only_manifests: false,
        }
    }

    /// Returns another directory of sets at `path`, with the same state directory and signer.
    #[must_use]
    pub fn at(&self, path: PathBuf) -> Self {
        Self {
            path,
            ..self.clone()
        }
    }

    /// Returns the directory for unfinished sets, unpacked files and the controller's records. It is never a link or a mount point, which
    /// could lead to a share.
    pub(crate) fn private(&self) -> &Path {
        use std::os::unix::fs::MetadataExt;
        let is_plain_directory = |metadata: std::fs::Metadata| {
            let state = self
                .default
                .parent()
                .and_then(|state| state.metadata().ok());
            metadata.is_dir()
                && state.is_some_and(|state| state.dev() == metadata.dev())
                && !is_mount_point(&self.default)
        };
        match self.default.symlink_metadata().map(is_plain_directory) {
            Ok(true) => &self.default,
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => &self.default,
            _ => &self.spare,
        }
    }

    /// Returns whether the sets are in the directory to which only the operator can write.
    pub(crate) fn is_private(&self) -> bool {
        self.path == self.private()
    }
}

/// Returns true if `path` is a mount point. It asks the kernel (Linux 5.8 and later), because a
/// bind mount may have the same device as its parent.
#[cfg(target_os = "linux")]
pub(crate) fn is_mount_point(path: &Path) -> bool {
    use rustix::fs::{AtFlags, CWD, StatxAttributes, StatxFlags, statx};
    statx(CWD, path, AtFlags::empty(), StatxFlags::empty())
        .is_ok_and(|found| found.stx_attributes.contains(StatxAttributes::MOUNT_ROOT))
}

#[cfg(not(target_os = "linux"))]
pub(crate) fn is_mount_point(_path: &Path) -> bool {
    false
}
