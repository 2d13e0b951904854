//! Reads and writes vault files. A file is never left half written, and other users cannot read its
//! temporary copies.

use super::error;
use crate::cli::context::CommandContext;
use crate::cli::failure::CliFailure;
use host::files::FileAttributes;
use std::fs;
use std::io::{self, IsTerminal, Read, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use zeroize::Zeroizing;

/// Reads a whole file, or standard input if `file` is `-`.
pub(super) fn read(
    file: &Path,
    context: &CommandContext,
) -> Result<Zeroizing<Vec<u8>>, CliFailure> {
    if file == Path::new("-") {
        if io::stdin().is_terminal() {
            eprintln!(
                "Reading plaintext input from stdin. (ctrl-d to end input, twice if your content does not already have a newline)"
            );
        }
        let mut bytes = Zeroizing::new(Vec::new());
        io::stdin()
            .read_to_end(&mut bytes)
            .map_err(|failed| error(format!("standard input can't be read: {failed}")))?;
        return Ok(bytes);
    }

    fs::read(context.path(file))
        .map(Zeroizing::new)
        .map_err(|failed| {
            error(format!(
                "Unable to read source file ({}): {failed}",
                file.display()
            ))
        })
}

/// Replaces a file atomically, or writes to standard output if `file` is `-`. An existing file
/// keeps its owner and mode. A new file is readable only by its owner.
pub(crate) fn write(file: &Path, bytes: &[u8], context: &CommandContext) -> Result<(), CliFailure> {
    if file == Path::new("-") {
        let mut out = io::stdout().lock();
        return out
            .write_all(bytes)
            .and_then(|()| out.flush())
            .map_err(|failed| error(format!("standard output can't be written: {failed}")));
    }

    // Replace the target of a symbolic link, not the link itself.
    let path = context.path(file);
    let path = path.canonicalize().unwrap_or(path);
    replace(&path, bytes)
        .map_err(|failed| error(format!("{} can't be written: {failed}", file.display())))
}

/// Like [`write()`], but first keeps a copy of a file with other content, because the operator may
/// have named the wrong `--output-file`. No copy is kept of `source`, which is meant to be
/// replaced.
pub(crate) fn write_output(
    file: &Path,
    source: Option<&Path>,
    bytes: &[u8],
    context: &CommandContext,
) -> Result<(), CliFailure> {
    let real = |file: &Path| context.path(file).canonicalize().ok();
    if let Some(path) = real(file)
        && file != Path::new("-")
        && source.and_then(real).as_ref() != Some(&path)
    {
        crate::cli::output_file::keep_other_content(&path, bytes, context)?;
    }
    write(file, bytes, context)
}

/// Writes a file. A new file gets mode 0600, and an existing one keeps its mode.
fn replace(path: &Path, bytes: &[u8]) -> io::Result<()> {
    if path.exists() {
        host::files::write(path, bytes, FileAttributes::default())
    } else {
        host::files::put(path, bytes, 0o600)
    }
}

/// Prints decrypted text. On a terminal, it goes through the pager.
pub(super) fn show(plain: &[u8], context: &CommandContext) -> Result<(), CliFailure> {
    let mut text = String::from_utf8_lossy(plain).into_owned();
    if !text.ends_with('\n') {
        text.push('\n');
    }
    if !context.terminal {
        // Not escaped, because this is the operator's own file. A closed pipe is not an error.
        let _closed = std::io::stdout().lock().write_all(text.as_bytes());
        return Ok(());
    }

    let pager = context.config.text("PAGER");
    let child = Command::new("sh")
        .args(["-c", &pager])
        .env("LESS", "FRSX")
        .stdin(Stdio::piped())
        .spawn();
    let Ok(mut child) = child else {
        return context.print(&text);
    };
    if let Some(mut input) = child.stdin.take() {
        // The write fails if the user quits the pager early, which is not an error.
        let _left = input.write_all(plain);
    }
    child
        .wait()
        .map(|_| ())
        .map_err(|failed| error(format!("the pager {pager} failed: {failed}")))
}

/// A private directory with one file, wiped and removed when dropped.
pub(super) struct PrivateFile {
    folder: PathBuf,
    pub file: PathBuf,
}

impl PrivateFile {
    /// Creates the file with the content `plain`, in a memory file system if there is one. It gets
    /// the file name of `like`, so that editors see the extension.
    pub(super) fn new(like: &Path, plain: &[u8], context: &CommandContext) -> io::Result<Self> {
        let runtime = context.variable("XDG_RUNTIME_DIR").map(PathBuf::from);
        let places = [runtime, Some("/dev/shm".into()), Some(std::env::temp_dir())];
        let name = format!("kopsrun-vault-{:016x}", rand::random::<u64>());
        let mut last = io::Error::other("no directory for temporary files");
        for place in places.into_iter().flatten() {
            let folder = place.join(&name);
            match fs::DirBuilder::new().mode(0o700).create(&folder) {
                Ok(()) => {
                    let file = folder.join(like.file_name().unwrap_or_default());
                    let private = Self { folder, file };
                    private.fill(plain)?;
                    return Ok(private);
                }
                Err(error) => last = error,
            }
        }
        Err(last)
    }

    fn fill(&self, plain: &[u8]) -> io::Result<()> {
        fs::OpenOptions::new()
            .write(true)
            .create_new(true)
            .mode(0o600)
            .open(&self.file)?
            .write_all(plain)
    }

    pub(super) fn read(&self) -> io::Result<Zeroizing<Vec<u8>>> {
        fs::read(&self.file).map(Zeroizing::new)
    }
}

impl Drop for PrivateFile {
    fn drop(&mut self) {
        // Overwrite the file first, or its blocks would stay readable on a disk. It is opened by
        // its path, because the editor may have replaced it.
        if let Ok(meta) = fs::metadata(&self.file) {
            let length = usize::try_from(meta.len()).unwrap_or(0);
            let _best_effort = fs::OpenOptions::new()
                .write(true)
                .open(&self.file)
                .and_then(|mut file| {
                    file.write_all(&vec![0; length])?;
                    file.sync_all()
                });
        }
        let _best_effort = fs::remove_dir_all(&self.folder);
    }
}
