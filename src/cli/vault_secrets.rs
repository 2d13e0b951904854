//! Reads vault passwords from files, executable scripts and prompts, each under a vault ID.

use crate::cli::context::CommandContext;
use crate::cli::failure::{CliFailure, ExitKind};
use crate::cli::warnings;
use crate::language::vault::{DEFAULT_ID, VaultKeyring, VaultSecret, is_encrypted};
use crate::secret::Secret;
use clap::Args;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use zeroize::Zeroizing;

/// Secrets of vaults, as ansible-playbook and ansible-vault take them.
#[derive(Debug, Clone, Default, Args)]
pub(crate) struct VaultSecretArgs {
    /// Vault id and password source: LABEL@FILE, LABEL@SCRIPT or LABEL@prompt
    ///
    /// Can be repeated.
    #[arg(help_heading = "Vault", long = "vault-id", value_name = "ID")]
    pub vault_ids: Vec<String>,
    /// File with the vault password, or a script that prints it
    ///
    /// Can be repeated.
    #[arg(
        help_heading = "Vault",
        long = "vault-password-file",
        visible_alias = "vault-pass-file",
        value_name = "FILE",
        conflicts_with = "ask_vault_password"
    )]
    pub vault_password_files: Vec<PathBuf>,
    /// Ask for the vault password
    #[arg(
        help_heading = "Vault",
        short = 'J',
        long = "ask-vault-password",
        visible_alias = "ask-vault-pass"
    )]
    pub ask_vault_password: bool,
}

/// The behaviour when no vault secret is configured.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum WhenNoSecret {
    /// Prompt for a password.
    IfNone,
    /// Continue without secrets.
    Never,
}

/// The source name for a prompt that shows no vault ID in its question.
const UNLABELLED: &str = "prompt_ask_vault_pass";

/// Loads the secrets that the arguments and settings name, in Ansible's order:
/// `vault_identity_list`, `--vault-id`, password files, then the prompt. As in Ansible's
/// `setup_vault_secrets`, a failing file or script is only a warning if another source gives a
/// secret.
pub(crate) fn load(
    args: &VaultSecretArgs,
    asking: WhenNoSecret,
    context: &CommandContext,
) -> Result<VaultKeyring, CliFailure> {
    let mut keys = Vec::new();
    let mut failures = Vec::new();
    for (id, source) in secret_sources(args, asking, context) {
        match key(&id, &source, &keys, false, context) {
            Ok(key) => keys.push(key),
            Err(failure) if ["prompt", UNLABELLED].contains(&&*source) => return Err(failure),
            Err(failure) => failures.push((id, failure)),
        }
    }

    let fatal = if keys.is_empty() {
        failures.pop()
    } else {
        None
    };
    for (id, failure) in failures {
        for fault in failure.faults {
            let text = format!(
                "Error getting vault password file ({id}): {}",
                fault.message
            );
            warnings::show(&text, context);
        }
    }
    if let Some((_, failure)) = fatal {
        return Err(failure);
    }

    Ok(VaultKeyring::new(
        keys,
        context.config.flag("DEFAULT_VAULT_ID_MATCH"),
    ))
}

/// Loads the secrets for encrypting. A prompt asks for the password twice. Every source must work,
/// so that nothing is encrypted with an unintended password.
pub(crate) fn for_encryption(
    args: &VaultSecretArgs,
    context: &CommandContext,
) -> Result<VaultKeyring, CliFailure> {
    let mut keys = Vec::new();
    for (id, source) in secret_sources(args, WhenNoSecret::IfNone, context) {
        keys.push(key(&id, &source, &keys, true, context)?);
    }
    Ok(VaultKeyring::new(keys, false))
}

/// Loads the secret that replaces another one. `wanted` has the form `LABEL@SOURCE`.
pub(crate) fn new_key(wanted: &str, context: &CommandContext) -> Result<VaultSecret, CliFailure> {
    let (id, source) = split(wanted, context);
    key(&id, &source, &[], true, context)
}

/// Returns the vault ID and the source of each secret, in the order in which they are loaded.
fn secret_sources(
    args: &VaultSecretArgs,
    asking: WhenNoSecret,
    context: &CommandContext,
) -> Vec<(String, String)> {
    let config = &context.config;
    let default = config.text("DEFAULT_VAULT_IDENTITY");

    // Ignore the settings when only reading: they came with the playbooks and may name a program.
    let (listed, configured) = if context.only_reads {
        (Vec::new(), None)
    } else {
        (
            config.list("DEFAULT_VAULT_IDENTITY_LIST"),
            config.path("DEFAULT_VAULT_PASSWORD_FILE"),
        )
    };

    let mut wanted: Vec<(String, String)> = listed
        .iter()
        .chain(&args.vault_ids)
        .map(|written| split(written, context))
        .collect();
    for file in args.vault_password_files.iter().chain(&configured) {
        wanted.push((default.clone(), file.display().to_string()));
    }

    let ask = args.ask_vault_password || config.flag("DEFAULT_ASK_VAULT_PASS");
    if ask || wanted.is_empty() && asking == WhenNoSecret::IfNone {
        wanted.push((default, UNLABELLED.to_owned()));
    }
    wanted
}

/// Splits `LABEL@SOURCE` into the vault ID and the source. Without a label, the default ID applies.
fn split(written: &str, context: &CommandContext) -> (String, String) {
    let default = || context.config.text("DEFAULT_VAULT_IDENTITY");
    match written.split_once('@') {
        Some(("", source)) => (default(), source.to_owned()),
        Some((label, source)) => (label.to_owned(), source.to_owned()),
        None => (default(), written.to_owned()),
    }
}

fn key(
    id: &str,
    source: &str,
    known: &[VaultSecret],
    fresh: bool,
    context: &CommandContext,
) -> Result<VaultSecret, CliFailure> {
    let password = match source {
        "prompt" | UNLABELLED => prompt_password(id, source == UNLABELLED, fresh, context)?,
        path => {
            let path = context.path(Path::new(path));
            let path = context.directory.join(path);
            from_file(id, &path, known)?
        }
    };
    Ok(VaultSecret {
        id: id.to_owned(),
        password: Secret::new(password.to_vec()),
    })
}

/// Reads an SSH or become password: the content of a file, or the output of an executable file.
pub(crate) fn password_file(path: &Path) -> Result<Secret<String>, CliFailure> {
    let bytes = from_file(DEFAULT_ID, path, &[])?;
    let text = std::str::from_utf8(&bytes).map_err(|_| {
        CliFailure::new(
            ExitKind::Error,
            format!("{} is not valid UTF-8 text", path.display()),
        )
    })?;
    Ok(Secret::new(text.to_owned()))
}

fn prompt_password(
    id: &str,
    unlabelled: bool,
    fresh: bool,
    context: &CommandContext,
) -> Result<Zeroizing<Vec<u8>>, CliFailure> {
    let question = |start: &str| {
        if unlabelled {
            start.to_owned()
        } else {
            format!(
                "{} ({id})",
                start
                    .replace("New Vault", "New vault")
                    .replace("Confirm New", "Confirm new")
            )
        }
    };

    let first = context.ask_secret(&question(if fresh {
        "New Vault password"
    } else {
        "Vault password"
    }))?;
    if fresh {
        let second = context.ask_secret(&question("Confirm New Vault password"))?;
        if first.expose() != second.expose() {
            return Err(CliFailure::new(ExitKind::Error, "Passwords do not match"));
        }
    }

    let password = Zeroizing::new(first.expose().trim().as_bytes().to_vec());
    if password.is_empty() {
        return Err(CliFailure::new(
            ExitKind::Error,
            "Invalid vault password was provided",
        ));
    }
    Ok(password)
}

/// Returns the content of a file or the output of an executable file, without surrounding
/// whitespace. The content may itself be a vault that one of the `known` secrets decrypts.
fn from_file(
    id: &str,
    path: &Path,
    known: &[VaultSecret],
) -> Result<Zeroizing<Vec<u8>>, CliFailure> {
    let meta = std::fs::metadata(path).map_err(|_| {
        CliFailure::new(
            ExitKind::Error,
            format!("The vault password file {} was not found", path.display()),
        )
    })?;
    if meta.is_dir() {
        let message = format!("the vault password file {} is a directory", path.display());
        return Err(CliFailure::new(ExitKind::Error, message));
    }

    let script = meta.permissions().mode() & 0o111 != 0;
    let bytes = if script {
        run_password_script(id, path)?
    } else {
        let bytes = std::fs::read(path).map_err(|error| {
            let message = format!(
                "Could not read vault password file {}: {error}",
                path.display()
            );
            CliFailure::new(ExitKind::Error, message)
        })?;
        Zeroizing::new(bytes)
    };

    let bytes = if is_encrypted(&bytes) {
        VaultKeyring::new(known.to_vec(), false)
            .open(&bytes)
            .map_err(|error| {
                CliFailure::new(ExitKind::Error, format!("{error} for {}", path.display()))
            })?
    } else {
        bytes
    };

    let password = Zeroizing::new(bytes.trim_ascii().to_vec());
    if password.is_empty() {
        let kind = if script { "script" } else { "file" };
        return Err(CliFailure::new(
            ExitKind::Error,
            format!(
                "Invalid vault password was provided from {kind} ({})",
                path.display()
            ),
        ));
    }
    Ok(password)
}

/// Runs a password script and returns its output. A script whose name ends with `-client` (before
/// its extension) gets the vault ID as an argument.
fn run_password_script(id: &str, path: &Path) -> Result<Zeroizing<Vec<u8>>, CliFailure> {
    let mut command = Command::new(path);
    let client = path
        .file_stem()
        .is_some_and(|stem| stem.to_string_lossy().ends_with("-client"));
    if client {
        command.args(["--vault-id", id]);
    }

    let failed = |why: String| {
        let hint = "if this is not a script, remove the executable bit from the file";
        let message = format!(
            "Problem running vault password script {}: {why}",
            path.display()
        );
        CliFailure::new(ExitKind::Error, message).hint(hint)
    };

    let output = command
        .stdin(Stdio::inherit())
        .stderr(Stdio::inherit())
        .output()
        .map_err(|error| failed(error.to_string()))?;
    match output.status.code() {
        Some(0) => Ok(Zeroizing::new(output.stdout)),
        Some(2) if client => Err(failed(format!("it has no secret for vault-id={id}"))),
        _ => Err(failed(output.status.to_string())),
    }
}
