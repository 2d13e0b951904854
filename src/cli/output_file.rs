//! Files that an option names for writing. A slip of the hand must not cost what was there.

use super::context::CommandContext;
use super::failure::CliFailure;
use super::operation_args::file_failure;
use super::warnings;
use std::fs::{self, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

/// Call this before `path` is replaced. What is there is kept as `PATH.bak`, with a warning, unless it is an earlier output of the same
/// kind: one that has `mark` in it.
pub(crate) fn keep_other_content(
    path: &Path,
    mark: &[u8],
    context: &CommandContext,
) -> Result<(), CliFailure> {
    // A device or a pipe has nothing to lose.
    if !path.is_file() {
        return Ok(());
    }
    let failed = |error: io::Error| file_failure(path, &format!("no copy can be kept: {error}"));
    let old = zeroize::Zeroizing::new(fs::read(path).map_err(failed)?);
    if old.is_empty() || !mark.is_empty() && old.windows(mark.len()).any(|part| part == mark) {
        return Ok(());
    }
    let copy = keep_copy(path, &old).map_err(failed)?;
    let (path, copy) = (path.display(), copy.display());
    let text = format!("{path} is replaced. Its old content is kept in {copy}");
    warnings::show(&text, context);
    Ok(())
}

/// Under the first free name, and for its owner only. Ansible passes over `.bak` in a directory of inventories.
fn keep_copy(path: &Path, content: &[u8]) -> io::Result<PathBuf> {
    for count in 1u32.. {
        let copy = match count {
            1 => path.with_added_extension("bak"),
            _ => path.with_added_extension(format!("{count}.bak")),
        };
        let mut options = OpenOptions::new();
        match options.write(true).create_new(true).mode(0o600).open(&copy) {
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
            opened => {
                let mut file = opened?;
                let written = file.write_all(content).and_then(|()| file.sync_all());
                written.inspect_err(|_| drop(fs::remove_file(&copy)))?;
                return Ok(copy);
            }
        }
    }
    Err(io::ErrorKind::AlreadyExists.into())
}
