//! Reads the history of one cluster, and finds the runs that are still unfinished in it.

use super::HistoryPart;
use super::entry::{ClusterMarks, RunEntry, choose_part, is_notable, strip_meta};
use super::write::{STORE_LIMIT, recall_identity};
use crate::cluster_site::ClusterSite;
use crate::run_identity::RunIdentity;
use crate::{OperationError, overtaken};
use futures::future::join_all;
use jiff::{SignedDuration, Timestamp};
use kopsrun_backup::store::{StoredEntry, read_entries};
use kopsrun_journal::{EventSink, RunEnd, RunState, RunSummary};
use kopsrun_safe_types::foreign::{JoinName, flatten_text};
use serde_json::Value as Json;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::path::Path;
use tokio::time::timeout;

/// The age up to which another controller's unfinished run is shown without being asked for.
const RECENT: SignedDuration = SignedDuration::from_hours(31 * 24);

/// The entries of one cluster.
#[derive(Debug, Default)]
pub struct SharedHistory {
    /// The latest state of each run, the oldest run first.
    pub entries: Vec<RunEntry>,
    /// The stores and entries that can't be read. They may hide runs.
    pub failures: Vec<OperationError>,
    /// The ids in the names of files that are neither trusted nor an entry.
    pub damaged: BTreeSet<String>,
    cluster: ClusterMarks,
}

impl ClusterMarks {
    /// Like [`Self::new`]. If the hosts gave no `identity`, the last known one counts.
    pub fn with_memory(site: &ClusterSite, mut identity: RunIdentity) -> Self {
        if identity == RunIdentity::default() {
            identity = recall_identity(site).unwrap_or_default();
        }
        Self::new(site, identity)
    }
}

/// Reads the entries in the stores for the runs on `cluster` that began within `period`. Later changes
/// are read too, because they may have finished the work of an earlier one.
pub async fn read_history(
    site: &ClusterSite,
    cluster: ClusterMarks,
    parts: &[HistoryPart],
    period: &Range<Timestamp>,
) -> SharedHistory {
    let open_ended = period.start..Timestamp::MAX;
    let mut reads = Vec::new();
    for store in &site.stores {
        for part in parts {
            let period = match part {
                HistoryPart::Changes => &open_ended,
                HistoryPart::Backups => period,
            };
            reads.push(read_entries(&site.backups, store.as_ref(), *part, period));
        }
    }

    let mut history = SharedHistory {
        cluster,
        ..SharedHistory::default()
    };
    let mut entries = Vec::new();
    for read in join_all(reads).await {
        match read {
            Ok(stored) => entries.extend(stored),
            Err(why) => history.failures.push(why.into()),
        }
    }
    history.failures.dedup();

    for stored in entries {
        match parse_entry(&stored) {
            Some(entry) if history.cluster.shares_history(&entry.cluster) => {
                history.entries.push(entry);
            }
            Some(_) => {}
            None if stored.is_trusted => history.failures.push(OperationError::new(format!(
                "the entry of the run {} in the shared history has a form that this version can't read",
                stored.id
            ))),
            None => {
                history.damaged.insert(flatten_text(&stored.id));
            }
        }
    }
    history.keep_latest_states();
    history
}

fn parse_entry(stored: &StoredEntry) -> Option<RunEntry> {
    let mut document = serde_json::from_slice(&stored.line).ok()?;
    flatten_texts(&mut document);
    let entry: RunEntry = serde_json::from_value(document).ok()?;
    (entry.meta.id == stored.id).then_some(RunEntry {
        is_untrusted: !stored.is_trusted,
        ..entry
    })
}

/// Keeps each text of an entry from printing lines or colours of its own.
fn flatten_texts(value: &mut Json) {
    match value {
        Json::String(text) => *text = flatten_text(text),
        Json::Array(items) => items.iter_mut().for_each(flatten_texts),
        Json::Object(fields) => fields.values_mut().for_each(flatten_texts),
        _ => {}
    }
}

/// Reads the changes since the oldest of the controller's `own` runs that is unfinished, and at least
/// those of the last month.
pub async fn read_recent(
    site: &ClusterSite,
    cluster: ClusterMarks,
    own: &[RunSummary],
) -> SharedHistory {
    let unfinished = own
        .iter()
        .filter(|run| run.is_unfinished() && !run.meta.is_repeated());
    let times = unfinished.map(|run| run.meta.started);
    let since = times.fold(Timestamp::now() - RECENT, Timestamp::min);
    let period = since..Timestamp::MAX;
    read_history(site, cluster, &[HistoryPart::Changes], &period).await
}

impl SharedHistory {
    /// Adds those of the controller's `own` runs that belong in these `parts`. Their records are in `root`.
    /// The stores may lack them, and don't know whether their process is alive.
    pub fn add_own_runs(&mut self, root: &Path, own: &[RunSummary], parts: &[HistoryPart]) {
        for run in own {
            if parts.contains(&choose_part(&run.meta))
                && !run.meta.only_plans()
                && let Ok((meta, events)) = kopsrun_journal::read_outline(&root.entry(&run.meta.id))
                && is_notable(&meta, &events)
            {
                self.entries.push(RunEntry {
                    is_running: run.state == RunState::Running,
                    ..RunEntry::new(&meta, &events, self.cluster.clone())
                });
            }
        }
        self.keep_latest_states();
    }

    fn keep_latest_states(&mut self) {
        let rank = |entry: &RunEntry| (!entry.is_untrusted, entry.last, entry.events);
        self.entries.sort_by_key(rank);
        let entries = self.entries.drain(..);
        let latest = entries.map(|entry| (entry.meta.id.clone(), entry));
        self.entries = latest.collect::<BTreeMap<_, _>>().into_values().collect();
    }

    /// Returns the trusted entries of runs on the cluster's present machines.
    fn list_trusted(&self) -> impl Iterator<Item = &RunEntry> {
        let entries = self.entries.iter();
        entries.filter(|entry| !entry.is_untrusted && self.cluster.shares_machines(&entry.cluster))
    }

    /// Returns the run that has done the work of the unfinished `run`, or the entry that has dismissed
    /// it. Returns `None` if there is none.
    pub fn find_finisher(&self, run: &RunSummary) -> Option<&RunEntry> {
        if !run.is_unfinished() || run.meta.is_repeated() {
            return None;
        }
        let run = RunSummary {
            meta: strip_meta(&run.meta),
            ..run.clone()
        };
        self.list_trusted().find(|entry| {
            let later = entry.to_summary();
            if later.meta.id == run.meta.id {
                return later.last > run.last && !later.is_unfinished() && !entry.is_running;
            }
            entry.end == Some(RunEnd::Done)
                && later.last > run.last
                && (run.is_replaced_by(&later) || overtaken::has_overtaken(&later.meta, &run.meta))
        })
    }
}

/// Returns the runs of other controllers that have no end, or that nobody has continued since they
/// stopped. `own` are this controller's runs.
pub fn list_unfinished<'a>(history: &'a SharedHistory, own: &[RunSummary]) -> Vec<&'a RunEntry> {
    let all: Vec<_> = history.list_trusted().map(RunEntry::to_summary).collect();
    let is_open = |entry: &&RunEntry| {
        let run = entry.to_summary();
        run.is_unfinished()
            && !run.meta.is_repeated()
            && own.iter().all(|other| other.meta.id != run.meta.id)
            && !all.iter().any(|other| run.is_replaced_by(other))
            && history.find_finisher(&run).is_none()
    };
    history.list_trusted().filter(is_open).collect()
}

/// Closes this controller's unfinished runs whose work another controller has done, so that nothing is
/// continued from their records. The stores are asked only if there is such a run.
pub async fn close_finished_runs(site: &ClusterSite, sink: &dyn EventSink) {
    if site.stores.is_empty() {
        return;
    }
    let mut runs = kopsrun_journal::list(&site.runs).unwrap_or_default();
    runs.retain(|run| run.is_unfinished() && !run.meta.is_repeated());
    let read_identity = |run: &RunSummary| RunIdentity::from_record(&site.runs.entry(&run.meta.id));
    runs.retain(|run| read_identity(run) != RunIdentity::default());
    if runs.is_empty() {
        return;
    }

    // Each run is compared by the machines that it has recorded, so no host is asked.
    let identities = runs.iter().map(read_identity);
    let cluster = ClusterMarks::new(
        site,
        identities.fold(Default::default(), RunIdentity::merge),
    );
    let Ok(mut history) = timeout(STORE_LIMIT, read_recent(site, cluster, &runs)).await else {
        return;
    };
    for run in &runs {
        history.cluster = ClusterMarks::default();
        history.cluster.identity = read_identity(run);
        let outermost = kopsrun_journal::find_outermost(&site.runs, run.meta.id.clone());
        let outermost = runs.iter().find(|other| other.meta.id == outermost);
        let Some(later) = history.find_finisher(outermost.unwrap_or(run)) else {
            continue;
        };

        if let Err(why) = overtaken::close_run(&site.runs, run, &later.meta) {
            let id = &run.meta.id;
            sink.warn(
                None,
                format!("the overtaken run {id} can't be closed: {why}"),
            );
        } else if run.meta.parent.is_none() {
            sink.inform(None, describe_end(run, later));
        }
    }
}

fn describe_end(run: &RunSummary, later: &RunEntry) -> String {
    let id = &run.meta.id;
    match &later.dismissal {
        Some(dismissal) => format!("{} has dismissed the run {id}", dismissal.by),
        None => format!(
            "{} has finished the work of the run {id}, in the run {}",
            later.name_author(),
            later.meta.id
        ),
    }
}
