//! Which symbolic links are followed when a tree is copied.

use std::fs;
use std::path::{Path, PathBuf};

/// The directories of the links through which a walk has come to where it is.
#[derive(Debug, Clone, Default)]
pub struct LinkTrail(Vec<PathBuf>);

impl LinkTrail {
    /// The trail behind a link. `None` for one that stays a link, as in Ansible's `copy` with `local_follow`: it leads to neither a
    /// file nor a directory, or to a directory from which the walk would come to it again.
    pub fn follow(&self, link: &Path) -> Option<Self> {
        let target = fs::canonicalize(link).ok()?;
        let mut trail = self.clone();
        trail.0.push(fs::canonicalize(super::parent(link)).ok()?);
        let is_circle = trail.0.iter().any(|dir| dir.starts_with(&target));
        (target.is_file() || target.is_dir() && !is_circle).then_some(trail)
    }
}
