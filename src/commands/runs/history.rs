//! Puts this controller's runs and the shared history together, for the commands of `kopsrun runs`.

use crate::cli::context::CommandContext;
use crate::cli::failure::{CliFailure, ExitKind};
use crate::cli::operation_args::OperationArgs;
use crate::cli::shared_args::OutputFormat;
use crate::cli::{block_on, run_record};
use crate::facts::cluster_identity::{cluster_runs, inventory_key};
use crate::journal::{self, LoadError, RunEnd, RunError, RunState, RunSummary};
use crate::step_engine::cluster_site::ClusterSite;
use crate::step_engine::groups;
use crate::step_engine::hint::suggest_command;
use crate::step_engine::run_identity::RunIdentity;
use crate::step_engine::shared_history::{
    self, ClusterMarks, HistoryPart, RunEntry, SharedHistory,
};
use crate::step_engine::wording::list_some;
use jiff::Timestamp;
use std::collections::BTreeSet;
use std::ops::Range;
use std::time::Duration;

const ALL_TIMES: Range<Timestamp> = Timestamp::UNIX_EPOCH..Timestamp::MAX;

/// The runs that a command shows.
#[derive(Default)]
pub(super) struct RunListing {
    /// The oldest first.
    pub runs: Vec<RunSummary>,
    pub history: SharedHistory,
    /// True if the runs of other controllers were asked for.
    pub is_shared: bool,
    /// The reason why the runs of other controllers are unknown.
    pub gap: Option<String>,
    /// The control-plane and etcd hosts of the cluster.
    pub servers: Vec<String>,
    /// The ids of the runs that have a record on this controller.
    own: BTreeSet<String>,
}

impl RunListing {
    /// Reads the runs that `kopsrun runs` lists. Only `-i` or `since` make it ask a host or a store.
    pub(super) fn read(
        operation: &OperationArgs,
        since: Option<Duration>,
        context: &CommandContext,
    ) -> Result<Self, CliFailure> {
        if since.is_none() && operation.hosts.inventory.is_empty() && operation.stores.is_empty() {
            let runs = journal::list(&run_record::root(&operation.records, context))?;
            return Ok(Self {
                own: runs.iter().map(|run| run.meta.id.clone()).collect(),
                runs,
                ..Self::default()
            });
        }

        let first = since.map_or(ALL_TIMES.start, |time| Timestamp::now() - time);
        let period = first.max(ALL_TIMES.start)..Timestamp::MAX;
        let mut listing = Self::read_history(operation, &[HistoryPart::Changes], &period, context)?;
        let mut runs = std::mem::take(&mut listing.runs);
        if since.is_some() {
            runs.retain(|run| listing.find_entry(run).is_some());
        }

        let remote = listing.history.entries.iter();
        let remote = remote.filter(|entry| !listing.own.contains(&entry.meta.id));
        runs.extend(remote.map(RunEntry::to_summary));
        runs.sort_by_key(|run| run.meta.started);
        Ok(Self { runs, ..listing })
    }

    /// Reads these `parts` of the cluster's history. [`Self::runs`] gets only this controller's runs.
    pub(super) fn read_history(
        operation: &OperationArgs,
        parts: &[HistoryPart],
        period: &Range<Timestamp>,
        context: &CommandContext,
    ) -> Result<Self, CliFailure> {
        let root = run_record::root(&operation.records, context);
        let mut listing = Self {
            is_shared: true,
            ..Self::default()
        };
        if context.named_sources(&operation.hosts).is_empty() && operation.stores.is_empty() {
            listing.runs = journal::list_since(&root, period.start)?;
            listing.gap = Some(
                "these are only this controller's runs; for those of others, add -i".to_owned(),
            );
        } else {
            let site = operation.site(context)?.for_report();
            block_on(context, async {
                let cluster = identify_cluster(&site).await;
                listing.runs = cluster_runs(&site, None, &cluster.identity);
                listing.history = shared_history::read_history(&site, cluster, parts, period).await;
                Ok(())
            })?;
            listing.servers = groups::servers(&site);
            if site.stores.is_empty() {
                let gap =
                    "these are only this controller's runs; a shared history needs kopsrun_stores";
                listing.gap = Some(gap.to_owned());
            } else if !listing.history.damaged.is_empty() {
                let ids = list_some(&listing.history.damaged);
                listing.gap = Some(format!(
                    "the stores have damaged entries, without a trusted signature, for {ids}"
                ));
            }
        }

        listing
            .runs
            .retain(|run| period.contains(&run.meta.started));
        listing.own = listing.runs.iter().map(|run| run.meta.id.clone()).collect();
        listing.history.add_own_runs(&root, &listing.runs, parts);
        Ok(listing)
    }

    pub(super) fn find_entry(&self, run: &RunSummary) -> Option<&RunEntry> {
        let entries = &self.history.entries;
        let index = entries.binary_search_by_key(&&run.meta.id, |entry| &entry.meta.id);
        entries.get(index.ok()?)
    }

    pub(super) fn describe_state(&self, run: &RunSummary) -> String {
        let is_own = self.own.contains(&run.meta.id);
        // The record of an overtaken run ends as failed, but its entry is as the run had left it.
        let entry = self.find_entry(run);
        let left = entry.map_or_else(|| run.clone(), RunEntry::to_summary);
        let dismissal = entry.and_then(|entry| entry.dismissal.as_ref());
        let state = match (self.history.find_finisher(&left), run.state) {
            _ if let Some(dismissal) = dismissal => format!("dismissed by {}", dismissal.by),
            (Some(later), _) => format!("finished by {}", later.name_author()),
            (None, RunState::Killed) if !is_own => "unfinished".to_owned(),
            (None, RunState::Killed) if run.meta.parent.is_none() => "killed: resume it".to_owned(),
            (None, state) => state.name().to_owned(),
        };
        if entry.is_some_and(|entry| entry.is_untrusted) {
            format!("{state}, NOT TRUSTED")
        } else {
            state
        }
    }

    /// Returns the time of the run's last own event, without a later dismissal or closing.
    pub(super) fn find_work_end(&self, run: &RunSummary) -> Timestamp {
        match self.find_entry(run) {
            Some(entry) if run.state == RunState::Ended(RunEnd::Failed) => {
                (entry.dismissal.as_ref()).map_or(entry.last, |dismissal| dismissal.stopped)
            }
            _ => run.last,
        }
    }

    /// Fails if a store or an entry can't be read. Call it after the other runs are printed.
    pub(super) fn fail_if_incomplete(&self) -> Result<u8, CliFailure> {
        if self.history.failures.is_empty() {
            return Ok(0);
        }
        let failures = self.history.failures.iter().cloned().map(CliFailure::from);
        Err(CliFailure::from_failures(ExitKind::Failed, failures))
    }
}

async fn identify_cluster(site: &ClusterSite) -> ClusterMarks {
    ClusterMarks::with_memory(site, RunIdentity::read_from_hosts(site).await)
}

/// Returns `id`. With `-i`, `last` becomes the id of this controller's last run with that inventory.
pub(super) fn resolve_last(
    id: &str,
    operation: &OperationArgs,
    context: &CommandContext,
) -> Result<String, CliFailure> {
    if id != "last" || operation.hosts.inventory.is_empty() {
        return Ok(id.to_owned());
    }
    let inventory = inventory_key(&context.named_sources(&operation.hosts));
    let runs = journal::list(&run_record::root(&operation.records, context))?;
    let last = runs.into_iter().rfind(|run| {
        run.meta.inventory.is_empty() || inventory_key(&run.meta.inventory) == inventory
    });
    last.map(|run| run.meta.id).ok_or_else(|| {
        CliFailure::new(
            ExitKind::Input,
            "this controller has no run with that inventory",
        )
        .hint(suggest_command("list the runs", "kopsrun runs"))
    })
}

/// Finds the run `id` in the shared history. `why` is the reason why this controller has no record of
/// it, and is returned if no other has one either.
pub(super) fn find_remote_run(
    id: &str,
    why: RunError,
    operation: &OperationArgs,
    context: &CommandContext,
) -> Result<(ClusterSite, RunEntry), CliFailure> {
    let is_unknown = matches!(why, RunError::Load(LoadError::NoSuchRun { .. }));
    if !is_unknown || context.named_sources(&operation.hosts).is_empty() {
        return Err(why.into());
    }
    let site = operation.site(context)?.for_report();
    if site.stores.is_empty() {
        return Err(why.into());
    }

    let mut history = block_on(context, async {
        let cluster = identify_cluster(&site).await;
        let parts = [HistoryPart::Changes];
        Ok(shared_history::read_history(&site, cluster, &parts, &ALL_TIMES).await)
    })?;
    history.entries.retain(|entry| entry.meta.id.ends_with(id));
    match (history.entries.as_slice(), history.failures.pop()) {
        ([entry], _) => Ok((site, entry.clone())),
        ([], Some(unread)) => Err(unread.into()),
        ([], None) => Err(why.into()),
        (several, _) => Err(RunError::from(LoadError::AmbiguousRun {
            id: id.to_owned(),
            matches: several.iter().map(|entry| entry.meta.id.clone()).collect(),
        })
        .into()),
    }
}

/// Prints the entry of another controller's run.
pub(super) fn show_entry(entry: &RunEntry, context: &CommandContext) -> Result<u8, CliFailure> {
    if context.format == OutputFormat::Json {
        let mut document = serde_json::json!(entry);
        document["trusted"] = (!entry.is_untrusted).into();
        context.print_json(&document)?;
        return Ok(0);
    }

    let started = entry.meta.started.strftime("%Y-%m-%d %H:%M:%S UTC");
    let mut lines = vec![
        entry.meta.line(),
        format!("by {} at {started}", entry.name_author()),
    ];
    if entry.is_untrusted {
        lines.push("NOT TRUSTED: no trusted key has signed this entry".to_owned());
    }
    lines.extend(entry.plan.iter().cloned());
    lines.extend(entry.subjects.iter().cloned());
    lines.extend((entry.continued_by.iter()).map(|user| format!("continued by {user}")));
    lines.extend((entry.failed_step.iter()).map(|step| format!("failed step: {step}")));
    let end = entry.end.map(|end| RunState::Ended(end).name());
    lines.push(match &entry.dismissal {
        Some(dismissal) => format!("dismissed by {}", dismissal.by),
        None => end.unwrap_or("unfinished").to_owned(),
    });
    lines.push(format!("the whole record is on {}", entry.meta.host));
    context.print(&format!("{}\n", lines.join("\n")))?;
    Ok(0)
}

/// Returns a line for each recent run that another controller has not finished, if the inventory names
/// stores.
pub(in crate::commands) fn list_unfinished_elsewhere(
    operation: &OperationArgs,
    context: &CommandContext,
) -> Result<Vec<String>, CliFailure> {
    let mut lines = Vec::new();
    if context.named_sources(&operation.hosts).is_empty() {
        return Ok(lines);
    }
    let site = operation.site(context)?.for_report();
    if site.stores.is_empty() {
        return Ok(lines);
    }

    let own = journal::list(&site.runs)?;
    let history = block_on(context, async {
        Ok(shared_history::read_recent(&site, identify_cluster(&site).await, &[]).await)
    })?;
    for entry in shared_history::list_unfinished(&history, &own) {
        lines.push(format!(
            "the run {} of {} has not finished; unless it is still running, run its command again: kopsrun {}\n",
            entry.meta.id,
            entry.name_author(),
            entry.meta.line()
        ));
    }
    for why in &history.failures {
        lines.push(format!(
            "the runs of other controllers are unknown: {why}\n"
        ));
    }
    Ok(lines)
}
