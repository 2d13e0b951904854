//! `kopsrun node diff`: shows the differences between two nodes.

use crate::cli::block_on;
use crate::cli::context::CommandContext;
use crate::cli::failure::{CliFailure, ExitKind};
use crate::cli::operation_args::OperationArgs;
use crate::cli::shared_args::OutputFormat;
use crate::facts::template::diff::diff_nodes;
use clap::Args;
use serde_json::json;

const EXAMPLES: &str = "\
Examples:
  kopsrun node diff node4 node5 -i inventory.yml

Exit code 0: the nodes are alike, and nothing is printed.
Exit code 2: they differ.";

/// Compare the software and the settings of two nodes
///
/// Compares programs, packages, units, flags, files and kernel settings. Each node's own name, address and certificates are left out.
/// Values that may be secret are not shown.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct DiffNodesArgs {
    /// Inventory name of the node
    node: String,
    /// Inventory name of the node to compare it with
    peer: String,
    #[command(flatten)]
    operation: OperationArgs,
}

pub(super) fn run(args: &DiffNodesArgs, context: &CommandContext) -> Result<u8, CliFailure> {
    let site = args.operation.site(context)?;
    let hosts = [args.node.as_str(), &args.peer];

    block_on(context, async {
        let differences = diff_nodes(&site, hosts).await?;
        match context.format {
            OutputFormat::Json => {
                context.print_json(&json!({ "nodes": hosts, "differences": differences }))?;
            }
            OutputFormat::Text => {
                let [node, peer] = hosts;
                for difference in &differences {
                    let [node_value, peer_value] = &difference.values;
                    context.print(&format!(
                        "{}\n  {node}: {node_value}\n  {peer}: {peer_value}\n",
                        difference.what
                    ))?;
                }
            }
        }

        Ok(if differences.is_empty() {
            0
        } else {
            ExitKind::Failed.code()
        })
    })
}
