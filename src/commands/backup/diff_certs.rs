//! `kopsrun backup diff --only certs`: shows which certificates and keys have changed since a backup.

use crate::cli::block_on;
use crate::cli::context::CommandContext;
use crate::cli::failure::{CliFailure, ExitKind};
use crate::cli::operation_args::OperationArgs;
use crate::cli::shared_args::OutputFormat;
use crate::facts::certs::list_certs;
use crate::language::inventory::UnknownNamePolicy;
use crate::reports::check_certs;

/// Compares the nodes with `set`, or with the newest set that has the first node.
pub(super) fn run(
    set: Option<&str>,
    operation: &OperationArgs,
    context: &CommandContext,
) -> Result<u8, CliFailure> {
    let site = operation.site(context)?;
    let limit = operation.hosts.limit.as_deref();
    let chosen = site
        .inventory
        .select("all", limit, UnknownNamePolicy::Fault)?;
    let hosts: Vec<String> = chosen.hosts.iter().map(ToString::to_string).collect();

    block_on(context, async {
        let compared = check_certs::diff(&site, &hosts, set).await?;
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
