//! `kopsrun node diff`: how two nodes differ.

use crate::cli::block_on;
use crate::cli::context::CommandContext;
use crate::cli::failure::{CliFailure, ExitKind};
use crate::cli::operation_args::OperationArgs;
use crate::cli::shared_args::OutputFormat;
use crate::operations::facts::template::diff::diff_nodes;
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
        let found = diff_nodes(&site, hosts).await?;
        match context.format {
            OutputFormat::Json => {
                context.print_json(&json!({ "nodes": hosts, "differences": found }))?;
            }
            OutputFormat::Text => {
                for one in &found {
                    let ([node, peer], [own, other]) = (hosts, &one.values);
                    context.print(&format!(
                        "{}\n  {node}: {own}\n  {peer}: {other}\n",
                        one.what
                    ))?;
                }
            }
        }
        Ok(if found.is_empty() {
            0
        } else {
            ExitKind::Failed.code()
        })
    })
}
