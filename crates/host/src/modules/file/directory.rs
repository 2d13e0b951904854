//! `state: directory`: a directory, those above it, and with `recurse` all in it.

use super::{FileJob, failure_with_path, find_metadata, state_at};
use crate::files::umask;
use crate::modules::ownership::{OwnershipDiff, octal, state_of};
use crate::os_error::OsError;
use crate::{ModuleFailure, ModuleOutcome, files};
use std::fs::{self, DirBuilder};
use std::io::ErrorKind;
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};

/// What Ansible says of a directory that can't be made.
fn creation_words(path: &Path, cause: OsError) -> String {
    let (dir, said) = (path.display(), cause.at_bytes(path));
    format!("There was an issue creating {dir} as requested: {said}")
}

impl FileJob<'_> {
    pub(super) fn directory(&self, path: &Path) -> Result<ModuleOutcome, ModuleFailure> {
        let path = &self.follow_link(path)?;
        let mut changes = OwnershipDiff::for_path(path);
        match find_metadata(path)? {
            None => {
                changes.add("state", "absent", "directory");
                self.make(path, &mut changes)?;
                Ok(self.outcome("path", path, true, changes))
            }
            Some(meta) if meta.is_dir() => {
                let mut changed = self.finish(path, &mut changes)?;
                if self.file.recurse {
                    changed |= self.all_in(path)?;
                }
                Ok(self.outcome("path", path, changed, changes))
            }
            Some(meta) => Err(failure_with_path(
                format!("{} already exists as a {}", path.display(), state_of(&meta)),
                path,
            )),
        }
    }

    /// Makes the directory and those above it; each that is new gets the mode and owner.
    fn make(&self, path: &Path, changes: &mut OwnershipDiff) -> Result<(), ModuleFailure> {
        let above = files::parent(path);
        match fs::metadata(above) {
            Ok(meta) if meta.is_dir() => {}
            Ok(_) => {
                return Err(failure_with_path(
                    format!("{} is not a directory", above.display()),
                    path,
                )
                .words(creation_words(path, OsError::NOT_A_DIRECTORY)));
            }
            Err(error) if error.kind() == ErrorKind::NotFound => {
                self.make(above, &mut OwnershipDiff::default())?;
            }
            Err(error) => {
                return Err(ModuleFailure::io("cannot access", above, &error)
                    .os_words(|cause| creation_words(path, cause)));
            }
        }
        if self.cx.check() {
            return Ok(());
        }
        let failed = |error: &std::io::Error| {
            ModuleFailure::io("there was an issue creating", path, error)
                .os_words(|cause| creation_words(path, cause))
        };
        match DirBuilder::new().mode(0o700).create(path) {
            Ok(()) => {}
            Err(error) if error.kind() == ErrorKind::AlreadyExists && path.is_dir() => {}
            Err(error) => return Err(failed(&error)),
        }
        let mode = self.wanted.directory_mode(path);
        let wanted = self.wanted.clone().with_mode(mode);
        let mut set = OwnershipDiff::default();
        wanted.apply(self.cx, path, &mut set)?;
        // It was closed only while it was made: what it would have been otherwise is what changes.
        let plain = octal(0o777 & !umask());
        if set.after.get("mode").is_some_and(|mode| *mode == plain) {
            set.before.remove("mode");
            set.after.remove("mode");
        } else if let Some(before) = set.before.get_mut("mode") {
            *before = plain.into();
        }
        changes.before.extend(set.before);
        changes.after.extend(set.after);
        self.times.apply(self.cx, path, changes)?;
        files::sync_parent(path).map_err(|error| failed(&error))
    }

    /// Mode, owner and times of everything below `dir`.
    fn all_in(&self, dir: &Path) -> Result<bool, ModuleFailure> {
        let mut changed = false;
        let mut left = vec![dir.to_path_buf()];
        let mut seen = std::collections::HashSet::new();
        while let Some(dir) = left.pop() {
            self.cx.check_cancelled()?;
            // A link to a directory above would lead round for ever.
            let meta = fs::metadata(&dir)
                .map_err(|error| ModuleFailure::io("cannot stat", &dir, &error))?;
            if !seen.insert((meta.dev(), meta.ino())) {
                continue;
            }
            for path in entries(&dir)? {
                let Some(meta) = find_metadata(&path)? else {
                    continue;
                };
                changed |= self.finish(&path, &mut OwnershipDiff::default())?;
                if meta.is_dir() {
                    left.push(path);
                } else if meta.is_symlink() && self.file.follow {
                    changed |= self.apply_to_link_target(&path, &mut left)?;
                }
            }
        }
        Ok(changed)
    }

    /// What a link in the tree leads to.
    fn apply_to_link_target(
        &self,
        link: &Path,
        left: &mut Vec<PathBuf>,
    ) -> Result<bool, ModuleFailure> {
        let Ok(real) = fs::canonicalize(link) else {
            return Ok(false);
        };
        if state_at(&real)? == "directory" {
            left.push(real.clone());
        }
        self.finish(&real, &mut OwnershipDiff::default())
    }
}

fn entries(dir: &Path) -> Result<Vec<PathBuf>, ModuleFailure> {
    let failed =
        |error: std::io::Error| ModuleFailure::io("cannot read the directory", dir, &error);
    let mut paths = fs::read_dir(dir)
        .map_err(failed)?
        .map(|entry| entry.map(|entry| entry.path()))
        .collect::<Result<Vec<_>, _>>()
        .map_err(failed)?;
    paths.sort();
    Ok(paths)
}
