//! `kopsrun etcd members|add|remove|promote|move-leader|defrag|compact|alarms|hashkv|quorum`.

use super::status::read_status;
use crate::cli::block_on;
use crate::cli::context::CommandContext;
use crate::cli::failure::{CliFailure, ExitKind};
use crate::cli::operation_args::OperationArgs;
use crate::cli::run_record;
use crate::cli::shared_args::OutputFormat;
use crate::cluster::etcd::quorum::{VoterCount, replacement};
use crate::journal::{EventSink, LockHolder, RunEnd, RunEvent};
use crate::operations::etcd::members::{self, MemberChange};
use crate::operations::wording::count_of;
use crate::output::color::LineTone;
use crate::output::report::ReportText;
use crate::output::table::TextTable;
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

/// List the etcd members, as confirmed by a quorum
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  kopsrun etcd members -i inventory.yml")]
pub(super) struct MembersArgs {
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

/// Name of a member, or its id as `etcd members` shows it.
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

/// Show or disarm etcd alarms
///
/// The exit code is 2 if an alarm is active. Fix the cause of an alarm before you use --disarm.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  kopsrun etcd alarms -i inventory.yml --disarm")]
pub(super) struct AlarmsArgs {
    /// Disarm NOSPACE alarms if all databases are below 90% of their quota
    #[arg(long)]
    disarm: bool,
    /// Also disarm CORRUPT alarms
    #[arg(long, requires = "disarm")]
    corrupt: bool,
    #[command(flatten)]
    common: MemberChangeArgs,
}

/// Compare the data hashes of all members
///
/// The exit code is 2 if they differ.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  kopsrun etcd hashkv -i inventory.yml")]
pub(super) struct HashKvArgs {
    #[command(flatten)]
    operation: OperationArgs,
}

/// Show the failure tolerance, now and during a replacement
#[derive(Debug, Args)]
#[command(
    after_help = "Examples:\n  kopsrun etcd quorum -i inventory.yml\n  kopsrun etcd quorum -i inventory.yml --crashes 2"
)]
pub(super) struct QuorumArgs {
    /// Check every combination of up to N failed members
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u8).range(1..=4))]
    crashes: u8,
    #[command(flatten)]
    operation: OperationArgs,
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

pub(super) fn alarms(args: &AlarmsArgs, context: &CommandContext) -> Result<u8, CliFailure> {
    if args.disarm {
        let member_change = MemberChange::Disarm {
            corrupt: args.corrupt,
        };
        return change("etcd alarms", member_change, &args.common, context);
    }
    let site = args.common.operation.site(context)?;
    block_on(context, async {
        let alarms = read_status(&site, context).await?.view.alarms;
        match context.format {
            OutputFormat::Json => context.print_json(&serde_json::json!(alarms))?,
            OutputFormat::Text => context.print(&match alarms.as_slice() {
                [] => "no alarms\n".to_owned(),
                all => format!("{}\n", all.join("\n")),
            })?,
        }
        Ok(if alarms.is_empty() {
            0
        } else {
            ExitKind::Failed.code()
        })
    })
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

pub(super) fn list(args: &MembersArgs, context: &CommandContext) -> Result<u8, CliFailure> {
    let site = args.operation.site(context)?;
    block_on(context, async {
        let view = read_status(&site, context).await?.view;
        let members: Vec<_> = view.members.iter().map(|s| &s.member).collect();
        if context.format == OutputFormat::Json {
            let document = serde_json::to_value(&members).map_err(CliFailure::internal)?;
            context.print_json(&document)?;
            return Ok(0);
        }
        let mut table = TextTable::new(["MEMBER", "ID", "VOTER", "PEER URLS", "CLIENT URLS"]);
        for member in members {
            table.row([
                member.label().to_owned(),
                format!("{:x}", member.id),
                if member.learner { "learner" } else { "yes" }.to_owned(),
                member.peer_urls.join(","),
                member.client_urls.join(","),
            ]);
        }
        let mut report = ReportText::default();
        report.table(&table);
        if view.stale {
            let text = "this list is not confirmed by a quorum and may be out of date";
            report.line(LineTone::ATTENTION, text);
        }
        context.print_report(&report)?;
        Ok(0)
    })
}

pub(super) fn hashkv(args: &HashKvArgs, context: &CommandContext) -> Result<u8, CliFailure> {
    let site = args.operation.site(context)?;
    block_on(context, async {
        let (revision, same, lines) = members::compare_hashes(&site).await?;
        let verdict = match same {
            true => "the same data",
            false => "DIFFERENT DATA",
        };
        match context.format {
            OutputFormat::Json => context.print_json(&serde_json::json!({
                "revision": revision, "same": same, "members": lines,
            }))?,
            OutputFormat::Text => context.print(&format!(
                "{}\n{verdict} at revision {revision}\n",
                lines.join("\n")
            ))?,
        }
        Ok(if same { 0 } else { ExitKind::Failed.code() })
    })
}

pub(super) fn quorum(args: &QuorumArgs, context: &CommandContext) -> Result<u8, CliFailure> {
    let site = args.operation.site(context)?;
    block_on(context, async {
        let view = read_status(&site, context).await?.view;
        let voters = view.voters();
        let healthy: Vec<&str> = view
            .members
            .iter()
            .filter(|s| s.healthy() && !s.member.learner)
            .map(|s| s.member.label())
            .collect();
        let fatal = fatal(&healthy, voters, usize::from(args.crashes));
        if context.format == OutputFormat::Json {
            context.print_json(&serde_json::json!({
                "voters": voters.total, "healthy": voters.healthy, "quorum": voters.quorum(),
                "tolerance": voters.tolerance(), "fatal_crashes": fatal,
            }))?;
        } else {
            context.print_report(&draw_quorum(voters, &fatal, args.crashes))?;
        }
        Ok(if voters.has_quorum() {
            0
        } else {
            ExitKind::Failed.code()
        })
    })
}

/// The smallest sets of members whose crash costs the majority, of up to `most` members.
fn fatal(healthy: &[&str], voters: VoterCount, most: usize) -> Vec<String> {
    let mut found: Vec<Vec<usize>> = Vec::new();
    for set in 0u32..1 << healthy.len().min(20) {
        let members: Vec<usize> = (0..healthy.len()).filter(|i| set >> i & 1 == 1).collect();
        let then = VoterCount {
            healthy: voters.healthy - members.len(),
            ..voters
        };
        if members.len() <= most && !then.has_quorum() {
            found.push(members);
        }
    }
    let smallest = found.iter().map(Vec::len).min().unwrap_or_default();
    found.retain(|set| set.len() == smallest);
    let names = |set: &Vec<usize>| {
        set.iter()
            .map(|&i| healthy[i])
            .collect::<Vec<_>>()
            .join(" + ")
    };
    found.iter().map(names).filter(|n| !n.is_empty()).collect()
}

fn draw_quorum(voters: VoterCount, fatal: &[String], crashes: u8) -> ReportText {
    let describe = |voters: VoterCount| {
        let (healthy, all) = (voters.healthy, count_of(voters.total, "voter"));
        let count = format!("{healthy} of {all} healthy, {} needed", voters.quorum());
        match voters.tolerance() {
            ..0 => (LineTone::Bad, format!("{count}: QUORUM IS LOST")),
            0 => (LineTone::ATTENTION, format!("{count}, 0 more may fail")),
            spare => (LineTone::Good, format!("{count}, {spare} more may fail")),
        }
    };
    let mut report = ReportText::default();
    let (tone, text) = describe(voters);
    report.line(tone, &format!("now: {text}"));
    if !voters.has_quorum() {
        report.line(
            LineTone::Plain,
            "recover with the least data loss: kopsrun recover",
        );
        return report;
    }
    let outlook = match fatal {
        [] => format!("the quorum survives the failure of any {crashes} of the healthy members"),
        fatal => format!("the quorum is lost if these fail: {}", fatal.join(", ")),
    };
    report.line(LineTone::Plain, &outlook);
    report.line(LineTone::Plain, "after each step of a member replacement:");
    let dead = voters.dead() > 0;
    let mut now = voters;
    for change in replacement(dead, dead) {
        let lead = vec![(LineTone::Plain, format!("  {:<24}", change.to_string()))];
        match now.step(*change) {
            Ok(then) => now = then,
            Err(why) => {
                report.paragraph(lead, LineTone::Bad, &format!("refused: {why}"));
                break;
            }
        }
        let (tone, text) = describe(now);
        report.paragraph(lead, tone, &text);
    }
    report
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn crashes_that_cost_the_quorum_are_found() {
        let names = ["a", "b", "c", "d", "e"];
        for total in 1..=5usize {
            for healthy in 0..=total {
                let voters = VoterCount {
                    total,
                    healthy,
                    learners: 0,
                };
                for most in 1..=3 {
                    let found = fatal(&names[..healthy], voters, most);
                    // Needed to lose it: one more than may fail.
                    let needed = usize::try_from(voters.tolerance() + 1).unwrap_or_default();
                    let there = (1..=most).contains(&needed);
                    assert_eq!(!found.is_empty(), there, "{healthy} of {total}, {most}");
                }
            }
        }
    }
}
