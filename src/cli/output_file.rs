//! Output files that an option names. A mistyped path must not destroy the file that is there.

use super::context::CommandContext;
use super::failure::CliFailure;
use super::operation_args::file_failure;
use super::warnings;
use std::fs::{self, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

/// Saves the content of `path` as `PATH.bak`, with a warning. Call this before replacing `path`.
/// Nothing is saved if the file contains `mark`, which identifies earlier output of the same kind.
pub(crate) fn keep_other_content(
    path: &Path,
    mark: &[u8],
    context: &CommandContext,
) -> Result<(), CliFailure> {
    // A device or a pipe has no content that could be lost.
    if !path.is_file() {
        return Ok(());
    }

    let failed = |error: io::Error| file_failure(path, &format!("no copy can be kept: {error}"));
    let old = zeroize::Zeroizing::new(fs::read(path).map_err(failed)?);
    if old.is_empty() || !mark.is_empty() && old.windows(mark.len()).any(|part| part == mark) {
        return Ok(());
    }

    let copy = keep_copy(path, &old).map_err(failed)?;
    let path = path.display();
    let copy = copy.display();
    let text = format!("{path} is replaced. Its old content is kept in {copy}");
    warnings::show(&text, context);
    Ok(())
}

/// Writes `content` to the first unused `.bak` name, readable only by its owner, and returns that
/// path. Ansible ignores `.bak` files in an inventory directory.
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
