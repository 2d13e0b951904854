//! Running operations, published to the other daemons: one that has lost its controller can be gone on with from another.
//!
//! What is shared is what the run is (verb, settings, no secrets), because an operation goes on from what is true of the cluster,
//! never from what was recorded.

use super::store::ScheduleStore;
use jiff::{SignedDuration, Timestamp};
use kopsrun_journal::{RunMeta, RunState, RunSummary};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::path::Path;
use tokio::task::spawn_blocking;

/// A controller that has said nothing for so long has lost its runs.
const SILENT: SignedDuration = SignedDuration::from_mins(3);
/// All runs of years aren't read each time.
const RECENT: SignedDuration = SignedDuration::from_hours(30 * 24);

/// Settings of operations that are the cluster's, and hold wherever it is gone on with. What isn't here names files and programs of
/// one controller, or lets in a machine that only a person can know: whoever can write to etcd would decide it for this one.
const TRAVEL: [&str; 31] = [
    "adds",
    "back",
    "backup_age",
    "budget",
    "confirm_each",
    "days",
    "despite_others",
    "discard_data",
    "drain",
    "fenced",
    "from",
    "goal",
    "hosts",
    "in_place",
    "node",
    "nodes",
    "only",
    "pause",
    "paths",
    "plan_only",
    "ready_timeout",
    "reboot",
    "security",
    "set",
    "soak",
    "to",
    "window",
    "wishes",
    "with",
    "within",
    "yes",
];

/// What the others know of a run.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct SharedRun {
    pub meta: RunMeta,
    /// When its controller last said that it goes on; and whether it waits for somebody.
    pub seen: Timestamp,
    pub waits: bool,
}

impl SharedRun {
    pub fn is_lost(&self, now: Timestamp) -> bool {
        self.waits || now.duration_since(self.seen) > SILENT
    }
}

fn key(id: &str) -> String {
    format!("runs/{id}")
}

/// The runs of this machine that began lately, or that the others know.
fn recent_local_runs(runs: &Path, known: &[String]) -> Result<Vec<RunSummary>, String> {
    let recent = kopsrun_journal::list_since(runs, Timestamp::now() - RECENT);
    let mut here = recent.map_err(|error| error.to_string())?;
    let is_new = |id: &&String| here.iter().all(|run| run.meta.id != **id);
    let old: Vec<&String> = known.iter().filter(is_new).collect();
    here.extend(
        old.into_iter()
            .filter_map(|id| kopsrun_journal::summary(runs, id)),
    );
    Ok(here)
}

/// Tell of the operations recorded in `runs` that go on or wait, and no more of those that have ended.
pub async fn publish(store: &dyn ScheduleStore, runs: &Path) -> Result<(), String> {
    let known = store.list("runs/").await?;
    let ids = known
        .iter()
        .filter_map(|(key, _)| key.strip_prefix("runs/"));
    let ids: Vec<String> = ids.map(str::to_owned).collect();
    let runs = runs.to_owned();
    let here = spawn_blocking(move || recent_local_runs(&runs, &ids)).await;
    let here = here.map_err(|error| error.to_string())??;
    for run in here.iter().filter(|run| !run.meta.is_repeated()) {
        let waits = match run.state {
            RunState::Running => false,
            RunState::Killed | RunState::Ended(kopsrun_journal::RunEnd::Stuck) => true,
            RunState::Ended(_) => continue,
        };
        let key = key(&run.meta.id);
        let before = known
            .iter()
            .find(|(name, _)| *name == key)
            .map(|(_, text)| text);
        let shared_run = SharedRun {
            meta: run.meta.clone(),
            seen: if waits { run.last } else { Timestamp::now() },
            waits,
        };
        let text = serde_json::to_string(&shared_run).map_err(|error| error.to_string())?;
        if before != Some(&text) {
            store
                .put(&key, before.map(String::as_str), Some(&text))
                .await?;
        }
    }
    for (name, text) in &known {
        let ended = |run: &&RunSummary| {
            key(&run.meta.id) == *name
                && matches!(run.state, RunState::Ended(end) if end != kopsrun_journal::RunEnd::Stuck)
        };
        if here.iter().any(|run| ended(&run)) {
            store.put(name, Some(text), None).await?;
        }
    }
    Ok(())
}

/// Runs of other controllers.
pub async fn list_remote(
    store: &dyn ScheduleStore,
    here: &[RunSummary],
) -> Result<Vec<SharedRun>, String> {
    let known = store.list("runs/").await?;
    let shared_run = known
        .iter()
        .filter_map(|(_, text)| serde_json::from_str::<SharedRun>(text).ok());
    let ours = |shared_run: &SharedRun| here.iter().any(|run| run.meta.id == shared_run.meta.id);
    Ok(shared_run.filter(|shared_run| !ours(shared_run)).collect())
}

/// Have a record of another controller's run here, so that it can be gone on with.
///
/// # Errors
/// Nobody has published it, its controller lives, or the record can't be written.
pub async fn take_over(store: &dyn ScheduleStore, runs: &Path, id: &str) -> Result<(), String> {
    let text = store.get(&key(id)).await?;
    let shared_run: Option<SharedRun> = text.and_then(|text| serde_json::from_str(&text).ok());
    let shared_run = shared_run.ok_or_else(|| format!("run {id} not found"))?;
    if shared_run.meta.id != id || shared_run.meta.is_repeated() || shared_run.meta.only_plans() {
        return Err(format!("run {id} is not an operation that can be resumed"));
    }
    if !shared_run.is_lost(Timestamp::now()) {
        return Err(format!(
            "run {} is still running on {}",
            shared_run.meta.id, shared_run.meta.host
        ));
    }
    // A path from the store must not choose the playbooks that run here.
    if shared_run.meta.steps.is_some() {
        return Err(format!(
            "run {id} uses step files on {}: run its command again, there or on another controller",
            shared_run.meta.host
        ));
    }
    // Each machine has an inventory of its own.
    let meta = RunMeta {
        inventory: Vec::new(),
        parent: None,
        options: localize_options(&shared_run.meta.options).map_err(|name| {
            format!(
                "run {id} uses an option ({name}) that is only valid on {}: run its command again, there or on another controller",
                shared_run.meta.host
            )
        })?,
        ..shared_run.meta
    };
    kopsrun_journal::adopt(runs, meta).map_err(|error| error.to_string())
}

/// An operation's settings for this controller, or the name of one that another controller can't bring.
fn localize_options(options: &Value) -> Result<Value, String> {
    let mut options = options.as_object().cloned().unwrap_or_default();
    // Where the other one has programs. Without any here, those of a node are used there.
    if let Some(path) = options.get_mut("path") {
        *path = Value::Array(Vec::new());
    }
    let mut all = options.iter();
    match all.find(|(name, value)| {
        *name != "path" && !TRAVEL.contains(&name.as_str()) && !is_unset(value)
    }) {
        Some((name, _)) => Err(name.clone()),
        None => Ok(options.into()),
    }
}

fn is_unset(value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::Bool(value) => !value,
        Value::Array(items) => items.is_empty(),
        Value::Object(fields) => fields.values().all(is_unset),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::super::store::FileStore;
    use super::*;

    #[tokio::test]
    async fn a_run_whose_controller_died_is_gone_on_with_elsewhere() {
        let dir = tempfile::tempdir().expect("a directory");
        let store = FileStore::new(dir.path().join("store")).expect("a directory");
        let (one, two) = (dir.path().join("one"), dir.path().join("two"));
        let mut meta = RunMeta::new("replace-node", &["node4".to_owned()], Vec::new());
        meta.options = serde_json::json!({ "node": "node4" });
        let id = meta.id.clone();
        let run = kopsrun_journal::RecordedRun::create(&one, meta, None).expect("a record");
        publish(&store, &one).await.expect("told");
        let refused = take_over(&store, &two, &id).await.expect_err("it lives");
        assert!(refused.contains("still running"), "{refused}");

        drop(run);
        publish(&store, &one).await.expect("told");
        let here = kopsrun_journal::list(&one).expect("runs");
        assert_eq!(list_remote(&store, &here).await.expect("read"), []);
        let others = list_remote(&store, &[]).await.expect("read").remove(0);
        assert!(others.waits);
        take_over(&store, &two, &id).await.expect("taken over");
        let (taken, events) = kopsrun_journal::open(&two, &id).expect("a record");
        assert_eq!(taken.options["node"], "node4");
        assert_eq!(events.len(), 1);

        // Somebody has written what no daemon would.
        let forged = |change: fn(&mut RunMeta)| {
            let mut shared_run = others.clone();
            change(&mut shared_run.meta);
            serde_json::to_string(&shared_run).expect("JSON")
        };
        let changes: [fn(&mut RunMeta); 7] = [
            |meta| meta.steps = Some("/tmp/steps".into()),
            |meta| "play".clone_into(&mut meta.command),
            |meta| "../../etc".clone_into(&mut meta.id),
            |meta| meta.options["hooks"] = serde_json::json!({ "before": "/tmp/tasks.yml" }),
            |meta| meta.options["programs"] = "/tmp/programs".into(),
            |meta| meta.options["accept_new_host_key"] = true.into(),
            |meta| meta.options["of_a_later_version"] = "/tmp".into(),
        ];
        for (index, change) in changes.into_iter().enumerate() {
            let three = dir.path().join(index.to_string());
            let before = store.get(&key(&id)).await.expect("read");
            store
                .put(&key(&id), before.as_deref(), Some(&forged(change)))
                .await
                .expect("written");
            take_over(&store, &three, &id).await.expect_err("refused");
            assert!(!three.exists());
        }
        let theirs = serde_json::json!({ "set": "one", "programs": null, "path": ["/tmp/theirs"], "hooks": { "before": null } });
        let own = localize_options(&theirs).expect("it may");
        assert!(!own.to_string().contains("theirs") && own["path"].is_array());
    }
}
