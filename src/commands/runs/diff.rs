//! `kopsrun runs diff`: shows the tasks and steps whose results differ between two runs.

use crate::cli::context::CommandContext;
use crate::cli::failure::CliFailure;
use crate::cli::run_record;
use crate::cli::shared_args::{OutputFormat, RecordArgs};
use crate::journal::{self, RunEvent, RunMeta, StepOutcome};
use crate::output::table::TextTable;
use clap::Args;
use indexmap::IndexMap;
use std::collections::{BTreeMap, HashSet};
use std::path::Path;
use std::rc::Rc;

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

/// The results of a run, by task and host. The key of a step has an empty host. A play may have
/// millions of results, so they share their texts.
type RunEndings = IndexMap<(Rc<str>, Rc<str>), Rc<str>>;

pub(super) fn run(args: &DiffRunsArgs, context: &CommandContext) -> Result<u8, CliFailure> {
    let root = run_record::root(&args.records, context);
    let (one, ends) = read_endings(&root, &args.one)?;
    let (other, other_ends) = read_endings(&root, &args.other)?;
    let rows = differences(&ends, &other_ends);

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

fn read_endings(root: &Path, id: &str) -> Result<(RunMeta, RunEndings), CliFailure> {
    let mut ends = RunEndings::new();
    let mut task = String::new();
    let mut times: BTreeMap<String, usize> = BTreeMap::new();
    let mut texts = HashSet::<Rc<str>>::new();
    let mut share = |text: &str| {
        let known = texts.get(text).cloned();
        known.unwrap_or_else(|| {
            let new = Rc::from(text);
            texts.insert(Rc::clone(&new));
            new
        })
    };
    let mut add = |what: &str, place: &str, end: &str| {
        ends.insert((share(what), share(place)), share(end));
    };

    let meta = journal::visit_events(root, id, |record| match record.event {
        RunEvent::TaskStarted { name, role, .. } => {
            task = match role {
                Some(role) => format!("{role} : {name}"),
                None => name,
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
                None => host,
            };
            let status = serde_json::to_value(status).unwrap_or_default();
            add(&task, &place, status.as_str().unwrap_or_default());
        }
        RunEvent::StepSucceeded { step, outcome, .. } => match outcome {
            StepOutcome::Done => add(&step, "", "done"),
            StepOutcome::AlreadyTrue => add(&step, "", "true already"),
        },
        RunEvent::StepFailed { step, message, .. } => add(&step, "", &format!("failed: {message}")),
        _ => {}
    })?;
    Ok((meta, ends))
}

/// Returns a row for each result that differs: the task or step, the host, and both results.
/// The result is `-` if a run did not reach the task or step.
fn differences(one: &RunEndings, other: &RunEndings) -> Vec<[String; 4]> {
    let only_other = other.keys().filter(|key| !one.contains_key(*key));
    let all = one.keys().chain(only_other);
    let rows = all.map(|key| {
        let [one, other] = [one, other].map(|ends| ends.get(key).map_or("-", |end| &**end));
        [&*key.0, &*key.1, one, other]
    });
    let rows = rows.filter(|[_, _, one, other]| one != other);
    rows.map(|row| row.map(str::to_owned)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_different_results_are_listed() {
        let ends = |all: &[(&str, &str, &str)]| -> RunEndings {
            let all = all.iter();
            all.map(|(what, place, end)| (((*what).into(), (*place).into()), (*end).into()))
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
