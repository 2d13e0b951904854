//! `kopsrun backup prune`: removes old sets.

use super::fail_if_unlisted;
use crate::backup::retention::{RetentionDecision, RetentionPolicy};
use crate::cli::block_on;
use crate::cli::context::CommandContext;
use crate::cli::failure::{CliFailure, ExitKind};
use crate::cli::operation_args::OperationArgs;
use crate::cli::run_record;
use crate::cli::shared_args::OutputFormat;
use crate::journal::{
    EventRecord, EventSink, LockHolder, RecordedRun, RunEnd, RunEvent, RunMeta, is_disk_full,
};
use crate::output::table::TextTable;
use crate::tools::backup::prune::{self, PrunePlan, PruneResult};
use clap::Args;

const EXAMPLES: &str = "\
Examples:
  kopsrun backup prune -i inventory.yml --keep last=3,daily=7,weekly=4,monthly=12 --plan
  kopsrun backup prune -i inventory.yml --keep daily=14,verified=3

The newest set of each hour, day, week and month is kept, for the given number
of periods. Periods without a set are not counted.

Sets of other clusters and the newest verified sets are always kept. Nothing is
removed while fewer sets are verified than `verified` says (see
`kopsrun backup drill`).

The policy is applied to each store separately. If a store refuses to remove a
set (for example, a bucket with object lock), the set stays and is reported.";

/// Remove old backup sets according to a retention policy
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct PruneBackupsArgs {
    /// How many sets to keep, such as last=3,daily=14,monthly=12
    ///
    /// The counts are last, hourly, daily, weekly, monthly and verified. The default of verified is 1.
    #[arg(long, value_name = "POLICY")]
    pub(super) keep: RetentionPolicy,
    /// Show what would be removed without removing it
    #[arg(long)]
    pub(super) plan: bool,
    #[command(flatten)]
    pub(super) operation: OperationArgs,
}

/// Runs the command. `arguments` are for the run record, and empty within `backup create`.
pub(super) fn run(
    args: &PruneBackupsArgs,
    arguments: &[String],
    context: &CommandContext,
) -> Result<u8, CliFailure> {
    let site = args.operation.site(context)?;
    block_on(context, async {
        let (all, listing_errors) = prune::plan_prune(&site, &args.keep).await?;
        show(&all, context)?;
        let nothing = all
            .iter()
            .all(|pruning| pruning.sets_to_remove().next().is_none());
        if args.plan || nothing {
            return fail_if_unlisted(listing_errors);
        }

        let sources = context.named_sources(&args.operation.hosts);
        let meta = run_record::describe_run("backup prune", arguments, &sources, context);
        let begin =
            || run_record::create_unless_full(meta.clone(), &args.operation.records, context);
        let record = begin()?;
        let removed = prune::remove(&site, &all, &LockHolder::from_run(&meta)).await;
        // A full disk may have room for the record now.
        let record = record.or_else(|| begin().ok().flatten());

        let (end, exit_code, message) = match &removed {
            Ok(places) => {
                let (is_all_removed, lines) = describe_removed(places);
                if is_all_removed {
                    (RunEnd::Done, 0, lines)
                } else {
                    (RunEnd::Failed, ExitKind::Failed.code(), lines)
                }
            }
            Err(why) => (RunEnd::Failed, ExitKind::Failed.code(), why.message.clone()),
        };

        let finished = RunEvent::RunFinished {
            end,
            exit_code,
            message: Some(message),
            next: Vec::new(),
            commands: None,
        };
        if let Some(record) = &record {
            crate::step_engine::shared_history::share_end(&site, record, Some(&finished), record)
                .await;
        }
        report_end(finished, record, &meta, context)?;
        fail_if_unlisted(listing_errors)?;
        Ok(exit_code)
    })
}

/// Prints the end of the run, and records it unless the disk is full.
fn report_end(
    event: RunEvent,
    record: Option<RecordedRun>,
    meta: &RunMeta,
    context: &CommandContext,
) -> Result<(), CliFailure> {
    let Some(record) = record else {
        run_record::observe_without_record(meta, context)?(&EventRecord {
            seq: 0,
            time: jiff::Timestamp::now(),
            event,
        });
        return Ok(());
    };
    match record.emit_synced(event) {
        Err(error) if !is_disk_full(&error) => Err(run_record::unwritable(error)),
        _ => Ok(()),
    }
}

/// Returns whether no removal was refused, and a description of the removed and the refused sets of
/// each location.
fn describe_removed(places: &[PruneResult]) -> (bool, String) {
    let mut lines = Vec::new();
    for place in places {
        let from = match place.place.as_str() {
            "here" => String::new(),
            store => format!(" from {store}"),
        };
        if !place.names.is_empty() {
            lines.push(format!("removed {}{from}", place.names.join(", ")));
        }
        if !place.refused.is_empty() {
            lines.push(format!("NOT REMOVED: {}", place.refused.join("; ")));
        }
    }
    (
        places.iter().all(|p| p.refused.is_empty()),
        lines.join("; "),
    )
}

/// Prints for each set in each location whether it is kept or removed, and why.
fn show(all: &[PrunePlan], context: &CommandContext) -> Result<(), CliFailure> {
    let word = |fate: &RetentionDecision| match fate {
        RetentionDecision::Keep(_) | RetentionDecision::Foreign => "keep",
        RetentionDecision::Remove => "REMOVE",
    };
    let rows = all.iter().flat_map(|pruning| {
        pruning.sets().map(move |(set, fate)| {
            let name = &set.manifest.set;
            let why = match fate {
                RetentionDecision::Keep(reasons) => reasons.join(", "),
                RetentionDecision::Remove => String::new(),
                RetentionDecision::Foreign => {
                    let found = pruning.foreign.iter().find(|(set, _)| set == name);
                    found.map_or_else(String::new, |(_, why)| {
                        format!("belongs to another cluster: {why}")
                    })
                }
            };
            let proof = match set.read_verification() {
                Some(_) => "VERIFIED",
                None => "unverified",
            };
            (
                name.clone(),
                pruning.location_listing.place(),
                proof,
                word(fate),
                why,
            )
        })
    });

    if context.format == OutputFormat::Json {
        let rows: Vec<_> = rows
            .map(|(set, place, state, fate, why)| {
                serde_json::json!({ "set": set, "place": place, "state": state, "fate": fate.to_lowercase(), "why": why })
            })
            .collect();
        return context.print_json(&rows.into());
    }

    let mut table = TextTable::new(["SET", "LOCATION", "STATE", "ACTION", "REASON"]);
    for (set, place, state, fate, why) in rows {
        table.row([
            set,
            place.to_owned(),
            state.to_owned(),
            fate.to_owned(),
            why,
        ]);
    }

    let mut text = table.text();
    for pruning in all {
        for (name, _) in &pruning.location_listing.found.damaged {
            text.push_str(&format!(
                "{name} ({}) can't be read and is kept\n",
                pruning.location_listing.place()
            ));
        }
    }
    if all
        .iter()
        .all(|pruning| pruning.sets_to_remove().next().is_none())
    {
        text.push_str("nothing to remove\n");
    }
    context.print(&text)
}
