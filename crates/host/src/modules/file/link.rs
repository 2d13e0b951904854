//! `state: link` and `state: hard`.

use super::{FileJob, failure_with_path, find_metadata, state_at};
use crate::modules::ownership::{OwnershipDiff, state_of};
use crate::{ModuleFailure, ModuleOutcome, files};
use std::fs::{self, Metadata};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

fn link_failure(src: &Path, path: &Path, replaces: bool, error: &std::io::Error) -> ModuleFailure {
    let doing = if replaces { "replacing" } else { "linking" };
    ModuleFailure::io("error while linking", path, error)
        .os_words(|cause| {
            let (said, link) = (cause.at_bytes(src), path.display());
            format!("Error while {doing}: {said} -> b'{link}'")
        })
        .with("path", path.to_string_lossy())
}

impl FileJob<'_> {
    pub(super) fn link(&self, path: &Path) -> Result<ModuleOutcome, ModuleFailure> {
        let old = find_metadata(path)?;
        let src = self.content(path, old.as_ref())?;
        self.check_target(path, &src)?;
        if let Some(old) = &old {
            self.check_place(path, old, "symlink")?;
        }
        let mut changes = OwnershipDiff::for_path(path);
        let before = old.as_ref().map_or("absent", state_of);
        if before != "link" {
            changes.add("state", before, "link");
        }
        let now = fs::read_link(path).ok();
        let changed = now.as_ref() != Some(&src);
        if let Some(now) = now.filter(|_| changed) {
            changes.add("src", now.to_string_lossy(), src.to_string_lossy());
        }
        if changed && !self.cx.check() {
            let failed = |error| link_failure(&src, path, old.is_some(), &error);
            if before == "directory" {
                fs::remove_dir(path).map_err(failed)?;
            }
            files::symlink(&src, path).map_err(failed)?;
        }
        if self.cx.check() && (changed || !path.exists()) {
            return Ok(self.outcome("dest", path, changed, changes));
        }
        let meant = self.follow_link(path)?;
        if self.file.follow && !meant.exists() {
            if !self.wanted.is_empty() {
                self.cx.warn(format!(
                    "{} is a broken link, so mode and owner cannot be set on its target; follow: false sets the owner of the link itself",
                    path.display()
                ));
            }
            return Ok(self.outcome("dest", path, changed, changes));
        }
        let changed = self.finish(&meant, &mut changes)? | changed;
        Ok(self.outcome("dest", path, changed, changes))
    }

    /// The text of the link; an existing one keeps its own where none is given.
    fn content(&self, path: &Path, old: Option<&Metadata>) -> Result<PathBuf, ModuleFailure> {
        match &self.file.src {
            Some(src) => Ok(self.cx.expand(src)),
            None if old.is_some_and(Metadata::is_symlink) => {
                fs::read_link(path).map_err(|error| ModuleFailure::io("cannot read", path, &error))
            }
            None => Err(
                failure_with_path("src is required for creating new symlinks", path)
                    .words("src is required for creating new symlinks"),
            ),
        }
    }

    fn check_target(&self, path: &Path, src: &Path) -> Result<(), ModuleFailure> {
        if self.file.force || self.file.src.is_none() {
            return Ok(());
        }
        let base = if path.is_dir() && !path.is_symlink() {
            path
        } else {
            files::parent(path)
        };
        let full = base.join(src);
        if full.exists() {
            return Ok(());
        }
        if self.cx.check() {
            self.cx.warn(format!(
                "{} does not exist, unless an earlier task creates it",
                full.display()
            ));
            return Ok(());
        }
        Err(failure_with_path(
            format!(
                "src file does not exist, use force: true if you really want to create the link: {}",
                full.display()
            ),
            path,
        ).words(format!("src file does not exist, use \"force=yes\" if you really want to create the link: {}", full.display()))
        .with("src", src.to_string_lossy()))
    }

    /// A link takes the place of something else only where that is asked for and loses nothing but a file.
    fn check_place(&self, path: &Path, old: &Metadata, what: &str) -> Result<(), ModuleFailure> {
        if old.is_symlink() {
            return Ok(());
        }
        if !self.file.force {
            return Err(failure_with_path(
                format!(
                    "refusing to convert from {} to {what} for {} (force: true allows it)",
                    state_of(old),
                    path.display()
                ),
                path,
            )
            .words(format!(
                "refusing to convert from {} to {what} for {}",
                state_of(old),
                path.display()
            )));
        }
        let full = |path: &Path| fs::read_dir(path).is_ok_and(|mut all| all.next().is_some());
        if old.is_dir() && full(path) {
            return Err(failure_with_path(
                format!(
                    "the directory {} is not empty, refusing to convert it",
                    path.display()
                ),
                path,
            ));
        }
        Ok(())
    }

    pub(super) fn hard_link(&self, path: &Path) -> Result<ModuleOutcome, ModuleFailure> {
        let old = find_metadata(path)?;
        let mut changes = OwnershipDiff::for_path(path);
        let Some(src) = self.file.src.as_deref().map(|src| self.cx.expand(src)) else {
            return match &old {
                Some(old) if state_of(old) == "hard" => {
                    let changed = self.finish(path, &mut changes)?;
                    Ok(self.outcome("dest", path, changed, changes))
                }
                _ => Err(
                    failure_with_path("src is required for creating new hardlinks", path)
                        .words("src is required for creating new hardlinks"),
                ),
            };
        };
        let src = if self.file.follow {
            fs::canonicalize(&src).unwrap_or(src)
        } else {
            src
        };
        let Some(theirs) = find_metadata(&src)? else {
            return Err(
                failure_with_path(format!("src {} does not exist", src.display()), path)
                    .words("src does not exist")
                    .with("src", src.to_string_lossy()),
            );
        };
        let before = old.as_ref().map_or("absent", state_of);
        if before != "hard" {
            changes.add("state", before, "hard");
        }
        let is_same = |old: &Metadata| (old.dev(), old.ino()) == (theirs.dev(), theirs.ino());
        let changed = !old.as_ref().is_some_and(is_same);
        if let Some(old) = old.as_ref().filter(|_| changed) {
            if old.is_dir() {
                return Err(failure_with_path(
                    format!(
                        "{} is a directory; a hard link can't replace it",
                        path.display()
                    ),
                    path,
                )
                .words("Cannot link: different hard link exists at destination"));
            }
            self.check_place(path, old, "hard link")
                .map_err(|failure| {
                    failure.words(match state_of(old) {
                        "hard" => "Cannot link, different hard link exists at destination",
                        _ => "Cannot link, file exists at destination",
                    })
                })?;
        }
        if changed && !self.cx.check() {
            files::hard_link(&src, path)
                .map_err(|error| link_failure(&src, path, old.is_some(), &error))?;
        }
        if state_at(path)? == "absent" {
            return Ok(self.outcome("dest", path, changed, changes));
        }
        let changed = self.finish(path, &mut changes)? | changed;
        Ok(self.outcome("dest", path, changed, changes))
    }
}
