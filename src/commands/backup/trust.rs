//! `kopsrun backup trust`: shows and changes which signing keys and backup sets are trusted.

use super::set_not_found;
use crate::backup::manifest::SetManifest;
use crate::backup::store;
use crate::backup::{BackupError, is_fingerprint};
use crate::cli::block_on;
use crate::cli::context::CommandContext;
use crate::cli::failure::{CliFailure, ExitKind};
use crate::cli::operation_args::OperationArgs;
use crate::cli::shared_args::OutputFormat;
use crate::step_engine::OperationError;
use crate::step_engine::hint::suggest_command;
use clap::Args;
use serde_json::json;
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

A backup key that kopsrun made names its controller, which is then trusted. With
a passphrase or your own key, keep this controller's fingerprint beside it. You
will need it on a new controller.";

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
    let signer = args.operation.backups(context).signer;
    match args.whom.as_deref() {
        None => {}
        Some(whom) if args.remove => {
            let was_trusted = signer.withdraw(whom).map_err(backup_failure)?;
            if let Some((_, file)) = signer
                .list_named_by_keys()
                .iter()
                .find(|(key, _)| key == whom)
            {
                let why = format!(
                    "{whom} is still trusted, because the backup key {} names it",
                    file.display()
                );
                return Err(CliFailure::new(ExitKind::Failed, why)
                    .hint("delete the comment with this fingerprint from that file"));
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
            let places = args.operation.places(context)?;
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

    let own = signer.fingerprint().map_err(backup_failure)?;
    let mut trusted = signer.list_trusted().map_err(backup_failure)?;
    let named = signer
        .list_named_by_keys()
        .into_iter()
        .filter(|(key, _)| *key != own);
    trusted.extend(named.map(|(key, file)| format!("{key}  named by {}", file.display())));

    match context.format {
        OutputFormat::Json => context.print_json(&json!({ "key": own, "trusted": trusted }))?,
        OutputFormat::Text => {
            context.print(&format!("{own}  this controller\n"))?;
            for line in trusted {
                context.print(&format!("{line}\n"))?;
            }
        }
    }
    Ok(0)
}

fn backup_failure(error: BackupError) -> CliFailure {
    OperationError::from(error).into()
}
