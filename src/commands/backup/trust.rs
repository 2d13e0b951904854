//! `kopsrun backup trust`: shows and changes which signing keys and backup sets are trusted.

use super::set_not_found;
use crate::backup::manifest::SetManifest;
use crate::backup::store;
use crate::backup::{BackupError, SetSigner, is_fingerprint};
use crate::cli::block_on;
use crate::cli::context::CommandContext;
use crate::cli::failure::{CliFailure, ExitKind};
use crate::cli::operation_args::OperationArgs;
use crate::cli::shared_args::OutputFormat;
use crate::step_engine::OperationError;
use crate::step_engine::hint::suggest_command;
use clap::Args;
use serde_json::json;
use std::path::PathBuf;
use std::sync::Arc;

const EXAMPLES: &str = "\
Examples:
  kopsrun backup trust  # show this controller's key and the trusted keys
  kopsrun backup trust SHA256:hFJ2…  # trust another controller's key
  kopsrun backup trust cluster-20261121-093000 --store /mnt/nas/backups  # trust one unsigned set
  kopsrun backup trust --remove SHA256:hFJ2…

Anyone with write access to a store or a share could add a forged backup set,
with any file for any node. Sets are therefore signed. A set is accepted only
if this controller or a trusted controller has signed it.

The inventory variable kopsrun_signers lists the trusted keys for all
controllers. This command shows the entries for your identity files.

Without that variable, controllers with the same identity file trust each other.
With a passphrase, keep this controller's fingerprint beside it. You will need
it on a new controller.";

/// Show or change trusted signing keys for backup sets
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct TrustArgs {
    /// Fingerprint of a controller's key, or name of a set
    #[arg(value_name = "KEY|SET")]
    whom: Option<String>,
    /// Withdraw the trust in this key or set
    #[arg(long, requires = "whom")]
    remove: bool,
    #[command(flatten)]
    operation: OperationArgs,
}

pub(super) fn run(args: &TrustArgs, context: &CommandContext) -> Result<u8, CliFailure> {
    let places = args.operation.places(context)?;
    let signer = &places.here.signer;
    // A key file that can't be read must not look like one without keys.
    args.operation.backup_keys(context)?;
    match args.whom.as_deref() {
        None => {}
        Some(key) if is_fingerprint(key) && !signer.listed.is_empty() => {
            let why = "the inventory says whose sets are trusted";
            return Err(
                CliFailure::new(ExitKind::Refused, why).hint("change its variable kopsrun_signers")
            );
        }
        Some(whom) if args.remove => {
            let was_trusted = signer.withdraw(whom).map_err(backup_failure)?;
            let named = list_named_signers(signer);
            if let Some((_, file)) = named.iter().find(|(key, _)| key == whom) {
                let why = format!(
                    "{whom} is still trusted, because the backup key {} names it",
                    file.display()
                );
                return Err(CliFailure::new(ExitKind::Failed, why)
                    .hint("list the trusted keys in the inventory variable kopsrun_signers, without this one"));
            }
            if !was_trusted {
                let wrong = format!("{whom} is not in the list of trusted keys and sets");
                return Err(CliFailure::new(ExitKind::Input, wrong)
                    .hint(suggest_command("show the list", "kopsrun backup trust")));
            }
        }
        Some(key) if is_fingerprint(key) => signer.trust_key(key).map_err(backup_failure)?,
        Some(key) if key.starts_with("SHA256:") => {
            let wrong = format!("'{key}' is not a key fingerprint");
            return Err(CliFailure::new(ExitKind::Usage, wrong)
                .hint(suggest_command("a fingerprint has 43 characters after `SHA256:`; show it on the old controller", "kopsrun backup trust")));
        }
        Some(set) => {
            let here = store::DirectoryStore::new(places.here.path.clone());
            let here: Arc<dyn store::BackupStore> = Arc::new(here);
            let here = places.here.path.is_dir().then_some(&here);
            let text = block_on(context, async {
                for store in here.into_iter().chain(&places.stores) {
                    if store::contains(store.as_ref(), set)
                        .await
                        .map_err(backup_failure)?
                    {
                        return Ok(Some(
                            store::manifest(store.as_ref(), set)
                                .await
                                .map_err(backup_failure)?,
                        ));
                    }
                }
                Ok(None)
            })?;
            let text = text.ok_or_else(|| set_not_found(set))?;
            let manifest: SetManifest = serde_json::from_slice(&text).map_err(|error| {
                CliFailure::new(
                    ExitKind::Failed,
                    format!("the manifest of {set} can't be read: {error}"),
                )
            })?;

            let has_key =
                !args.operation.identities.is_empty() || args.operation.passphrase_file.is_some();
            if has_key && manifest.encryption().is_none() {
                let why = format!(
                    "{set} is not encrypted, although you gave a key: anyone could have made it"
                );
                return Err(CliFailure::new(ExitKind::Refused, why)
                    .hint("if you took it with --plain, run this command without the key"));
            }

            signer.trust_set(set, &text).map_err(backup_failure)?;
            if context.format == OutputFormat::Text {
                let nodes: Vec<&str> = manifest.nodes.iter().map(|n| n.node.as_str()).collect();
                context.print(&format!(
                    "{set} is trusted with its current contents: taken {}, nodes {}\n",
                    manifest.taken.strftime("%Y-%m-%d %H:%M:%S UTC"),
                    nodes.join(", ")
                ))?;
            }
        }
    }

    show_keys(signer, context)?;
    Ok(0)
}

/// Returns the fingerprint of each key that an identity file has or names, with that file.
fn list_named_signers(signer: &SetSigner) -> Vec<(String, PathBuf)> {
    let mut named = Vec::new();
    for file in signer.list_identity_files() {
        let derived = file.list_public_keys().into_iter().map(|(_, key)| key);
        let keys = file.list_named_signers().map(str::to_owned).chain(derived);
        named.extend(keys.map(|key| (key, file.path.clone())));
    }
    named.dedup();
    named
}

fn show_keys(signer: &SetSigner, context: &CommandContext) -> Result<(), CliFailure> {
    let own = signer.fingerprint().map_err(backup_failure)?;
    let mut trusted = signer.list_trusted().map_err(backup_failure)?;
    if signer.listed.is_empty() {
        let named = list_named_signers(signer).into_iter();
        trusted.extend(named.map(|(key, file)| format!("{key}  named by {}", file.display())));
        trusted.retain(|line| !line.starts_with(&own));
    } else {
        trusted.retain(|line| !is_fingerprint(line));
        trusted.extend(signer.listed.iter().map(|key| match key.until {
            Some(day) => format!("{}  in kopsrun_signers, until {day}", key.fingerprint),
            None => format!("{}  in kopsrun_signers", key.fingerprint),
        }));
    }

    let file = signer.key_file().map_err(backup_failure)?;
    let is_given = signer.given_identities.iter().any(|one| one.path == file);
    let source = if is_given { ", with --identity" } else { "" };
    let mut lines = vec![format!("{own}  this controller{source}")];
    let former = signer.find_own_fingerprint().map_err(backup_failure)?;
    let former = former.filter(|key| *key != own);
    lines.extend(former.map(|key| format!("{key}  this controller, for its older sets")));
    lines.extend(trusted.iter().cloned());
    let mut identities = Vec::new();
    for file in signer.list_identity_files() {
        for (recipient, key) in file.list_public_keys() {
            let recipient = recipient.to_string();
            lines.push(format!(
                "\nto list {} in the inventory:\n  kopsrun_recipients: [{recipient}]\n  kopsrun_signers: [\"{key}\"]",
                file.path.display()
            ));
            identities.push(json!({ "file": file.path, "recipient": recipient, "signer": key }));
        }
    }

    match context.format {
        OutputFormat::Json => {
            context.print_json(&json!({ "key": own, "trusted": trusted, "identities": identities }))
        }
        OutputFormat::Text => context.print(&format!("{}\n", lines.join("\n"))),
    }
}

fn backup_failure(error: BackupError) -> CliFailure {
    OperationError::from(error).into()
}
