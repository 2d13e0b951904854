//! New files for one component of one node. `steps::change_settings` puts them in place.

use super::changes::SettingChange;
use kopsrun_backup::find_certificates::{FileRights, HostFile};
use kopsrun_cluster::machine::ComponentKind;
use kopsrun_safe_types::secret::Secret;

#[derive(Clone)]
pub struct FileUpdate {
    pub path: String,
    /// The content at the time of planning. A file with any other content is not overwritten.
    pub before: Option<Secret<Vec<u8>>>,
    /// The new content, or `None` to remove the file.
    pub after: Option<Secret<Vec<u8>>>,
    pub rights: FileRights,
}

impl FileUpdate {
    /// Creates an update that keeps the file's mode and owner. Only root can read a new file.
    pub fn new(path: &str, found: Option<&HostFile>, after: Option<&[u8]>) -> Self {
        Self {
            path: path.to_owned(),
            before: found.map(|file| file.bytes.clone()),
            after: after.map(|bytes| Secret::new(bytes.to_vec())),
            rights: found.map_or_else(|| ["0600", "0", "0"].map(str::to_owned), HostFile::rights),
        }
    }

    /// Returns an update, or `None` if the file is already in the desired state.
    pub fn if_needed(path: &str, found: Option<&HostFile>, after: Option<&[u8]>) -> Option<Self> {
        (found.map(|file| file.bytes.expose().as_slice()) != after)
            .then(|| Self::new(path, found, after))
    }
}

#[derive(Clone)]
pub struct ComponentUpdate {
    pub kind: ComponentKind,
    /// The files in the order of writing: a manifest comes after the files that it names.
    pub files: Vec<FileUpdate>,
    /// True if the component restarts. False if it reads none of the files.
    pub restarts: bool,
    pub changes: Vec<SettingChange>,
}
