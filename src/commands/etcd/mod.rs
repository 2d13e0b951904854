//! `kopsrun etcd`: inspects etcd, changes its members and frees database space.

pub(super) mod members;
mod status;
mod tolerance;
mod upgrade;

use crate::cli::context::CommandContext;
use crate::cli::failure::CliFailure;
use clap::{Args, Subcommand};

/// Inspect and maintain etcd
///
/// If etcd is down or has lost its quorum, use `kopsrun recover`. For a snapshot, use `kopsrun backup create`.
#[derive(Debug, Args)]
pub(crate) struct EtcdArgs {
    #[command(subcommand)]
    verb: EtcdCommand,
}

#[derive(Debug, Subcommand)]
enum EtcdCommand {
    Status(status::StatusArgs),
    Add(members::AddMemberArgs),
    /// Promote a learner to a voter once it has caught up
    #[command(after_help = "Examples:\n  kopsrun etcd promote node4 -i inventory.yml")]
    Promote(members::MemberNameArgs),
    /// Transfer the leadership to a member
    #[command(after_help = "Examples:\n  kopsrun etcd move-leader node2 -i inventory.yml")]
    MoveLeader(members::MemberNameArgs),
    /// Remove a member, if the quorum allows it
    ///
    /// The member's data stays on its disk.
    #[command(
        after_help = "Examples:\n  kopsrun etcd remove node3 -i inventory.yml\n  kopsrun etcd remove 8e9e05c52164694d -i inventory.yml"
    )]
    Remove(members::MemberNameArgs),
    Compact(members::CompactArgs),
    Defrag(members::DefragArgs),
    /// Clear a NOSPACE alarm: compact, defragment and disarm
    ///
    /// Compacts all history and defragments every member.
    #[command(after_help = "Examples:\n  kopsrun etcd reclaim -i inventory.yml")]
    Reclaim(members::MemberChangeArgs),
    Disarm(members::DisarmArgs),
    Upgrade(upgrade::EtcdUpgradeArgs),
}

pub(super) fn run(args: &EtcdArgs, context: &CommandContext) -> Result<u8, CliFailure> {
    match &args.verb {
        EtcdCommand::Status(args) => status::run(args, context),
        EtcdCommand::Add(args) => members::add(args, context),
        EtcdCommand::Promote(args) => members::promote(args, context),
        EtcdCommand::MoveLeader(args) => members::move_leader(args, context),
        EtcdCommand::Remove(args) => members::remove(args, context),
        EtcdCommand::Compact(args) => members::compact(args, context),
        EtcdCommand::Defrag(args) => members::defrag(args, context),
        EtcdCommand::Reclaim(args) => members::reclaim(args, context),
        EtcdCommand::Disarm(args) => members::disarm(args, context),
        EtcdCommand::Upgrade(args) => upgrade::run(args, context),
    }
}
