//! `kopsrun etcd add|remove|promote|move-leader|defrag|compact|reclaim|disarm`.

use crate::cli::block_on;
use crate::cli::context::CommandContext;
use crate::cli::failure::{CliFailure, ExitKind};
use crate::cli::operation_args::OperationArgs;
use crate::cli::run_record;
use crate::journal::{EventSink, LockHolder, RunEnd, RunEvent};
use crate::operations::etcd::members::{self, MemberChange};
use clap::Args;

/// What every change takes.
#[derive(Debug, Args)]
pub(crate) struct MemberChangeArgs {
    /// Show what would be done without changing anything
    #[arg(short = 'C', long, visible_alias = "dry-run")]
    pub(crate) check: bool,
    /// Do not ask for confirmation
    #[arg(short, long)]
    pub(crate) yes: bool,
    #[command(flatten)]
    pub(crate) operation: OperationArgs,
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
pub(super) struct OfMember {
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
#[command(after_help = "Examples:\n  kopsrun etcd compact -i inventory.yml --keep 10000")]
pub(super) struct CompactArgs {
    /// Keep the last N revisions
    #[arg(long, value_name = "N", default_value_t = 10_000)]
    keep: i64,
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
    change(
        "etcd add",
        MemberChange::Add(args.url.clone()),
        &args.common,
        context,
    )
}

pub(super) fn remove(args: &OfMember, context: &CommandContext) -> Result<u8, CliFailure> {
    let member_change = MemberChange::Remove(args.member.clone());
    change("etcd remove", member_change, &args.common, context)
}

pub(super) fn promote(args: &OfMember, context: &CommandContext) -> Result<u8, CliFailure> {
    let member_change = MemberChange::Promote(args.member.clone());
    change("etcd promote", member_change, &args.common, context)
}

pub(super) fn move_leader(args: &OfMember, context: &CommandContext) -> Result<u8, CliFailure> {
    let member_change = MemberChange::MoveLeader(args.member.clone());
    change("etcd move-leader", member_change, &args.common, context)
}

pub(super) fn defrag(args: &DefragArgs, context: &CommandContext) -> Result<u8, CliFailure> {
    let member_change = MemberChange::Defragment {
        member: args.member.clone(),
        free: args.free,
    };
    change("etcd defrag", member_change, &args.common, context)
}

pub(super) fn compact(args: &CompactArgs, context: &CommandContext) -> Result<u8, CliFailure> {
    let member_change = MemberChange::Compact { keep: args.keep };
    change("etcd compact", member_change, &args.common, context)
}

pub(super) fn reclaim(args: &MemberChangeArgs, context: &CommandContext) -> Result<u8, CliFailure> {
    change("etcd reclaim", MemberChange::Reclaim, args, context)
}

pub(super) fn disarm(args: &DisarmArgs, context: &CommandContext) -> Result<u8, CliFailure> {
    let member_change = MemberChange::Disarm {
        corrupt: args.corrupt,
    };
    change("etcd disarm", member_change, &args.common, context)
}

/// Judge, show, ask, do.
pub(crate) fn change(
    verb: &str,
    member_change: MemberChange,
    common: &MemberChangeArgs,
    context: &CommandContext,
) -> Result<u8, CliFailure> {
    let operation = &common.operation;
    let site = operation.site(context)?;
    let sources = context.sources(&operation.hosts)?;
    let run = run_record::create(verb, &context.typed, &sources, &operation.records, context)?;
    block_on(context, async {
        let prepared = members::prepare(&site, member_change, &run).await;
        if let Some(prepared) = prepared.as_ref().ok().filter(|one| !one.plan.is_empty()) {
            let plan = RunEvent::Plan {
                title: format!("Plan for {verb}"),
                notes: prepared.plan.clone(),
                steps: Vec::new(),
            };
            run.emit_synced(plan).map_err(run_record::unwritable)?;
        }
        let (end, exit_code, message, next) = match prepared {
            Err(why) => (RunEnd::Refused, 5, why.message, why.hints),
            Ok(prepared) if prepared.plan.is_empty() => {
                (RunEnd::Done, 0, "nothing to do".to_owned(), Vec::new())
            }
            Ok(_) if common.check => {
                let text = "plan only; nothing was changed".to_owned();
                (RunEnd::Done, 0, text, Vec::new())
            }
            Ok(prepared) => {
                let plan = prepared.plan.clone();
                if common.yes || site.confirm("Apply this change?".to_owned(), plan).await {
                    match prepared
                        .run(&site, &LockHolder::from_run(run.meta()), &run)
                        .await
                    {
                        Ok(done) => (RunEnd::Done, 0, done, Vec::new()),
                        Err(why) => (
                            RunEnd::Failed,
                            ExitKind::Failed.code(),
                            why.message,
                            why.hints,
                        ),
                    }
                } else {
                    let text = "not confirmed (--yes skips the confirmation)".to_owned();
                    (RunEnd::Refused, 5, text, Vec::new())
                }
            }
        };
        run.emit_synced(RunEvent::RunFinished {
            end,
            exit_code,
            message: Some(message),
            next,
        })
        .map_err(run_record::unwritable)?;
        Ok(exit_code)
    })
}
