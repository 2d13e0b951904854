//! `kopsrun vault`: encrypts and decrypts files and values as ansible-vault does.

mod edit;
pub(super) mod files;
mod string;

use crate::cli::context::CommandContext;
use crate::cli::failure::{CliFailure, ExitKind};
use crate::cli::vault_secrets::{self as secrets, VaultSecretArgs};
use crate::language::vault::{VaultEnvelope, VaultError, VaultKeyring, VaultSecret, is_encrypted};
use clap::{Args, Subcommand};
use std::path::{Path, PathBuf};

const EXAMPLES: &str = "\
Examples:
  kopsrun vault encrypt group_vars/all/secrets.yml --vault-id prod@~/.prod-pass
  kopsrun vault view group_vars/all/secrets.yml --ask-vault-pass
  kopsrun vault edit group_vars/all/secrets.yml
  printf %s 's3cret' | kopsrun vault encrypt-string --stdin-name db_password
  kopsrun vault rekey secrets.yml --vault-id old@prompt --new-vault-id new@prompt";

/// Encrypt and decrypt files and values, like ansible-vault
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES, subcommand_required = true, arg_required_else_help = true)]
pub(crate) struct VaultArgs {
    #[command(subcommand)]
    what: VaultCommand,
}

#[derive(Debug, Subcommand)]
enum VaultCommand {
    /// Create a new encrypted file in an editor
    #[command(after_help = "Examples:\n  kopsrun vault create group_vars/all/vault.yml")]
    Create(OneFileArgs),
    /// Decrypt files in place, or to --output-file
    #[command(
        after_help = "Examples:\n  kopsrun vault decrypt secrets.yml\n  kopsrun vault decrypt secrets.yml --output-file plain.yml"
    )]
    Decrypt(ManyFilesArgs),
    /// Edit an encrypted file
    ///
    /// During editing, the plain text is kept in a private directory.
    #[command(after_help = "Examples:\n  kopsrun vault edit secrets.yml --vault-id prod@prompt")]
    Edit(OneFileArgs),
    /// Show the contents of encrypted files
    #[command(
        after_help = "Examples:\n  kopsrun vault view secrets.yml --vault-password-file ~/.vault-password"
    )]
    View(ShownPlaintext),
    /// Encrypt files in place, or to --output-file
    ///
    /// Without a file, standard input is encrypted.
    #[command(
        after_help = "Examples:\n  kopsrun vault encrypt secrets.yml\n  kopsrun vault encrypt plain.yml --output-file secrets.yml"
    )]
    Encrypt(ManyFilesArgs),
    /// Encrypt values for use as !vault in YAML
    #[command(visible_alias = "encrypt_string")]
    #[command(after_help = "Examples:\n  kopsrun vault encrypt-string --prompt --name db_password")]
    EncryptString(string::EncryptString),
    /// Re-encrypt files with a new password
    #[command(
        after_help = "Examples:\n  kopsrun vault rekey secrets.yml --new-vault-id prod@prompt"
    )]
    Rekey(RekeyArgs),
}

#[derive(Debug, Args)]
struct EncryptArgs {
    /// Vault id to encrypt with (required if there are several)
    #[arg(long = "encrypt-vault-id", value_name = "ID")]
    encrypt_vault_id: Option<String>,
}

#[derive(Debug, Args)]
struct OneFileArgs {
    #[arg(value_name = "FILE")]
    file: PathBuf,
    #[command(flatten)]
    secrets: VaultSecretArgs,
    #[command(flatten)]
    encrypting: EncryptArgs,
}

#[derive(Debug, Args)]
struct ManyFilesArgs {
    /// Files (`-` is standard input)
    #[arg(value_name = "FILE")]
    files: Vec<PathBuf>,
    #[command(flatten)]
    writing: WriteArgs,
}

/// Where results go, and with which secret.
#[derive(Debug, Args)]
struct WriteArgs {
    /// Output file (`-` is standard output), for a single input only
    #[arg(long, value_name = "FILE")]
    output_file: Option<PathBuf>,
    #[command(flatten)]
    secrets: VaultSecretArgs,
    #[command(flatten)]
    encrypting: EncryptArgs,
}

#[derive(Debug, Args)]
struct ShownPlaintext {
    #[arg(value_name = "FILE", required = true)]
    files: Vec<PathBuf>,
    #[command(flatten)]
    secrets: VaultSecretArgs,
}

#[derive(Debug, Args)]
struct RekeyArgs {
    #[arg(value_name = "FILE", required = true)]
    files: Vec<PathBuf>,
    /// File with the new password, or a script that prints it
    #[arg(
        long = "new-vault-password-file",
        value_name = "FILE",
        conflicts_with = "new_vault_id"
    )]
    new_vault_password_file: Option<PathBuf>,
    /// New vault id and password source: LABEL@SOURCE
    #[arg(long = "new-vault-id", value_name = "ID")]
    new_vault_id: Option<String>,
    #[command(flatten)]
    secrets: VaultSecretArgs,
    #[command(flatten)]
    encrypting: EncryptArgs,
}

pub(super) fn run(args: &VaultArgs, context: &CommandContext) -> Result<u8, CliFailure> {
    match &args.what {
        VaultCommand::Encrypt(args) => encrypt(args, context)?,
        VaultCommand::Decrypt(args) => decrypt(args, context)?,
        VaultCommand::View(args) => view(args, context)?,
        VaultCommand::Rekey(args) => rekey(args, context)?,
        VaultCommand::Create(args) => edit::create(args, context)?,
        VaultCommand::Edit(args) => edit::edit(args, context)?,
        VaultCommand::EncryptString(args) => string::run(args, context)?,
    }
    Ok(0)
}

/// Returns the named input files, or `-` if there are none. Refuses misused output options.
fn sources(args: &ManyFilesArgs, context: &CommandContext) -> Result<Vec<PathBuf>, CliFailure> {
    let files = args.files.as_slice();
    let output = &args.writing.output_file;

    // In ansible-vault, `--output yaml` names a file. If it were taken as a format, the input file
    // would be overwritten.
    let mut options = context.command_line.iter().take_while(|word| *word != "--");
    let has_format = options.any(|word| word.starts_with("-o") || word.starts_with("--output"));
    if has_format && output.is_none() && files.iter().any(|file| file != Path::new("-")) {
        return Err(CliFailure::new(
            ExitKind::Usage,
            "--output text, json or yaml chooses a format and names no file",
        )
        .hint("to change the file in place, leave out --output")
        .hint("to write another file, name it: --output-file FILE"));
    }
    if files.len() > 1 && output.is_some() {
        return Err(CliFailure::new(
            ExitKind::Usage,
            "at most one input file may be used with the --output-file option",
        ));
    }

    Ok(match files {
        [] => vec![PathBuf::from("-")],
        files => files.to_vec(),
    })
}

fn encrypt(args: &ManyFilesArgs, context: &CommandContext) -> Result<(), CliFailure> {
    let files = sources(args, context)?;
    let ring = secrets::for_encryption(&args.writing.secrets, context)?;
    let (key, id) = choose(
        &ring,
        args.writing.encrypting.encrypt_vault_id.as_deref(),
        context,
    )?;

    for file in &files {
        let plain = files::read(file, context)?;
        if is_encrypted(&plain) {
            return Err(error("input is already encrypted".to_owned()));
        }
        let text = key
            .seal(&plain, id.as_deref())
            .map_err(vault_failure)?
            .to_text();
        let target = args.writing.output_file.as_deref().unwrap_or(file);
        files::write_output(target, Some(file), text.as_bytes(), context)?;
    }
    print_text("Encryption successful", context)
}

fn decrypt(args: &ManyFilesArgs, context: &CommandContext) -> Result<(), CliFailure> {
    let files = sources(args, context)?;
    let ring = secrets::load(
        &args.writing.secrets,
        secrets::WhenNoSecret::IfNone,
        context,
    )?;
    for file in &files {
        let (plain, _) = open(&ring, file, context)?;
        let target = args.writing.output_file.as_deref().unwrap_or(file);
        files::write_output(target, Some(file), &plain, context)?;
    }
    print_text("Decryption successful", context)
}

fn view(args: &ShownPlaintext, context: &CommandContext) -> Result<(), CliFailure> {
    let ring = secrets::load(&args.secrets, secrets::WhenNoSecret::IfNone, context)?;
    for file in &args.files {
        let (plain, _) = open(&ring, file, context)?;
        files::show(&plain, context)?;
    }
    Ok(())
}

fn rekey(args: &RekeyArgs, context: &CommandContext) -> Result<(), CliFailure> {
    let ring = secrets::load(&args.secrets, secrets::WhenNoSecret::IfNone, context)?;
    let wanted = match (&args.new_vault_id, &args.new_vault_password_file) {
        (Some(id), _) => id.clone(),
        (None, Some(file)) => format!("default@{}", file.display()),
        (None, None) => "default@prompt_ask_vault_pass".to_owned(),
    };
    let key = secrets::new_key(&wanted, context)?;
    let id = args.encrypting.encrypt_vault_id.clone().or_else(|| {
        let labelled = args.new_vault_id.is_some();
        labelled.then(|| key.id.clone())
    });

    // Decrypt all files before the first is written, so that a wrong password changes none.
    let mut sealed = Vec::new();
    for file in &args.files {
        let (plain, _) = open(&ring, file, context)?;
        sealed.push((
            file,
            key.seal(&plain, id.as_deref()).map_err(vault_failure)?,
        ));
    }

    for (file, envelope) in sealed {
        files::write(file, envelope.to_text().as_bytes(), context)?;
    }
    print_text("Rekey successful", context)
}

/// Returns the plain text of an encrypted file, and the vault id in its header.
fn open(
    ring: &VaultKeyring,
    file: &Path,
    context: &CommandContext,
) -> Result<(zeroize::Zeroizing<Vec<u8>>, Option<String>), CliFailure> {
    let text = files::read(file, context)?;
    let id = VaultEnvelope::parse(&text).ok().and_then(|vault| vault.id);
    let plain = ring.open(&text).map_err(|failed| {
        let failure = error(format!("{failed} for {}", file.display()));
        match failed.hint() {
            Some(hint) => failure.hint(hint),
            None => failure,
        }
    })?;
    Ok((plain, id))
}

/// Returns the secret to encrypt with, and the vault id to write into the header.
fn choose<'a>(
    ring: &'a VaultKeyring,
    wanted: Option<&str>,
    context: &CommandContext,
) -> Result<(&'a VaultSecret, Option<String>), CliFailure> {
    let configured = context.config.given_value("DEFAULT_VAULT_ENCRYPT_IDENTITY");
    let wanted = wanted.map(str::to_owned).or(configured);
    let ids: Vec<&str> = ring.keys().iter().map(|key| key.id.as_str()).collect();

    let key = match (&wanted, ring.keys()) {
        (Some(id), keys) => keys.iter().find(|key| key.id == *id).ok_or_else(|| {
            error(format!(
                "Did not find a match for --encrypt-vault-id={id} in the known vault-ids {ids:?}"
            ))
        })?,
        (None, [key]) => key,
        (None, []) => return Err(vault_failure(VaultError::NoSecrets)),
        (None, _) => {
            return Err(CliFailure::new(
                ExitKind::Usage,
                format!(
                    "The vault-ids {} are available to encrypt. Specify the vault-id to encrypt with --encrypt-vault-id",
                    ids.join(",")
                ),
            ));
        }
    };
    Ok((key, Some(key.id.clone())))
}

/// Prints a status message to standard error, but only if the output goes to a terminal.
fn print_text(text: &str, context: &CommandContext) -> Result<(), CliFailure> {
    if context.terminal {
        eprintln!("{text}");
    }
    Ok(())
}

fn error(message: String) -> CliFailure {
    CliFailure::new(ExitKind::Error, message)
}

fn vault_failure(failed: VaultError) -> CliFailure {
    error(failed.to_string())
}
