//! Where sets lie on the controller. The operator may name any directory, also a share that others can write to.

use super::sign::SetSigner;
use std::path::{Path, PathBuf};

/// A directory of finished sets. Its content is checked like that of a store, and nothing secret or trusted is written there.
#[derive(Debug, Clone)]
pub struct SetDirectory {
    pub path: PathBuf,
    /// The directory of sets in the state directory.
    pub(crate) default: PathBuf,
    /// Beside it, for when a link or a mount has taken its place.
    spare: PathBuf,
    pub signer: SetSigner,
    /// It holds the listing of a store, which has the other files.
    pub(crate) has_only_manifests: bool,
}

impl SetDirectory {
    /// The default one, in the controller's state directory.
    pub fn in_state(state: &Path) -> Self {
        Self {
            path: state.join("backups"),
            default: state.join("backups"),
            spare: state.join("private"),
            signer: SetSigner::in_state(state),
            has_only_manifests: false,
        }
    }

    /// Another directory of the same controller.
    #[must_use]
    pub fn at(&self, path: PathBuf) -> Self {
        Self {
            path,
            ..self.clone()
        }
    }

    /// For sets that are being made, unpacked files, and what the controller remembers. It is always a real part of the state
    /// directory: a link or a mount in the place of the default directory may lead to a share.
    pub(crate) fn private(&self) -> &Path {
        use std::os::unix::fs::MetadataExt;
        let is_plain_directory = |own: std::fs::Metadata| {
            let state = self
                .default
                .parent()
                .and_then(|state| state.metadata().ok());
            own.is_dir()
                && state.is_some_and(|state| state.dev() == own.dev())
                && !is_mount_point(&self.default)
        };
        match self.default.symlink_metadata().map(is_plain_directory) {
            Ok(true) => &self.default,
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => &self.default,
            _ => &self.spare,
        }
    }

    /// Only the operator writes here.
    pub(crate) fn is_private(&self) -> bool {
        self.path == self.private()
    }
}

/// A bind mount may have the device of its parent. Linux says so since 5.8.
#[cfg(target_os = "linux")]
fn is_mount_point(path: &Path) -> bool {
    use rustix::fs::{AtFlags, CWD, StatxAttributes, StatxFlags, statx};
    statx(CWD, path, AtFlags::empty(), StatxFlags::empty())
        .is_ok_and(|found| found.stx_attributes.contains(StatxAttributes::MOUNT_ROOT))
}

#[cfg(not(target_os = "linux"))]
fn is_mount_point(_path: &Path) -> bool {
    false
}
