//! `kopsrun vault create` and `vault edit`: edit the plain text of an encrypted file.

use super::files::{self, PrivateFile};
use super::{OneFileArgs, choose, error, open, secrets, vault_failure};
use crate::cli::context::CommandContext;
use crate::cli::failure::CliFailure;
use std::path::Path;
use std::process::Command;
use zeroize::Zeroizing;

pub(super) fn create(args: &OneFileArgs, context: &CommandContext) -> Result<(), CliFailure> {
    let path = context.path(&args.file);
    if path.is_file() {
        return Err(error(format!(
            "{} exists, please use 'edit' instead",
            args.file.display()
        )));
    }

    let ring = secrets::for_encryption(&args.secrets, context)?;
    let (key, id) = choose(&ring, args.encrypting.encrypt_vault_id.as_deref(), context)?;
    let plain = run_editor(&args.file, b"", context)?;
    let text = key
        .seal(&plain, id.as_deref())
        .map_err(vault_failure)?
        .to_text();
    files::write(&args.file, text.as_bytes(), context)
}

/// Edits an encrypted file. It keeps its vault id and password, unless `--encrypt-vault-id` names
/// another id.
pub(super) fn edit(args: &OneFileArgs, context: &CommandContext) -> Result<(), CliFailure> {
    let ring = secrets::load(&args.secrets, secrets::WhenNoSecret::IfNone, context)?;
    let (before, old_id) = open(&ring, &args.file, context)?;
    let after = run_editor(&args.file, &before, context)?;
    if *after == *before && args.encrypting.encrypt_vault_id.is_none() {
        return Ok(());
    }

    let sealed = files::read(&args.file, context)?;
    let (_, old_key) = ring.open_with(&sealed).map_err(vault_failure)?;
    let (key, id) = match args.encrypting.encrypt_vault_id.as_deref() {
        Some(id) => choose(&ring, Some(id), context)?,
        None => (old_key, old_id),
    };
    let text = key
        .seal(&after, id.as_deref())
        .map_err(vault_failure)?
        .to_text();
    files::write(&args.file, text.as_bytes(), context)
}

/// Opens `before` in the user's editor, in a private temporary file, and returns the edited text.
fn run_editor(
    name: &Path,
    before: &[u8],
    context: &CommandContext,
) -> Result<Zeroizing<Vec<u8>>, CliFailure> {
    let failed =
        |why: std::io::Error| error(format!("a private temporary file can't be created: {why}"));
    let private = PrivateFile::new(name, before, context).map_err(failed)?;

    let editor = context.config.text("EDITOR");
    let mut words = editor.split_whitespace();
    let program = words.next().unwrap_or("vi");
    let status = Command::new(program)
        .args(words)
        .arg(&private.file)
        .status()
        .map_err(|why| error(format!("Unable to execute editor {editor}: {why}")))?;
    if !status.success() {
        return Err(error(format!(
            "the editor {editor} failed ({status}); nothing was written"
        )));
    }
    private
        .read()
        .map_err(|why| error(format!("the edited file can't be read: {why}")))
}
