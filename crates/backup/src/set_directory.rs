//! Where sets lie on the controller. The operator may name any directory, also a share that others can write to.

use super::sign::SetSigner;
use std::path::{Path, PathBuf};

/// A directory of finished sets. Its content is checked like that of a store, and nothing secret or trusted is written there.
#[derive(Debug, Clone)]
pub struct SetDirectory {
    pub path: PathBuf,
    /// In the state directory: for sets that are being made, unpacked files, and what the controller remembers.
    pub(crate) private: PathBuf,
    pub signer: SetSigner,
    /// It holds the listing of a store, which has the other files.
    pub(crate) has_only_manifests: bool,
}

impl SetDirectory {
    /// The default one, in the controller's state directory.
    pub fn in_state(state: &Path) -> Self {
        Self {
            path: state.join("backups"),
            private: state.join("backups"),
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

    /// Only the operator writes here. A link or a mount in the place of the default directory may lead to a share.
    pub(crate) fn is_private(&self) -> bool {
        use std::os::unix::fs::MetadataExt;
        let device = |path: &Path| {
            let meta = path.symlink_metadata().ok();
            meta.filter(std::fs::Metadata::is_dir)
                .map(|meta| meta.dev())
        };
        self.path == self.private
            && device(&self.path).is_some_and(|own| {
                let state = self.path.parent().and_then(|state| state.metadata().ok());
                state.is_some_and(|state| state.dev() == own)
            })
    }
}
