//! `kopsrun certs diff`: shows which certificates and keys have changed since a backup.

use crate::cli::block_on;
use crate::cli::context::CommandContext;
use crate::cli::failure::{CliFailure, ExitKind};
use crate::cli::operation_args::OperationArgs;
use crate::cli::shared_args::OutputFormat;
use crate::facts::certs::list_certs;
use crate::language::inventory::UnknownNamePolicy;
use crate::reports::check_certs;
use clap::Args;

const EXAMPLES: &str = "\
Examples:
  kopsrun certs diff -i inventory.yml
  kopsrun certs diff certs-20261120-224000 -l node3 -i inventory.yml

Exit code 0: all files match the backup set.
Exit code 2: some files differ, or a node can't be read.";

/// Compare certificates and keys with a backup set
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct DiffCertsArgs {
    /// Backup set [default: the newest set that has the first node]
    set: Option<String>,
    #[command(flatten)]
    operation: OperationArgs,
}

pub(super) fn run(args: &DiffCertsArgs, context: &CommandContext) -> Result<u8, CliFailure> {
    let site = args.operation.site(context)?;
    let limit = args.operation.hosts.limit.as_deref();
    let chosen = site
        .inventory
        .select("all", limit, UnknownNamePolicy::Fault)?;
    let hosts: Vec<String> = chosen.hosts.iter().map(ToString::to_string).collect();

    block_on(context, async {
        let compared = check_certs::diff(&site, &hosts, args.set.as_deref()).await?;
        let code = if compared.differences.is_empty() && compared.unread.is_empty() {
            0
        } else {
            ExitKind::Failed.code()
        };

        match context.format {
            OutputFormat::Json => {
                let document = serde_json::to_value(&compared).map_err(CliFailure::internal)?;
                context.print_json(&document)?;
            }
            OutputFormat::Text => {
                let mut text = String::new();
                for difference in &compared.differences {
                    text.push_str(&format!(
                        "{}: {}: {}\n",
                        difference.node,
                        difference.path,
                        difference.what.join("; ")
                    ));
                }
                for cause in list_certs::describe_unread(&compared.unread) {
                    text.push_str(&format!("{cause}\n"));
                }
                text.push_str(&format!(
                    "{} of {} files differ from {}\n",
                    compared.differences.len(),
                    compared.files,
                    compared.set
                ));
                context.print(&text)?;
            }
        }
        Ok(code)
    })
}
