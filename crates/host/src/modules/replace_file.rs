//! Giving a file new content: a copy of the old one kept, the new one checked by a program, then put in place whole.

use crate::files::{AtomicFile, FileAttributes, parent, remove_stale_temporaries};
use crate::modules::ownership::kind_of;
use crate::os_error::OsError;
use crate::{ArgKind, ArgSpec, ModuleContext, ModuleFailure, words};
use rustix::fs::{Access, access};
use serde::Deserialize;
use serde_json::{Value, json};
use std::fs::{self, File, Metadata, OpenOptions};
use std::io::{self, ErrorKind, Read, Write};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

/// Longer content isn't shown in a diff.
pub(crate) const MAX_DIFF: u64 = 1 << 20;

/// Longer files aren't edited in memory.
const MAX_EDITED: u64 = 256 << 20;

/// How a file is rewritten, as a part of the arguments of a module (`#[serde(flatten)]`).
#[derive(Debug, Clone, Default, Deserialize)]
pub(crate) struct RewriteOptions {
    backup: bool,
    validate: Option<String>,
    unsafe_writes: bool,
}

/// The arguments, for the specification of a module.
pub(crate) const ARGS: [ArgSpec; 3] = [
    ArgSpec::new(
        "backup",
        ArgKind::Bool,
        "Keep a timestamped backup of the old file.",
    )
    .default("no"),
    ArgSpec::new(
        "validate",
        ArgKind::Str,
        "Command that validates the new content before it replaces the file. %s stands for the file to check.",
    ),
    ArgSpec::new(
        "unsafe_writes",
        ArgKind::Bool,
        "Overwrite the file in place if it cannot be replaced atomically, such as a file mounted into a container.",
    )
    .default("no"),
];

/// Content on its way, and how much of it there is.
pub(crate) struct ContentStream<'a> {
    pub(crate) input: &'a mut dyn Read,
    pub(crate) size: u64,
}

impl RewriteOptions {
    /// Whether files can be written side by side: nothing is to be kept or asked for each.
    pub(crate) fn is_plain(&self) -> bool {
        !self.backup && !self.unsafe_writes && self.validate.is_none()
    }

    /// Fails as [`Self::put`] would for what can be known without trying.
    pub(crate) fn check_writable(&self, dest: &Path) -> Result<(), ModuleFailure> {
        self.check_validate()?;
        let old = self.regular_file_metadata(dest)?;
        let dir = parent(dest);
        let blocked = access(dir, Access::WRITE_OK).err().filter(|_| {
            // What can't be replaced may still be overwritten.
            !(self.unsafe_writes && old.is_some() && access(dest, Access::WRITE_OK).is_ok())
        });
        match blocked {
            // A directory that isn't there yet may be made by an earlier task.
            None | Some(rustix::io::Errno::NOENT) => Ok(()),
            Some(error) => Err(ModuleFailure::io(
                "cannot write to the directory",
                dir,
                &error.into(),
            )),
        }
    }

    /// Replaces `dest`, which must not be a link (or is a link that shall become a file). Returns the backup, if one
    /// was asked for and there was a file.
    pub(crate) fn put(
        &self,
        cx: &ModuleContext,
        dest: &Path,
        attributes: FileAttributes,
        content: &mut ContentStream<'_>,
    ) -> Result<Option<PathBuf>, ModuleFailure> {
        self.check_validate()?;
        let old = self.regular_file_metadata(dest)?;
        let needed = content.size;
        let failed = |error: &io::Error| write_failure(dest, needed, old.is_some(), error);
        // Also so that there is room for the new one.
        remove_stale_temporaries(dest);
        let mut file = match AtomicFile::replace(dest, attributes) {
            Ok(file) => file,
            Err(error) if self.unsafe_writes && old.is_some() && is_closed(&error) => {
                return self.overwrite(cx, dest, old.as_ref(), content);
            }
            Err(error) => return Err(failed(&error)),
        };
        copy_content(content, &mut file, &failed)?;
        self.validate(cx, file.temporary())?;
        let backup = self.back_up(dest, old.as_ref())?;
        if self.unsafe_writes {
            file.commit_or_overwrite()
        } else {
            file.commit()
        }
        .map_err(|error| match error.kind() {
            ErrorKind::ResourceBusy => ModuleFailure::io("cannot replace", dest, &error)
                .with_context("it is a mount point; unsafe_writes: true overwrites it in place"),
            _ => failed(&error),
        })?;
        Ok(backup)
    }

    /// The directory is closed to us and the file isn't.
    fn overwrite(
        &self,
        cx: &ModuleContext,
        dest: &Path,
        old: Option<&Metadata>,
        content: &mut ContentStream<'_>,
    ) -> Result<Option<PathBuf>, ModuleFailure> {
        if self.validate.is_some() || self.backup {
            return Err(ModuleFailure::new(format!(
                "the directory of {} is not writable, so backup and validate are not possible",
                dest.display()
            )));
        }
        let failed = |error: &io::Error| ModuleFailure::io("cannot overwrite", dest, error);
        let mut all = Vec::new();
        content
            .input
            .read_to_end(&mut all)
            .map_err(|error| ModuleFailure::new(format!("cannot read the content: {error}")))?;
        let mut file = OpenOptions::new()
            .write(true)
            .truncate(old.is_some())
            .open(dest)
            .map_err(|error| failed(&error))?;
        file.write_all(&all)
            .and_then(|()| file.sync_all())
            .map_err(|error| failed(&error))?;
        cx.warn(format!(
            "{} was overwritten in place: its directory is not writable",
            dest.display()
        ));
        Ok(None)
    }

    /// What is there now; only a regular file can be replaced by one.
    fn regular_file_metadata(&self, dest: &Path) -> Result<Option<Metadata>, ModuleFailure> {
        let meta = match fs::symlink_metadata(dest) {
            Ok(meta) => meta,
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(ModuleFailure::io("cannot stat", dest, &error)),
        };
        if meta.is_symlink() {
            return Ok(None);
        }
        if !meta.is_file() {
            return Err(ModuleFailure::new(format!(
                "{} is a {}, not a file",
                dest.display(),
                kind_of(&meta)
            )));
        }
        Ok(Some(meta))
    }

    fn check_validate(&self) -> Result<(), ModuleFailure> {
        match &self.validate {
            Some(command) if !command.contains("%s") => Err(ModuleFailure::new(format!(
                "validate must contain %s: {command} (%s stands for the file to check)"
            ))
            .words(format!("validate must contain %s: {command}"))),
            _ => Ok(()),
        }
    }

    fn validate(&self, cx: &ModuleContext, file: &Path) -> Result<(), ModuleFailure> {
        let Some(command) = &self.validate else {
            return Ok(());
        };
        let mut words = words::split(command)?.into_iter().map(|word| {
            let parts: Vec<_> = word
                .split("%s")
                .map(|part| part.replace("%%", "%").into_bytes())
                .collect();
            let bytes = parts.join(file.as_os_str().as_bytes());
            std::ffi::OsStr::from_bytes(&bytes).to_owned()
        });
        let program = words
            .next()
            .ok_or_else(|| ModuleFailure::new("validate is empty"))?;
        let output = cx.process(program).args(words).system().run()?;
        if output.ok() {
            return Ok(());
        }
        Err(ModuleFailure::new(format!(
            "failed to validate: `{command}` exited with code {}; the old file is untouched",
            output.rc
        ))
        .words(format!(
            "failed to validate: rc:{} error:{}",
            output.rc,
            output.stderr_text()
        ))
        .with("exit_status", output.rc)
        .with("stdout", output.stdout_text())
        .with("stderr", output.stderr_text()))
    }

    fn back_up(
        &self,
        dest: &Path,
        old: Option<&Metadata>,
    ) -> Result<Option<PathBuf>, ModuleFailure> {
        if !self.backup || old.is_none() {
            return Ok(None);
        }
        keep_copy(dest).map(Some)
    }
}

/// A copy of a file as `dest.PID.YYYY-MM-DD@HH:MM:SS~`, as Ansible names it, with its mode and owner. One process makes
/// the copies of a whole run, so the number is the next one that is free: an earlier copy of this second is kept.
pub(crate) fn keep_copy(dest: &Path) -> Result<PathBuf, ModuleFailure> {
    let time = crate::clock::now().strftime("%Y-%m-%d@%H:%M:%S");
    let named = |number: u32| {
        let mut name = dest.as_os_str().to_owned();
        name.push(format!(".{number}.{time}~"));
        PathBuf::from(name)
    };
    let mut number = std::process::id();
    while named(number).symlink_metadata().is_ok() {
        number += 1;
    }
    let backup = named(number);
    let failed = |size: u64, error: &io::Error| {
        write_failure(&backup, size, true, error)
            .with_context(format!("could not make a backup of {}", dest.display()))
            .os_words(|cause| {
                let (dest, copy) = (dest.display(), backup.display());
                format!(
                    "Could not make backup of {dest} to {copy}: {}",
                    cause.at_text(&backup)
                )
            })
    };
    let mut input = File::open(dest).map_err(|error| failed(0, &error))?;
    let old = input.metadata().map_err(|error| failed(0, &error))?;
    let mut copy = crate::files::resolve(dest)
        .and_then(|real| AtomicFile::copy_of(&real, &backup, FileAttributes::default()))
        .map_err(|error| failed(old.size(), &error))?;
    io::copy(&mut input, &mut copy)
        .and_then(|_| copy.commit())
        .map_err(|error| failed(old.size(), &error))?;
    Ok(backup)
}

/// The directory, and not the disk, is what refuses.
fn is_closed(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        ErrorKind::PermissionDenied | ErrorKind::ReadOnlyFilesystem
    )
}

pub(crate) fn copy_content(
    content: &mut ContentStream<'_>,
    file: &mut AtomicFile,
    failed: &impl Fn(&io::Error) -> ModuleFailure,
) -> Result<(), ModuleFailure> {
    let mut buffer = vec![0; 64 * 1024];
    loop {
        let count = match content.input.read(&mut buffer) {
            Ok(0) => return Ok(()),
            Ok(count) => count,
            Err(error) if error.kind() == ErrorKind::Interrupted => continue,
            Err(error) => {
                return Err(ModuleFailure::new(format!(
                    "cannot read the content: {error}; nothing was changed"
                )));
            }
        };
        file.write_all(&buffer[..count])
            .map_err(|error| failed(&error))?;
    }
}

/// Why a file could not be written, with what a full disk would need.
pub(crate) fn write_failure(
    dest: &Path,
    needed: u64,
    there: bool,
    error: &io::Error,
) -> ModuleFailure {
    let rest = if there {
        "the old file is untouched"
    } else {
        "nothing was written"
    };
    let limit = match error.kind() {
        ErrorKind::StorageFull => "no space left",
        ErrorKind::QuotaExceeded => "disk quota exceeded",
        _ => {
            let mut failure = ModuleFailure::io("cannot write", dest, error);
            if is_directory_closed(dest) {
                failure = failure.os_words(|cause| {
                    format!(
                        "The destination directory ({}) is not writable by the current user. Error was: {}",
                        parent(dest).display(),
                        cause.at_bytes(dest)
                    )
                });
            }
            return ModuleFailure {
                message: format!("{}; {rest}", failure.message),
                ..failure
            };
        }
    };
    let message = format!(
        "{limit} on the file system of {} for {}: {needed} bytes needed; {rest}",
        parent(dest).display(),
        dest.display(),
    );
    let cause = error.raw_os_error().map(OsError);
    ModuleFailure {
        cause,
        ..ModuleFailure::new(&message)
    }
    .os_words(|cause| format!("{cause}: {message}"))
}

/// Whether this user may not make files in the directory of `dest`.
pub(crate) fn is_directory_closed(dest: &Path) -> bool {
    access(parent(dest), Access::WRITE_OK).is_err_and(|errno| errno != rustix::io::Errno::NOENT)
}

/// A file that is edited, whole; `None` when it isn't there.
pub(crate) fn read(path: &Path) -> Result<Option<Vec<u8>>, ModuleFailure> {
    let file = match File::open(path) {
        Ok(file) => file,
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => {
            return Ok(None);
        }
        Err(error) => {
            return Err(ModuleFailure::io("cannot read", path, &error).with_os_exception(path));
        }
    };
    let mut content = Vec::new();
    file.take(MAX_EDITED + 1)
        .read_to_end(&mut content)
        .map_err(|error| ModuleFailure::io("cannot read", path, &error))?;
    if content.len() as u64 > MAX_EDITED {
        return Err(ModuleFailure::new(format!(
            "{} is larger than {} MiB, too large to edit",
            path.display(),
            MAX_EDITED >> 20
        )));
    }
    Ok(Some(content))
}

/// The change of a file's content as Ansible's callbacks draw it. Content that isn't text, or is long, is only measured.
pub(crate) fn content_diff(path: &Path, before: &[u8], after: &[u8]) -> Value {
    let header = path.to_string_lossy();
    let text = |bytes: &[u8]| {
        let plain = bytes.len() as u64 <= MAX_DIFF && !bytes[..bytes.len().min(8192)].contains(&0);
        if plain {
            String::from_utf8_lossy(bytes).into_owned()
        } else {
            measure(bytes.len() as u64)
        }
    };
    json!({
        "before_header": header, "after_header": header,
        "before": text(before), "after": text(after),
    })
}

/// What stands for content that isn't shown.
pub(crate) fn measure(size: u64) -> String {
    format!("({size} bytes not shown: binary or too large)\n")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::modules::test::mode;
    use std::os::unix::fs::PermissionsExt;

    fn put(
        rewrite: &RewriteOptions,
        dest: &Path,
        content: &str,
    ) -> Result<Option<PathBuf>, ModuleFailure> {
        let cx = ModuleContext::local(false, true);
        let mut content = ContentStream {
            input: &mut content.as_bytes(),
            size: content.len() as u64,
        };
        rewrite.put(&cx, dest, FileAttributes::default(), &mut content)
    }

    #[test]
    fn a_backup_has_the_old_content_and_mode() {
        let dir = tempfile::tempdir().expect("a directory");
        let dest = dir.path().join("secret");
        fs::write(&dest, "old").expect("written");
        fs::set_permissions(&dest, fs::Permissions::from_mode(0o600)).expect("set");
        let rewrite = RewriteOptions {
            backup: true,
            ..RewriteOptions::default()
        };
        let backup = put(&rewrite, &dest, "new")
            .expect("written")
            .expect("a backup");
        assert_eq!(fs::read(&backup).expect("there"), b"old");
        assert_eq!((mode(&backup), mode(&dest)), (0o600, 0o600));
        assert!(backup.to_string_lossy().ends_with('~'));
        assert_eq!(fs::read_dir(dir.path()).expect("there").count(), 2);
    }

    #[test]
    fn content_that_fails_its_check_is_never_in_place() {
        let dir = tempfile::tempdir().expect("a directory");
        let dest = dir.path().join("with space");
        fs::write(&dest, "old").expect("written");
        let rewrite = |command: &str| RewriteOptions {
            validate: Some(command.to_owned()),
            ..RewriteOptions::default()
        };
        put(&rewrite("grep -q new %s"), &dest, "new").expect("valid");
        let failure = put(&rewrite("grep -q new %s"), &dest, "other").expect_err("invalid");
        assert!(failure.message.starts_with("failed to validate"));
        assert_eq!(failure.data["exit_status"], 1);
        assert_eq!(fs::read(&dest).expect("there"), b"new");
        assert_eq!(fs::read_dir(dir.path()).expect("there").count(), 1);
        let failure = put(&rewrite("true"), &dest, "other").expect_err("no %s");
        assert!(failure.message.contains("must contain %s"));
    }

    #[test]
    fn a_full_disk_says_how_much_is_needed() {
        let error = io::Error::from(ErrorKind::StorageFull);
        let failure = write_failure(Path::new("/etc/x"), 42, true, &error);
        assert_eq!(
            failure.message,
            "no space left on the file system of /etc for /etc/x: 42 bytes needed; the old file is untouched"
        );
    }

    #[test]
    fn only_files_are_replaced_by_files() {
        let failure =
            put(&RewriteOptions::default(), Path::new("/dev/null"), "x").expect_err("a device");
        assert_eq!(
            failure.message,
            "/dev/null is a character device, not a file"
        );
        assert!(
            RewriteOptions::default()
                .check_writable(Path::new("/dev"))
                .is_err()
        );
    }

    #[test]
    fn what_is_no_text_is_measured() {
        let diff = content_diff(Path::new("/x"), b"a\n", b"\0\0");
        assert_eq!(diff["before"], "a\n");
        assert_eq!(diff["after"], measure(2));
    }

    #[test]
    fn a_second_copy_leaves_the_first_as_it_is() {
        let dir = tempfile::tempdir().expect("a directory");
        let file = dir.path().join("conf");
        fs::write(&file, "first").expect("written");
        let first = keep_copy(&file).expect("a copy");
        fs::write(&file, "second").expect("written");
        let second = keep_copy(&file).expect("another");
        assert_ne!(first, second);
        assert_eq!(fs::read_to_string(first).expect("there"), "first");
        assert_eq!(fs::read_to_string(second).expect("there"), "second");
    }
}
