//! Closes overtaken runs: those whose work another run has finished. Their intents are then
//! obsolete, because the live cluster has priority over any run record.

use super::cluster_site::ClusterSite;
use super::intents::NODE_JOINS;
use super::{OperationError, RunContext};
use crate::hint::suggest_command;
use jiff::Timestamp;
use kopsrun_journal::{EventSink, RecordedRun, RunEnd, RunEvent, RunMeta, RunState, RunSummary};
use kopsrun_safe_types::foreign::JoinName;
use std::collections::BTreeSet;
use std::path::Path;

/// A file of the run record. It holds the id of the run that completed the work, which may be the
/// same run.
const CLOSED: &str = "closed-by";
/// The first words of the message that ends an overtaken run.
pub(crate) const OVERTAKEN: &str = "overtaken by the run";
/// The first words of the message that ends a dismissed run.
pub const DISMISSED: &str = "dismissed by";
const NODE_CHANGES: [&str; 3] = [NODE_JOINS[0], NODE_JOINS[1], "remove-node"];
/// Resuming one of these commands after another run has finished its work would begin a new
/// rotation.
const ROTATIONS: [&str; 2] = [ROTATE_CERTS, ROTATE_SECRETS];
pub const ROTATE_CERTS: &str = "certs rotate";
pub const ROTATE_SECRETS: &str = "secrets rotate";
pub const RESTORE_ETCD: &str = "restore etcd";

/// Returns true if `run` is done or closed, so that none of its work is left to finish.
pub fn is_over(site: &ClusterSite, run: &RunSummary) -> bool {
    run.state == RunState::Ended(RunEnd::Done)
        || site.runs.entry(&run.meta.id).join(CLOSED).exists()
}

/// Refuses to resume a closed run.
///
/// # Errors
/// Fails if `run` is closed.
pub fn refuse_closed(run: &RecordedRun) -> Result<(), OperationError> {
    let Ok(by) = std::fs::read_to_string(run.dir().join(CLOSED)) else {
        return Ok(());
    };

    let why = if by == run.id() {
        "this run has done all its steps: there is nothing to resume".to_owned()
    } else if is_rotation(run.meta()) {
        format!("another run has finished this rotation or rolled it back: {by}")
    } else if run.meta().command == RESTORE_ETCD {
        format!("another run has restored this backup set since this one stopped: {by}")
    } else if !NODE_CHANGES.contains(&run.meta().command.as_str()) {
        format!("another run has finished this work since this one stopped: {by}")
    } else {
        let nodes = crate::wording::list_some(list_nodes(run.meta(), &["node", "nodes"]));
        format!("another run has replaced, added or removed {nodes} since this one stopped: {by}")
    };
    Err(OperationError::new(why).hint(suggest_command(
        "see how the cluster is now",
        "kopsrun status",
    )))
}

/// Returns the node names in the given options of a run. Each option is a name or a list of names.
fn list_nodes<'a>(meta: &'a RunMeta, options: &[&str]) -> BTreeSet<&'a str> {
    let values = options.iter().map(|name| &meta.options[name]);
    let values = values.flat_map(|value| {
        value
            .as_array()
            .map_or(std::slice::from_ref(value), Vec::as_slice)
    });
    values.filter_map(|value| value.as_str()).collect()
}

fn is_rotation(meta: &RunMeta) -> bool {
    ROTATIONS.contains(&meta.command.as_str())
}

/// Returns true if `later` has added, replaced or removed all nodes that `earlier` was about, or
/// has finished its rotation or its restore.
pub(crate) fn has_overtaken(later: &RunMeta, earlier: &RunMeta) -> bool {
    if later.command == RESTORE_ETCD {
        // The other options only permit the restore. A child run is resumed with its parent.
        return earlier.command == RESTORE_ETCD
            && earlier.parent.is_none()
            && earlier.id != later.id
            && later.options["set"] == earlier.options["set"];
    }
    if is_rotation(later) {
        // A child run is resumed with its parent, which decides again whether to rotate.
        let is_same_kind = later.command == earlier.command && earlier.parent.is_none();
        let has_ended_rotation =
            later.options["goal"] == "commit" || later.options["goal"] == "back";
        let has_done_as_much = later.options["goal"] == earlier.options["goal"]
            && (later.options["restart_pods"] == true || earlier.options["restart_pods"] != true);
        return is_same_kind && (has_ended_rotation || has_done_as_much);
    }

    let nodes = list_nodes(earlier, &["node", "nodes"]);
    let is_node_change = |meta: &RunMeta| NODE_CHANGES.contains(&meta.command.as_str());
    is_node_change(earlier)
        && is_node_change(later)
        && !nodes.is_empty()
        && nodes.is_subset(&list_nodes(later, &["node", "nodes", "with"]))
}

/// Closes the earlier runs that this run has overtaken. Call it when this run has done all its
/// steps and is about to end with `end`.
///
/// # Errors
/// Fails if this run's record can't be written.
pub fn close_earlier_runs(cx: &RunContext, end: RunEnd) -> std::io::Result<()> {
    let meta = cx.run.meta();
    let commands: &[&str] = if is_rotation(meta) {
        &ROTATIONS
    } else if NODE_CHANGES.contains(&meta.command.as_str()) {
        &NODE_CHANGES
    } else if meta.command == RESTORE_ETCD && end == RunEnd::Done {
        &[RESTORE_ETCD]
    } else {
        return Ok(());
    };

    // A rotation that leaves the cluster in a worse state stays open: its next attempt compares the
    // cluster with the state from before this one.
    if end != RunEnd::Done && !is_rotation(meta) {
        cx.run.write_file(CLOSED, meta.id.as_bytes())?;
    }

    for run in cx
        .list_tries(commands, Timestamp::UNIX_EPOCH)
        .unwrap_or_default()
    {
        let is_open =
            run.state != RunState::Running && !run.meta.only_plans() && !is_over(&cx.site, &run);
        if is_open
            && has_overtaken(meta, &run.meta)
            && let Err(why) = close_run(&cx.site.runs, &run, meta)
        {
            cx.warn(
                None,
                format!("the overtaken run {} can't be closed: {why}", run.meta.id),
            );
        }
    }
    Ok(())
}

/// Closes a `run` in the directory `runs`, whose work the run `current` has finished.
pub(crate) fn close_run(runs: &Path, run: &RunSummary, current: &RunMeta) -> std::io::Result<()> {
    std::fs::write(runs.entry(&run.meta.id).join(CLOSED), &current.id)?;
    if !run.is_unfinished() {
        return Ok(());
    }

    let reopened = RecordedRun::reopen(runs, &run.meta.id, &current.user, None);
    let record = reopened.map_err(std::io::Error::other)?;
    record.emit_synced(RunEvent::RunFinished {
        end: RunEnd::Failed,
        exit_code: 2,
        message: Some(format!(
            "{OVERTAKEN} {}: kopsrun {}",
            current.id,
            current.short_line()
        )),
        next: Vec::new(),
        commands: None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_run_is_overtaken_when_none_of_its_nodes_is_left() {
        let meta = |options| RunMeta {
            options,
            ..RunMeta::new("replace-node", &[], Vec::new())
        };
        let replace = meta(json!({ "node": "a", "with": "b" }));
        let add_both = meta(json!({ "nodes": ["a", "b"] }));

        assert!(has_overtaken(&meta(json!({ "nodes": ["a"] })), &replace));
        assert!(
            !has_overtaken(&meta(json!({ "nodes": ["b"] })), &replace),
            "a has yet to leave"
        );
        assert!(!has_overtaken(&meta(json!({ "node": "a" })), &add_both));
        assert!(has_overtaken(&replace, &add_both));
    }

    #[test]
    fn a_rotation_is_overtaken_by_the_next_run_of_its_kind() {
        let [certs, secrets] = ROTATIONS.map(|command| RunMeta::new(command, &[], Vec::new()));
        assert!(has_overtaken(&certs, &certs) && has_overtaken(&secrets, &secrets));
        assert!(!has_overtaken(&certs, &secrets));

        let with = |goal: &str, restart_pods: bool| RunMeta {
            options: json!({ "goal": goal, "restart_pods": restart_pods }),
            ..certs.clone()
        };
        assert!(has_overtaken(&with("commit", false), &with("rotate", true)));
        assert!(!has_overtaken(
            &with("rotate", false),
            &with("rotate", true)
        ));
        assert!(!has_overtaken(
            &with("rotate", true),
            &with("commit", false)
        ));
    }
}
