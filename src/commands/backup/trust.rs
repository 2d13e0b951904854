//! `kopsrun backup trust`: whose sets are taken from stores.

use super::set_not_found;
use crate::backup::manifest::SetManifest;
use crate::backup::store;
use crate::backup::{BackupError, is_fingerprint};
use crate::cli::block_on;
use crate::cli::context::CommandContext;
use crate::cli::failure::{CliFailure, ExitKind};
use crate::cli::operation_args::OperationArgs;
use crate::cli::shared_args::OutputFormat;
use crate::operations::engine;
use clap::Args;
use serde_json::json;

const EXAMPLES: &str = "\
Examples:
  kopsrun backup trust                                   the key of this controller, and what it trusts
  kopsrun backup trust SHA256:hFJ2…                      sets that another controller has signed with this key
  kopsrun backup trust cluster-20261121-093000 --store /mnt/nas/backups     one set that nobody has signed

Whoever can write to a store could put a set of his own there, with any file for any node. So sets in stores are signed, and taken from
there only if this controller, or one that it trusts, has signed them. Write the key down where you keep the passphrase of the backups:
a new controller asks for it.";

/// Show or extend the list of controllers whose backup sets are taken from stores
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct TrustArgs {
    /// The fingerprint of a controller's key, or the name of a set in a store
    #[arg(value_name = "KEY|SET")]
    whom: Option<String>,
    #[command(flatten)]
    operation: OperationArgs,
}

pub(super) fn run(args: &TrustArgs, context: &CommandContext) -> Result<u8, CliFailure> {
    let signer = context.signer();
    match args.whom.as_deref() {
        None => {}
        Some(key) if is_fingerprint(key) => signer.trust_key(key).map_err(backup_failure)?,
        Some(key) if key.starts_with("SHA256:") => {
            let wrong = format!("'{key}' is no fingerprint of a key");
            return Err(CliFailure::new(ExitKind::Usage, wrong)
                .hint("it has 43 characters behind `SHA256:`; `kopsrun backup trust` on the old controller shows it"));
        }
        Some(set) => {
            let places = args.operation.places(context)?;
            let text = block_on(context, async {
                for store in &places.stores {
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
                    format!("{set} has no manifest that can be read: {error}"),
                )
            })?;
            signer.trust_set(set, &text).map_err(backup_failure)?;
            if context.format == OutputFormat::Text {
                let nodes: Vec<&str> = manifest.nodes.iter().map(|n| n.node.as_str()).collect();
                context.print(&format!(
                    "{set} is trusted as it is now: taken {}, with {}\n",
                    manifest.taken.strftime("%Y-%m-%d %H:%M:%S UTC"),
                    nodes.join(", ")
                ))?;
            }
        }
    }
    let (own, trusted) = (
        signer.fingerprint().map_err(backup_failure)?,
        signer.list_trusted().map_err(backup_failure)?,
    );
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
    engine::StepFailure::from(error).into()
}
