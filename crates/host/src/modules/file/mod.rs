//! `file`: what a path is: a file, a directory, a link or nothing; its mode, owner and times.

mod absent;
mod directory;
mod link;
#[cfg(test)]
mod tests;
mod times;
mod touch;

use crate::modules::ownership::{
    self, OwnershipArgs, OwnershipDiff, ResolvedOwnership, describe, state_of,
};
use crate::spec::join;
use crate::{
    ArgKind, ArgSpec, Module, ModuleContext, ModuleFailure, ModuleOutcome, ModuleSpec, ReturnSpec,
    files,
};
use serde::Deserialize;
use std::fs::{self, Metadata};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use times::PathTimes;

#[derive(Deserialize)]
pub struct FileArgs {
    path: String,
    state: Option<String>,
    src: Option<String>,
    recurse: bool,
    force: bool,
    follow: bool,
    modification_time: Option<String>,
    modification_time_format: String,
    access_time: Option<String>,
    access_time_format: String,
    _original_basename: Option<String>,
    #[serde(flatten)]
    ownership: OwnershipArgs,
}

const TIME_FORMAT: &str = "%Y%m%d%H%M.%S";

const ARGS: [ArgSpec; 20] = join(
    [
        ArgSpec::new("path", ArgKind::Path, "The path.")
            .aliases(&["dest", "name"])
            .required(),
        ArgSpec::new(
            "state",
            ArgKind::Str,
            "The desired state. Default: the current state, or file for a missing path (directory with recurse).",
        )
        .choices(&["absent", "directory", "file", "hard", "link", "touch"]),
        ArgSpec::new(
            "src",
            ArgKind::Path,
            "Target of the link: the text of a symbolic link, or the path for a hard link.",
        ),
        ArgSpec::new(
            "recurse",
            ArgKind::Bool,
            "Also set mode, owner and group on everything in the directory.",
        )
        .default("no"),
        ArgSpec::new(
            "force",
            ArgKind::Bool,
            "Create the link even if its target is missing, or if a file or an empty directory must be replaced.",
        )
        .default("no"),
        ArgSpec::new(
            "follow",
            ArgKind::Bool,
            "If the path is a symbolic link, change its target.",
        )
        .default("yes"),
        ArgSpec::new(
            "modification_time",
            ArgKind::Str,
            "preserve, now, or a time in the given format. Default: now for touch, otherwise preserve.",
        ),
        ArgSpec::new(
            "modification_time_format",
            ArgKind::Str,
            "Format of modification_time.",
        )
        .default(TIME_FORMAT),
        ArgSpec::new(
            "access_time",
            ArgKind::Str,
            "preserve, now, or a time in the given format. Default: now for touch, otherwise preserve.",
        ),
        ArgSpec::new(
            "access_time_format",
            ArgKind::Str,
            "Format of access_time.",
        )
        .default(TIME_FORMAT),
        ArgSpec::new(
            "unsafe_writes",
            ArgKind::Bool,
            "Has no effect: nothing is overwritten.",
        )
        .default("no"),
        ArgSpec::new(
            "_original_basename",
            ArgKind::Str,
            "Set by the controller: name to use in a directory.",
        ),
    ],
    ownership::ARGS,
);

impl Module for FileArgs {
    const SPEC: ModuleSpec = ModuleSpec::new(
        "file",
        "Creates, removes and links files and directories, and sets their modes and owners.",
        &ARGS,
    )
    .with_return_values(&[
        ReturnSpec::new(
            "path, dest",
            "Path of the file. It is returned as dest for touch and links, otherwise as path.",
        ),
        ReturnSpec::new(
            "owner, group, uid, gid, mode, size, state",
            "Ownership, mode, size and type of the file.",
        ),
    ]);

    fn run(self, cx: &ModuleContext) -> Result<ModuleOutcome, ModuleFailure> {
        let path = self.path(cx);
        let state = self.state(&path)?;
        if self.recurse && state != "directory" {
            return Err(failure_with_path(
                "recurse needs state: directory (the path is not a directory)",
                &path,
            )
            .words("recurse option requires state to be 'directory'"));
        }
        if self.src.is_some() && !matches!(state, "link" | "hard") {
            return Err(
                failure_with_path("src needs state: link or state: hard", &path)
                    .words("src option requires state to be 'link' or 'hard'"),
            );
        }
        let job = FileJob {
            times: PathTimes::new(&self, state)?,
            // What is removed needs no owner.
            wanted: if state == "absent" {
                ResolvedOwnership::default()
            } else {
                self.ownership.resolve(cx)?
            },
            file: &self,
            cx,
        };
        match state {
            "absent" => job.absent(&path),
            "directory" => job.directory(&path),
            "hard" => job.hard_link(&path),
            "link" => job.link(&path),
            "touch" => job.touch(&path),
            _ => job.attributes(&path),
        }
    }
}

impl FileArgs {
    /// A path that is a directory stands for a file in it, where the name of one is known.
    fn path(&self, cx: &ModuleContext) -> PathBuf {
        let path = cx.expand(&self.path);
        // `dir/` is the directory, also where it is asked whether that is a link.
        let path = match path.to_string_lossy().trim_end_matches('/') {
            "" => path,
            trimmed if trimmed.len() < path.as_os_str().len() => PathBuf::from(trimmed),
            _ => path,
        };
        if matches!(self.state.as_deref(), Some("link" | "absent")) || !path.is_dir() {
            return path;
        }
        let name = self._original_basename.as_deref().or(self.src.as_deref());
        match name.and_then(|name| Path::new(name).file_name()) {
            Some(name) => path.join(name),
            None => path,
        }
    }

    /// What is asked for; when nothing is said, what is there.
    fn state(&self, path: &Path) -> Result<&str, ModuleFailure> {
        Ok(match &self.state {
            Some(state) => state,
            None => match find_metadata(path)? {
                Some(meta) => state_of(&meta),
                None if self.recurse => "directory",
                None => "file",
            },
        })
    }
}

/// One call, with names looked up and times read.
struct FileJob<'a> {
    file: &'a FileArgs,
    cx: &'a ModuleContext,
    wanted: ResolvedOwnership,
    times: PathTimes,
}

impl FileJob<'_> {
    /// Mode, owner and times of what is there. Says whether anything changed.
    fn finish(&self, path: &Path, changes: &mut OwnershipDiff) -> Result<bool, ModuleFailure> {
        let changed = self.wanted.apply(self.cx, path, changes)?;
        Ok(self.times.apply(self.cx, path, changes)? | changed)
    }

    /// The same for a path that may be a link to what is meant.
    fn follow_link(&self, path: &Path) -> Result<PathBuf, ModuleFailure> {
        if !self.file.follow {
            return Ok(path.to_path_buf());
        }
        match find_metadata(path)? {
            Some(meta) if meta.is_symlink() => fs::canonicalize(path)
                .or_else(|_| files::resolve(path))
                .map_err(|error| ModuleFailure::io("cannot follow the link", path, &error)),
            _ => Ok(path.to_path_buf()),
        }
    }

    /// `state: file`: what is there already.
    fn attributes(&self, path: &Path) -> Result<ModuleOutcome, ModuleFailure> {
        let path = &self.follow_link(path)?;
        match find_metadata(path)? {
            Some(meta) if !meta.is_dir() && !meta.is_symlink() => {}
            found => {
                let state = found.as_ref().map_or("absent", state_of);
                let hint = if found.is_none() {
                    " (state: touch creates an empty file; copy and template create one with content)"
                } else {
                    ""
                };
                return Err(failure_with_path(
                    format!(
                        "file ({}) is {state}, cannot continue{hint}",
                        path.display()
                    ),
                    path,
                )
                .words(format!(
                    "file ({}) is {state}, cannot continue",
                    path.display()
                ))
                .with("state", state));
            }
        }
        let mut changes = OwnershipDiff::for_path(path);
        let changed = self.finish(path, &mut changes)?;
        Ok(self.outcome("path", path, changed, changes))
    }

    fn outcome(
        &self,
        key: &str,
        path: &Path,
        changed: bool,
        changes: OwnershipDiff,
    ) -> ModuleOutcome {
        let mut outcome = ModuleOutcome::changed(changed).with(key, path.to_string_lossy());
        if let Some(src) = self
            .file
            .src
            .as_deref()
            .filter(|_| matches!(self.file.state.as_deref(), Some("link" | "hard")))
        {
            outcome = outcome.with("src", src);
        }
        outcome = outcome.with("diff", changes.into_value());
        outcome.data.extend(describe(path));
        outcome
    }
}

/// A failure that names the path in the result, as Ansible's does.
fn failure_with_path(message: impl Into<String>, path: &Path) -> ModuleFailure {
    let message = message.into();
    let text = path.to_string_lossy();
    let message = if message.contains(&*text) {
        message
    } else {
        format!("{text}: {message}")
    };
    ModuleFailure::new(message).with("path", text)
}

/// What is at a path, a link itself; `None` when nothing is.
fn find_metadata(path: &Path) -> Result<Option<Metadata>, ModuleFailure> {
    match fs::symlink_metadata(path) {
        Ok(meta) => Ok(Some(meta)),
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => {
            Ok(None)
        }
        Err(error) => Err(ModuleFailure::io("cannot stat", path, &error)),
    }
}

fn state_at(path: &Path) -> Result<&'static str, ModuleFailure> {
    Ok(find_metadata(path)?.as_ref().map_or("absent", state_of))
}
