//! The changes, backups and drills of a month as one file, for an auditor.

use super::{TEMPLATES, WrittenReport};
use jiff::Timestamp;
use kopsrun_journal::RunEnd;
use kopsrun_step_engine::shared_history::RunEntry;
use minijinja::value::Serde;
use minijinja::{Error, context};
use serde::Serialize;

/// The runs on one cluster that began in one month.
pub struct MonthOfRuns<'a> {
    /// Such as `2027-01`.
    pub month: &'a str,
    /// The hosts by which a reader knows the cluster.
    pub servers: Vec<String>,
    /// The reason why runs may be missing.
    pub gap: Option<&'a str>,
    /// Each run with its state, the oldest first.
    pub runs: Vec<(&'a RunEntry, String)>,
}

#[derive(Serialize)]
struct MonthRow<'a> {
    id: &'a str,
    command: &'a str,
    line: String,
    by: String,
    started: Timestamp,
    state: &'a str,
    /// True if it has succeeded, and a trusted key says so.
    is_good: bool,
    plan: &'a [String],
    failed_step: Option<&'a str>,
    subjects: &'a [String],
    continued_by: &'a [String],
}

/// Returns the longest time between two backups that succeeded, in seconds. Returns `None` if there
/// are fewer than two.
fn find_longest_pause(backups: &[MonthRow<'_>]) -> Option<f64> {
    let good = backups.iter().filter(|row| row.is_good);
    let times: Vec<_> = good.map(|row| row.started).collect();
    let pauses = times.windows(2).map(|pair| pair[1].duration_since(pair[0]));
    pauses.max().map(|pause| pause.as_secs_f64())
}

/// Renders the report.
///
/// # Errors
/// The template fails.
pub fn report_month(month: &MonthOfRuns<'_>, form: WrittenReport) -> Result<String, Error> {
    let rows = month.runs.iter().map(|(entry, state)| MonthRow {
        id: &entry.meta.id,
        command: &entry.meta.command,
        line: entry.meta.line(),
        by: entry.name_author(),
        started: entry.meta.started,
        state,
        is_good: entry.end == Some(RunEnd::Done) && !entry.is_untrusted,
        plan: &entry.plan,
        failed_step: entry.failed_step.as_deref(),
        subjects: &entry.subjects,
        continued_by: &entry.continued_by,
    });
    let mut changes: Vec<_> = rows.collect();
    let [backups, drills, prunings] = ["backup create", "backup drill", "backup prune"]
        .map(|command| Vec::from_iter(changes.extract_if(.., |row| row.command == command)));

    let name = match form {
        WrittenReport::Html => "month.html",
        WrittenReport::Markdown => "month.md",
    };
    TEMPLATES.get_template(name)?.render(context! {
        style => include_str!("style.css"),
        month => month.month,
        servers => month.servers.join(", "),
        gap => month.gap,
        pause => find_longest_pause(&backups),
        changes => Serde(&changes),
        parts => Serde([("Changes", &changes), ("Backups", &backups), ("Restore drills", &drills), ("Prunings", &prunings)]),
    })
}
