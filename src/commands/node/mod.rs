//! `kopsrun node`: all commands that work on single nodes.

mod diff;
pub(super) mod drain;
pub(super) mod edit;

use super::{add_node, remove_node, replace_node};
use crate::cli::context::CommandContext;
use crate::cli::failure::CliFailure;
use clap::{Args, Subcommand};

/// Add, replace, remove, compare, drain, label and taint nodes
#[derive(Debug, Args)]
pub(crate) struct NodeArgs {
    #[command(subcommand)]
    verb: NodeCommand,
}

#[derive(Debug, Subcommand)]
enum NodeCommand {
    Add(add_node::AddNode),
    Replace(replace_node::ReplaceNode),
    Remove(remove_node::RemoveNode),
    /// Mark nodes as unschedulable
    ///
    /// Your user name is recorded on the nodes.
    Cordon(edit::NodesArgs),
    /// Mark nodes as schedulable again
    Uncordon(edit::NodesArgs),
    Diff(diff::DiffNodesArgs),
    Drain(drain::DrainArgs),
    Label(edit::LabelArgs),
    Taint(edit::TaintArgs),
}

pub(super) fn run(args: &NodeArgs, context: &CommandContext) -> Result<u8, CliFailure> {
    match &args.verb {
        NodeCommand::Add(args) => add_node::run(args, context),
        NodeCommand::Replace(args) => replace_node::run(args, context),
        NodeCommand::Remove(args) => remove_node::run(args, context),
        NodeCommand::Cordon(args) => edit::cordon(args, true, context),
        NodeCommand::Uncordon(args) => edit::cordon(args, false, context),
        NodeCommand::Diff(args) => diff::run(args, context),
        NodeCommand::Drain(args) => drain::run(args, context),
        NodeCommand::Label(args) => edit::label(args, context),
        NodeCommand::Taint(args) => edit::taint(args, context),
    }
}
