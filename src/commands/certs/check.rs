//! `kopsrun certs check`: checks that a node's certificates are valid for its addresses.

use crate::cli::block_on;
use crate::cli::context::CommandContext;
use crate::cli::failure::{CliFailure, ExitKind};
use crate::cli::operation_args::OperationArgs;
use crate::cli::shared_args::OutputFormat;
use crate::cli::slow_hosts;
use crate::reports::check_certs;
use clap::Args;

const EXAMPLES: &str = "\
Examples:
  kopsrun certs check node3 -i inventory.yml
  kopsrun certs check node3 --set certs-20261120-224000 -i inventory.yml

Use this before you replace an etcd member. The names in the etcd and API
server certificates are compared with the node's addresses in the inventory and
in the etcd settings. For an unreachable node, its newest backup is checked.

Exit code 2: a certificate lacks an address, expires within a day, or was
signed by another CA.";

/// Check that a node's certificates match its addresses
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct CheckCertsArgs {
    /// Inventory name of the node
    node: String,
    /// Check the certificates in this backup set
    #[arg(long, value_name = "SET")]
    set: Option<String>,
    #[command(flatten)]
    operation: OperationArgs,
}

pub(super) fn run(args: &CheckCertsArgs, context: &CommandContext) -> Result<u8, CliFailure> {
    let site = args.operation.site(context)?;
    if !site.inventory.has_host(&args.node) {
        return Err(CliFailure::unknown_host(&args.node, &site.inventory));
    }

    block_on(context, async {
        let check = check_certs::check(&site, &args.node, args.set.as_deref());
        let checked = slow_hosts::with_notice(&site, context, check).await??;

        match context.format {
            OutputFormat::Json => {
                let document = serde_json::to_value(&checked).map_err(CliFailure::internal)?;
                context.print_json(&document)?;
            }
            OutputFormat::Text => {
                let mut text = format!(
                    "certificates of {} (source: {}):\n",
                    checked.node, checked.from
                );
                for certificate in &checked.certificates {
                    match certificate.wrong.as_slice() {
                        [] => text.push_str(&format!("  {}: ok\n", certificate.path)),
                        wrong => {
                            text.push_str(&format!(
                                "  {}: {}\n",
                                certificate.path,
                                wrong.join("; ")
                            ));
                        }
                    }
                }
                context.print(&text)?;
            }
        }

        Ok(if checked.has_problems() {
            ExitKind::Failed.code()
        } else {
            0
        })
    })
}
