//! `kopsrun etcd add|remove|promote|move-leader|defrag|compact|reclaim|disarm`.

use crate::cli::context::CommandContext;
use crate::cli::failure::CliFailure;
use crate::cli::operation_args::OperationArgs;
use crate::cli::plan_args::PlanArgs;
use crate::steps::members::MemberChange;
use clap::Args;

/// What every change takes.
#[derive(Debug, Args)]
pub(crate) struct MemberChangeArgs {
    #[command(flatten)]
    planning: PlanArgs,
    #[command(flatten)]
    operation: OperationArgs,
}

/// Add a learner by its peer URL
///
/// You must prepare the machine and start etcd on it yourself. `kopsrun replace-node` does all of that for you.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  kopsrun etcd add https://10.0.0.14:2380 -i inventory.yml")]
pub(super) struct AddMemberArgs {
    /// Peer URL, such as https://ADDRESS:2380
    url: String,
    #[command(flatten)]
    common: MemberChangeArgs,
}

/// Name of a member, or its id as `etcd status` shows it.
#[derive(Debug, Args)]
pub(super) struct MemberNameArgs {
    /// Member name or id
    member: String,
    #[command(flatten)]
    common: MemberChangeArgs,
}

/// Defragment the members one at a time, the leader last
#[derive(Debug, Args)]
#[command(
    after_help = "Examples:\n  kopsrun etcd defrag -i inventory.yml --free 30\n\nA member does not answer requests while it is defragmented.\nAll other members must therefore be healthy.\nDuring a NOSPACE alarm, --free is ignored: etcd then reports outdated free space."
)]
pub(super) struct DefragArgs {
    /// Defragment only this member
    member: Option<String>,
    /// Defragment only databases with at least this much free space
    #[arg(long, value_name = "PERCENT", default_value_t = 20, value_parser = clap::value_parser!(u8).range(0..=100))]
    free: u8,
    #[command(flatten)]
    common: MemberChangeArgs,
}

/// Compact the key history, keeping the latest revisions
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  kopsrun etcd compact -i inventory.yml --keep-revisions 10000")]
pub(super) struct CompactArgs {
    /// Keep the last N revisions
    #[arg(long, value_name = "N", default_value_t = 10_000)]
    keep_revisions: i64,
    #[command(flatten)]
    common: MemberChangeArgs,
}

/// Clear etcd alarms whose cause is fixed
///
/// A NOSPACE alarm is disarmed only if all databases are below 90% of their quota. `kopsrun etcd status` shows the alarms.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  kopsrun etcd disarm -i inventory.yml")]
pub(super) struct DisarmArgs {
    /// Also disarm CORRUPT alarms
    #[arg(long)]
    corrupt: bool,
    #[command(flatten)]
    common: MemberChangeArgs,
}

pub(super) fn add(args: &AddMemberArgs, context: &CommandContext) -> Result<u8, CliFailure> {
    args.common
        .execute(MemberChange::Add(args.url.clone()), context)
}

pub(super) fn remove(args: &MemberNameArgs, context: &CommandContext) -> Result<u8, CliFailure> {
    let member_change = MemberChange::Remove(args.member.clone());
    args.common.execute(member_change, context)
}

pub(super) fn promote(args: &MemberNameArgs, context: &CommandContext) -> Result<u8, CliFailure> {
    let member_change = MemberChange::Promote(args.member.clone());
    args.common.execute(member_change, context)
}

pub(super) fn move_leader(
    args: &MemberNameArgs,
    context: &CommandContext,
) -> Result<u8, CliFailure> {
    let member_change = MemberChange::MoveLeader(args.member.clone());
    args.common.execute(member_change, context)
}

pub(super) fn defrag(args: &DefragArgs, context: &CommandContext) -> Result<u8, CliFailure> {
    let member_change = MemberChange::Defragment {
        member: args.member.clone(),
        free: args.free,
    };
    args.common.execute(member_change, context)
}

pub(super) fn compact(args: &CompactArgs, context: &CommandContext) -> Result<u8, CliFailure> {
    let member_change = MemberChange::Compact {
        keep: args.keep_revisions,
    };
    args.common.execute(member_change, context)
}

pub(super) fn reclaim(args: &MemberChangeArgs, context: &CommandContext) -> Result<u8, CliFailure> {
    args.execute(MemberChange::Reclaim {}, context)
}

pub(super) fn disarm(args: &DisarmArgs, context: &CommandContext) -> Result<u8, CliFailure> {
    let corrupt = args.corrupt;
    args.common
        .execute(MemberChange::Disarm { corrupt }, context)
}

impl MemberChangeArgs {
    fn execute(&self, change: MemberChange, context: &CommandContext) -> Result<u8, CliFailure> {
        let mode = self.planning.mode();
        let site = self.planning.site(&self.operation, context)?;
        self.operation.execute(change, mode, &site, context)
    }
}
