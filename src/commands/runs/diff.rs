//! `kopsrun runs diff`: shows the tasks and steps whose results differ between two runs.

use crate::cli::context::CommandContext;
use crate::cli::failure::CliFailure;
use crate::cli::run_record;
use crate::cli::shared_args::{OutputFormat, RecordArgs};
use crate::journal::{self, EventRecord, RunEvent, StepOutcome};
use crate::output::table::TextTable;
use clap::Args;
use indexmap::IndexMap;
use std::collections::BTreeMap;

/// Compare the task and step results of two runs
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  kopsrun runs diff 4f2a last")]
pub(super) struct DiffRunsArgs {
    /// First run: its id, the last characters of it, or `last`
    #[arg(value_name = "RUN")]
    one: String,
    /// Second run
    #[arg(value_name = "RUN")]
    other: String,
    #[command(flatten)]
    records: RecordArgs,
}

/// The results of a run, by task and host. The key of a step has an empty host.
type RunEndings = IndexMap<(String, String), String>;

pub(super) fn run(args: &DiffRunsArgs, context: &CommandContext) -> Result<u8, CliFailure> {
    let root = run_record::root(&args.records, context);
    let (one, records) = journal::open(&root, &args.one)?;
    let (other, others) = journal::open(&root, &args.other)?;
    let rows = differences(&run_endings(&records), &run_endings(&others));

    if context.format == OutputFormat::Json {
        let row = |[what, place, one, other]: &[String; 4]| serde_json::json!({ "what": what, "where": place, "one": one, "other": other });
        context.print_json(&rows.iter().map(row).collect::<Vec<_>>().into())?;
        return Ok(0);
    }
    if rows.is_empty() {
        context.print("no differences: both runs have the same results\n")?;
        return Ok(0);
    }

    let mut table = TextTable::new(["TASK OR STEP", "HOST", one.id.as_str(), other.id.as_str()]);
    for row in rows {
        table.row(row);
    }
    context.print(&table.text())?;
    Ok(0)
}

fn run_endings(records: &[EventRecord]) -> RunEndings {
    let mut ends = RunEndings::new();
    let mut task = String::new();
    let mut times: BTreeMap<String, usize> = BTreeMap::new();

    for record in records {
        match &record.event {
            RunEvent::TaskStarted { name, role, .. } => {
                task = match role {
                    Some(role) => format!("{role} : {name}"),
                    None => name.clone(),
                };
                // Several tasks may have one name.
                let time = times.entry(task.clone()).or_default();
                *time += 1;
                if *time > 1 {
                    task = format!("{task} ({time})");
                }
            }
            RunEvent::HostResult {
                host, status, item, ..
            } => {
                let place = match item {
                    Some(item) => format!("{host} ({item})"),
                    None => host.clone(),
                };
                let status = serde_json::to_value(status).unwrap_or_default();
                let status = status.as_str().unwrap_or_default().to_owned();
                ends.insert((task.clone(), place), status);
            }
            RunEvent::StepSucceeded { step, outcome, .. } => {
                let end = match outcome {
                    StepOutcome::Done => "done",
                    StepOutcome::AlreadyTrue => "true already",
                };
                ends.insert((step.clone(), String::new()), end.to_owned());
            }
            RunEvent::StepFailed { step, message, .. } => {
                ends.insert((step.clone(), String::new()), format!("failed: {message}"));
            }
            _ => {}
        }
    }
    ends
}

/// Returns a row for each result that differs: the task or step, the host, and both results.
/// The result is `-` if a run did not reach the task or step.
fn differences(one: &RunEndings, other: &RunEndings) -> Vec<[String; 4]> {
    let only_other = other.keys().filter(|key| !one.contains_key(*key));
    let all = one.keys().chain(only_other);
    let end = |ends: &RunEndings, key| ends.get(key).cloned().unwrap_or_else(|| "-".to_owned());
    all.map(|key| [key.0.clone(), key.1.clone(), end(one, key), end(other, key)])
        .filter(|[_, _, one, other]| one != other)
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_different_results_are_listed() {
        let ends = |all: &[(&str, &str, &str)]| -> RunEndings {
            let all = all.iter();
            all.map(|(what, place, end)| {
                (((*what).to_owned(), (*place).to_owned()), (*end).to_owned())
            })
            .collect()
        };
        let one = ends(&[
            ("a", "node1", "ok"),
            ("a", "node2", "changed"),
            ("b", "node1", "ok"),
        ]);
        let other = ends(&[
            ("a", "node1", "ok"),
            ("a", "node2", "failed"),
            ("c", "node1", "ok"),
        ]);
        assert_eq!(
            differences(&one, &other),
            [
                ["a", "node2", "changed", "failed"],
                ["b", "node1", "ok", "-"],
                ["c", "node1", "-", "ok"],
            ]
        );
    }
}
