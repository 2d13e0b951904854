//! `kopsrun node`: changes and compares nodes that stay in the cluster.

mod diff;
mod drain;
mod edit;
mod fence;

use crate::cli::context::CommandContext;
use crate::cli::failure::CliFailure;
use clap::{Args, Subcommand};

/// Cordon, drain, fence, label, taint and compare nodes
#[derive(Debug, Args)]
pub(crate) struct NodeArgs {
    #[command(subcommand)]
    verb: NodeCommand,
}

#[derive(Debug, Subcommand)]
enum NodeCommand {
    /// Mark nodes as unschedulable
    ///
    /// Your user name is recorded on the nodes.
    Cordon(edit::NodesArgs),
    /// Mark nodes as schedulable again
    Uncordon(edit::NodesArgs),
    Diff(diff::DiffNodesArgs),
    Drain(drain::DrainArgs),
    /// Power a node off, so that its pods and volumes move
    Fence(fence::FenceArgs),
    /// Power a fenced node on, and put it back into service
    Unfence(fence::FenceArgs),
    Label(edit::LabelArgs),
    Taint(edit::TaintArgs),
}

pub(super) fn run(args: &NodeArgs, context: &CommandContext) -> Result<u8, CliFailure> {
    match &args.verb {
        NodeCommand::Cordon(args) => edit::cordon(args, true, context),
        NodeCommand::Uncordon(args) => edit::cordon(args, false, context),
        NodeCommand::Diff(args) => diff::run(args, context),
        NodeCommand::Drain(args) => drain::run(args, context),
        NodeCommand::Fence(args) => fence::run(args, true, context),
        NodeCommand::Unfence(args) => fence::run(args, false, context),
        NodeCommand::Label(args) => edit::label(args, context),
        NodeCommand::Taint(args) => edit::taint(args, context),
    }
}
