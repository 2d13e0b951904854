//! `state: absent`: nothing is there.

use super::{FileJob, failure_with_path, find_metadata};
use crate::modules::ownership::{OwnershipDiff, state_of};
use crate::{ModuleFailure, ModuleOutcome, files};
use serde_json::json;
use std::fs;
use std::io::ErrorKind;
use std::path::Path;

/// How many paths of a removed tree are listed in a diff.
const MAX_LISTED: usize = 1000;

impl FileJob<'_> {
    pub(super) fn absent(&self, path: &Path) -> Result<ModuleOutcome, ModuleFailure> {
        let named = |changed| {
            ModuleOutcome::changed(changed)
                .with("path", path.to_string_lossy())
                .with("state", "absent")
        };
        // Below something that is no directory, nothing is.
        let meta = match find_metadata(path) {
            Ok(Some(meta)) => meta,
            Ok(None) => return Ok(named(false)),
            Err(_) if below_a_file(path) => return Ok(named(false)),
            Err(failure) => return Err(failure),
        };
        if path == Path::new("/") {
            return Err(failure_with_path(
                "refusing to remove the root of the file system",
                path,
            ));
        }
        let mut changes = OwnershipDiff::for_path(path);
        changes.add("state", state_of(&meta), "absent");
        // The only part that takes time.
        if self.cx.diff() && meta.is_dir() {
            let (mut directories, mut names) = (Vec::new(), Vec::new());
            list(path, &mut directories, &mut names);
            changes.before.insert(
                "path_content".to_owned(),
                json!({"directories": directories, "files": names}),
            );
        }
        let outcome = named(true).with("diff", changes.into_value());
        if !self.cx.check() {
            let failed = |error: &std::io::Error| {
                ModuleFailure::io("cannot remove", path, error).os_words(|cause| {
                    if meta.is_dir() {
                        format!("rmtree failed: {}", cause.at_text(path))
                    } else {
                        format!("unlinking failed: {} ", cause.at_bytes(path))
                    }
                })
            };
            let removed = if meta.is_dir() {
                fs::remove_dir_all(path)
            } else {
                fs::remove_file(path)
            };
            match removed {
                // Somebody else was faster.
                Err(error) if error.kind() == ErrorKind::NotFound && !path.exists() => {}
                Err(error) if error.kind() == ErrorKind::ResourceBusy => {
                    return Err(failed(&error).with_context(
                        "a file system is mounted at or below this path (unmount it first)",
                    ));
                }
                Err(error) => return Err(failed(&error)),
                Ok(()) => files::sync_parent(path).map_err(|error| {
                    ModuleFailure::io("cannot sync the directory after removing", path, &error)
                })?,
            }
        }
        Ok(outcome)
    }
}

fn below_a_file(path: &Path) -> bool {
    fs::symlink_metadata(path).is_err_and(|error| error.kind() == ErrorKind::NotADirectory)
}

fn list(dir: &Path, directories: &mut Vec<String>, names: &mut Vec<String>) {
    let Ok(entries) = fs::read_dir(dir) else {
        return;
    };
    let mut paths: Vec<_> = entries.flatten().map(|entry| entry.path()).collect();
    paths.sort();
    for path in paths {
        if directories.len() + names.len() >= MAX_LISTED {
            return;
        }
        let text = path.to_string_lossy().into_owned();
        if path.is_dir() && !path.is_symlink() {
            directories.push(text);
            list(&path, directories, names);
        } else {
            names.push(text);
        }
    }
}
