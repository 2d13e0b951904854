//! Which file `dest` means, the directories above it, and the links of a tree.

use super::CopyArgs;
use crate::modules::ownership::{OwnershipArgs, OwnershipDiff, ResolvedOwnership};
use crate::modules::replace_file::is_directory_closed;
use crate::{ModuleContext, ModuleFailure, files};
use std::fs::{self, DirBuilder};
use std::io::ErrorKind;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

/// The file to write. A `dest` that ends with a slash is a directory, which is made when it isn't there.
pub(super) fn file(
    copy: &CopyArgs,
    cx: &ModuleContext,
    wanted: &ResolvedOwnership,
) -> Result<PathBuf, ModuleFailure> {
    let dest = cx.expand(&copy.dest);
    let is_dir = dest.is_dir();
    let ends_with_slash = copy.dest.ends_with('/');
    if !is_dir && !ends_with_slash {
        check_parent(cx, &dest)?;
        return Ok(dest);
    }
    let Some(name) = copy._original_basename.as_deref() else {
        return Err(ModuleFailure::new(format!(
            "{} is a directory: with content, dest must be the path of a file",
            dest.display()
        ))
        .words("can not use content with a dir as dest"));
    };
    // The name is one that the controller took from a path.
    let name = Path::new(name)
        .file_name()
        .ok_or_else(|| ModuleFailure::new(format!("{name:?} is not a valid file name")))?;
    if !is_dir {
        make(cx, &dest, copy.directory_mode.as_deref(), wanted)?;
    }
    let file = dest.join(name);
    if file.is_dir() {
        return Err(ModuleFailure::new(format!(
            "{} is a directory and cannot be replaced by a file",
            file.display()
        )));
    }
    Ok(file)
}

/// A failure to write `dest`, in the words that only Ansible's `copy` has for it.
pub(super) fn copy_failure(failure: ModuleFailure, dest: &Path) -> ModuleFailure {
    if failure.data.contains_key("exit_status") {
        failure.words("failed to validate")
    } else if is_directory_closed(dest) {
        let dir = files::parent(dest).display();
        failure.words(format!("Destination {dir} not writable"))
    } else {
        failure
    }
}

/// A file needs a directory to be in. In check mode an earlier task may be the one that makes it.
fn check_parent(cx: &ModuleContext, dest: &Path) -> Result<(), ModuleFailure> {
    let dir = files::parent(dest);
    match fs::metadata(dir) {
        Ok(meta) if meta.is_dir() => Ok(()),
        Ok(_) => Err(ModuleFailure::new(format!(
            "{} is not a directory",
            dir.display()
        )).words(format!("Failed to get information on remote file ({}): Not a directory", dest.display()))),
        Err(error) if error.kind() != ErrorKind::NotFound => {
            Err(ModuleFailure::io("cannot access", dir, &error).os_words(|cause| format!("Failed to get information on remote file ({}): {}", dest.display(), cause.reason())))
        }
        Err(_) if cx.check() => {
            cx.warn(format!(
                "{} does not exist, unless an earlier task creates it",
                dir.display()
            ));
            Ok(())
        }
        Err(_) => Err(ModuleFailure::new(format!(
            "destination directory {} does not exist (create it with `file: state=directory`, or end dest with a slash)",
            dir.display()
        )).words(format!("Destination directory {} does not exist", dir.display()))),
    }
}

/// Makes a directory and those above it that aren't there, each with the mode given and the owner of the file.
pub(super) fn make(
    cx: &ModuleContext,
    dir: &Path,
    mode: Option<&str>,
    wanted: &ResolvedOwnership,
) -> Result<(), ModuleFailure> {
    if cx.check() || dir.is_dir() {
        return Ok(());
    }
    let above = files::parent(dir);
    if above != dir {
        make(cx, above, mode, wanted)?;
    }
    create(cx, dir, mode, wanted)?;
    files::sync_parent(dir)
        .map_err(|error| ModuleFailure::io("cannot create the directory", dir, &error))
}

/// Makes one directory; its name is still to be made durable.
pub(super) fn create(
    cx: &ModuleContext,
    dir: &Path,
    mode: Option<&str>,
    wanted: &ResolvedOwnership,
) -> Result<(), ModuleFailure> {
    let failed =
        |error: &std::io::Error| ModuleFailure::io("cannot create the directory", dir, error);
    let own = OwnershipArgs::default().with_mode(mode.map(ToOwned::to_owned));
    let own = own.resolve(cx)?;
    match DirBuilder::new().mode(0o700).create(dir) {
        Ok(()) => {}
        // Files of a tree are copied side by side.
        Err(error) if error.kind() == ErrorKind::AlreadyExists && dir.is_dir() => return Ok(()),
        Err(error) => return Err(failed(&error)),
    }
    wanted
        .clone()
        .with_mode(own.directory_mode(dir))
        .apply(cx, dir, &mut OwnershipDiff::default())
        .map(drop)
}

/// Makes a link, also in the place of a file or an empty directory. Whether anything had to change.
pub(super) fn link(
    cx: &ModuleContext,
    content: &Path,
    dest: &Path,
    wanted: Option<&ResolvedOwnership>,
) -> Result<bool, ModuleFailure> {
    let is_new = !fs::read_link(dest).is_ok_and(|now| now.as_os_str() == content.as_os_str());
    if is_new {
        if cx.check() {
            return Ok(true);
        }
        let failed = |error| ModuleFailure::io("cannot create the link", dest, &error);
        if dest.is_dir() && !dest.is_symlink() {
            fs::remove_dir(dest).map_err(|error| match error.kind() {
                ErrorKind::DirectoryNotEmpty => ModuleFailure::new(format!(
                    "the directory {} is not empty, refusing to convert it",
                    dest.display()
                )),
                _ => failed(error),
            })?;
        }
        files::symlink(content, dest).map_err(failed)?;
    }
    let apply = |wanted: &ResolvedOwnership| wanted.apply(cx, dest, &mut OwnershipDiff::default());
    Ok(wanted.map_or(Ok(false), apply)? || is_new)
}
