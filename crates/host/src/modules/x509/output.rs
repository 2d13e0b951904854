//! The file that a module writes: its mode, its backup, and what is returned of it.

use crate::files::{self, FileAttributes};
use crate::modules::ownership::{OwnershipArgs, OwnershipDiff, describe};
use crate::modules::replace_file::{keep_copy, write_failure};
use crate::{ArgKind, ArgSpec, ModuleContext, ModuleFailure, ModuleOutcome};
use serde::Deserialize;
use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

#[derive(Debug, Deserialize)]
pub(super) struct OutputFile {
    path: String,
    pub(super) state: String,
    pub(super) force: bool,
    backup: bool,
    return_content: bool,
    #[serde(flatten)]
    ownership: OwnershipArgs,
}

pub(super) const BACKEND: ArgSpec = ArgSpec::new(
    "select_crypto_backend",
    ArgKind::Str,
    "No effect: the host's openssl is used.",
)
.choices(&["auto", "cryptography"])
.default("auto");

/// The arguments that all that write a file have.
pub(super) const ARGS: [ArgSpec; 7] = [
    ArgSpec::new("path", ArgKind::Path, "Path of the file.").required(),
    ArgSpec::new("state", ArgKind::Str, "Whether the file should exist.")
        .choices(&["absent", "present"])
        .default("present"),
    ArgSpec::new(
        "force",
        ArgKind::Bool,
        "Regenerate the file even if it is up to date.",
    )
    .default("no"),
    ArgSpec::new(
        "backup",
        ArgKind::Bool,
        "Keep a timestamped backup of the old file.",
    )
    .default("no"),
    ArgSpec::new(
        "return_content",
        ArgKind::Bool,
        "Return the content of the file.",
    )
    .default("no"),
    BACKEND,
    ArgSpec::new("unsafe_writes", ArgKind::Bool, "Has no effect.").default("no"),
];

impl OutputFile {
    pub(super) fn path(&self, cx: &ModuleContext) -> PathBuf {
        cx.expand(&self.path)
    }

    /// What is there now; none when nothing is.
    pub(super) fn current_content(
        &self,
        cx: &ModuleContext,
    ) -> Result<Option<String>, ModuleFailure> {
        let path = self.path(cx);
        match fs::read(&path) {
            Ok(bytes) => Ok(Some(String::from_utf8_lossy(&bytes).into_owned())),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            Err(error) => Err(ModuleFailure::io("cannot read", &path, &error)),
        }
    }

    /// Fails where the directory isn't there; in check mode an earlier task may be the one that makes it.
    pub(super) fn check_directory(&self, cx: &ModuleContext) -> Result<(), ModuleFailure> {
        let path = self.path(cx);
        let dir = files::parent(&path);
        if dir.is_dir() || cx.check() {
            return Ok(());
        }
        Err(ModuleFailure::new(format!(
            "The directory '{}' does not exist or the file is not a directory (create it with `file: state=directory`)",
            dir.display()
        )).words(format!("The directory {} does not exist or the file is not a directory", dir.display()))
        .with("name", dir.to_string_lossy()))
    }

    /// Brings the file to be absent, or to hold `content` (none: it is as it is to be), with its mode and owner.
    pub(super) fn ensure_file(
        &self,
        cx: &ModuleContext,
        content: Option<&str>,
        new_mode: u32,
        returned: &str,
    ) -> Result<ModuleOutcome, ModuleFailure> {
        let path = self.path(cx);
        let there = fs::symlink_metadata(&path).is_ok();
        let mut backup = None;
        let mut changed = content.is_some();
        if self.state == "absent" {
            changed = there;
            if there && !cx.check() {
                backup = self.back_up(&path)?;
                fs::remove_file(&path)
                    .map_err(|error| ModuleFailure::io("cannot remove", &path, &error))?;
                files::sync_parent(&path).ok();
            }
        } else if let Some(content) = content.filter(|_| !cx.check()) {
            backup = self.back_up(&path)?;
            self.write(cx, &path, content, new_mode)?;
        }
        let mut outcome = ModuleOutcome::changed(changed).with("filename", path.to_string_lossy());
        if self.state == "present" && path.exists() {
            let wanted = self.ownership.resolve(cx)?;
            outcome.changed |= wanted.apply(cx, &path, &mut OwnershipDiff::default())?;
            outcome.data.extend(describe(&path));
        }
        if let Some(backup) = backup {
            outcome = outcome.with("backup_file", backup.to_string_lossy());
        }
        if self.return_content {
            let now = if self.state == "absent" {
                None
            } else {
                self.current_content(cx)?
            };
            outcome = outcome.with(returned, now);
        }
        Ok(outcome)
    }

    fn write(
        &self,
        cx: &ModuleContext,
        path: &Path,
        content: &str,
        new_mode: u32,
    ) -> Result<(), ModuleFailure> {
        let old = fs::metadata(path).ok();
        // A private key is never open to others, not even for the moment before its mode is set.
        let wanted = self.ownership.resolve(cx)?.or_mode(new_mode);
        let wanted = wanted.attributes(None);
        let attributes = FileAttributes {
            mode: if self.ownership.mode.is_none() && old.is_some() {
                None
            } else {
                wanted.mode
            },
            ..wanted
        };
        files::write(path, content.as_bytes(), attributes)
            .map_err(|error| write_failure(path, content.len() as u64, old.is_some(), &error))
    }

    fn back_up(&self, path: &Path) -> Result<Option<PathBuf>, ModuleFailure> {
        if !self.backup || !path.is_file() {
            return Ok(None);
        }
        keep_copy(path).map(Some)
    }
}
