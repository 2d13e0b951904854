//! What an earlier try set out to do, where the cluster can no longer tell: the labels of a deleted node, the id of a removed member.
//!
//! A plan names its intents, and the driver writes them down before the first change. One about a node goes into etcd, so that a colleague can
//! finish the work from another controller. The run record has them all: it counts where etcd can't be asked, or had no quorum then.

use crate::engine::cluster_site::ClusterSite;
use crate::engine::report::OperationStop;
use crate::engine::{RunContext, StepFailure, overtaken, run_identity};
use jiff::{SignedDuration, Timestamp};
use kopsrun_cluster::EtcdCluster;
use kopsrun_journal::{EventSink, LockHolder, RunSummary};
use kopsrun_safe_types::foreign::JoinName;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value as Json, json};
use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::path::Path;
use std::sync::Arc;

/// The commands whose runs finish each other's work, so steps below them look for their records.
pub(crate) const ADD_NODE: &str = "add-node";
pub(crate) const REPLACE_NODE: &str = "replace-node";
pub(crate) const NODE_JOINS: [&str; 2] = [ADD_NODE, REPLACE_NODE];

/// After this time, only the controller that has the run's record goes on with an intent in etcd: nobody else can dismiss that run.
const SHARED_FOR: SignedDuration = SignedDuration::from_hours(7 * 24);
/// A file of the run record, with a key in each line. It says that etcd has got the run's intents about nodes, and so knows whether they
/// still count.
const SHARED: &str = "intents-in-etcd";

/// What a plan wants written down.
#[derive(Clone)]
pub(crate) struct PlanIntent {
    /// Its name in the run record.
    pub(crate) file: &'static str,
    /// None: it is about the whole cluster, and stays in the run record.
    pub(crate) node: Option<String>,
    pub(crate) content: Json,
}

/// The value of an intent's key.
#[derive(Serialize, Deserialize)]
struct SharedIntent<T> {
    holder: LockHolder,
    written: Timestamp,
    intent: T,
}

/// The etcd that keeps the intents, and the keys (or their prefixes) that go when this run is done.
#[derive(Default)]
pub(super) struct IntentStore {
    pub(super) etcd: Option<Arc<EtcdCluster>>,
    keys: BTreeSet<String>,
}

fn intent_key(file: &str, node: &str) -> String {
    format!("/kopsrun/intents/{node}/{file}")
}

/// Returns the keys of etcd, or their prefixes, by which other controllers would finish the work of the run with this directory.
pub fn list_shared_intents(run_directory: &Path) -> Vec<String> {
    let keys = std::fs::read_to_string(run_directory.join(SHARED)).unwrap_or_default();
    keys.lines().map(str::to_owned).collect()
}

/// The file of that run, if it has one.
///
/// # Errors
/// The file is there and can't be read. To go on without it would be to do something else than was agreed to.
pub(crate) fn read_intent<T: DeserializeOwned>(
    site: &ClusterSite,
    run_id: &str,
    file: &str,
) -> Result<Option<T>, StepFailure> {
    let path = site.runs.entry(run_id).entry(file);
    let intent = std::fs::read(&path).and_then(|text| Ok(serde_json::from_slice(&text)?));
    match intent {
        Ok(intent) => Ok(Some(intent)),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        Err(error) => Err(StepFailure::new(format!(
            "what run {run_id} set out to do can't be read: {}: {error}",
            path.display()
        ))
        .hint("to plan from the cluster as it is now, delete that file")),
    }
}

impl RunContext {
    /// The runs of these commands on this cluster that began at `since` or later, the newest first. This run is among them.
    ///
    /// # Errors
    /// The run records can't be listed.
    pub(crate) fn list_tries(
        &self,
        commands: &[&str],
        since: Timestamp,
    ) -> Result<Vec<RunSummary>, StepFailure> {
        let mut runs = kopsrun_journal::list_since(&self.site.runs, since)
            .map_err(|error| StepFailure::new(format!("earlier runs can't be read: {error}")))?;
        runs.retain(|other| run_identity::is_try(&other.meta, commands, &self.run));
        runs.reverse();
        Ok(runs)
    }

    /// The newest intent that `is_meant`, with its run, unless that is done: what a finished run intended is no longer anybody's plan.
    ///
    /// # Errors
    /// The records can't be listed, or the intent of a newer run that isn't done can't be read.
    pub(crate) fn find_intent<T: DeserializeOwned>(
        &self,
        commands: &[&str],
        file: &str,
        is_meant: impl Fn(&T) -> bool,
    ) -> Result<Option<(RunSummary, T)>, StepFailure> {
        for run in self.list_tries(commands, Timestamp::UNIX_EPOCH)? {
            let is_over = run.meta.id != self.run.id() && overtaken::is_over(&self.site, &run);
            match read_intent(&self.site, &run.meta.id, file) {
                Ok(Some(intent)) if is_meant(&intent) => {
                    return Ok((!is_over).then_some((run, intent)));
                }
                Ok(_) => {}
                // It may have finished the work of all runs before it.
                Err(_) if is_over => break,
                Err(unread) => return Err(unread),
            }
        }
        Ok(None)
    }

    /// The same for an intent about a node, whichever controller has written it. `node_of` says which node an intent is about.
    ///
    /// # Errors
    /// As [`Self::find_intent`], or etcd doesn't answer, or this run is resumed after another one has overtaken it.
    pub(crate) async fn find_node_intent<T: DeserializeOwned>(
        &self,
        (file, node): (&str, &str),
        node_of: impl Fn(&T) -> &str,
    ) -> Result<Option<T>, StepFailure> {
        let mut store = self.intents.lock().await;
        let key = intent_key(file, node);
        if let Some(etcd) = &store.etcd
            && let Some(value) = etcd.get(&key).await?
        {
            let shared: SharedIntent<T> = serde_json::from_slice(&value).map_err(|error| {
                StepFailure::new(format!(
                    "what an earlier run set out to do can't be read: the etcd key {key}: {error}"
                ))
                .hint("to plan from the cluster as it is now, delete that key with etcdctl")
            })?;
            let is_new = store.keys.insert(key);
            let counts = match kopsrun_journal::summary(&self.site.runs, &shared.holder.run) {
                Some(run) => !overtaken::is_over(&self.site, &run),
                None if Timestamp::now().duration_since(shared.written) > SHARED_FOR => false,
                None => {
                    if is_new {
                        self.inform(
                            None,
                            format!("found unfinished work on {node}: {}", shared.holder),
                        );
                    }
                    true
                }
            };
            if counts && node_of(&shared.intent) == node {
                return Ok(Some(shared.intent));
            }
        }
        let Some((run, intent)) =
            self.find_intent(&NODE_JOINS, file, |intent| node_of(intent) == node)?
        else {
            return Ok(None);
        };
        // etcd had it and has it no more: somebody has finished the work.
        let is_over =
            store.etcd.is_some() && self.site.runs.entry(&run.meta.id).join(SHARED).exists();
        if is_over && run.meta.id == self.run.id() {
            return Err(StepFailure::new(format!("another run has replaced, added or removed {node} since this one stopped; nothing was changed"))
                .hint("see how the cluster is now: kopsrun status"));
        }
        Ok((!is_over).then_some(intent))
    }

    /// When this run is done, nothing that an earlier one intended for the node counts any more.
    pub(crate) async fn supersede_intents(&self, node: &str) {
        self.intents.lock().await.keys.insert(intent_key("", node));
    }

    /// # Errors
    /// The record or etcd can't be written. Nothing was changed then.
    pub(crate) async fn write_intents(&self, intents: &[PlanIntent]) -> Result<(), OperationStop> {
        let mut store = self.intents.lock().await;
        for intent in intents {
            if let (Some(node), Some(etcd)) = (&intent.node, &store.etcd) {
                let shared = SharedIntent {
                    holder: LockHolder::from_run(self.run.meta()),
                    written: Timestamp::now(),
                    intent: &intent.content,
                };
                let key = intent_key(intent.file, node);
                etcd.put(&key, json!(shared).to_string().as_bytes())
                    .await
                    .map_err(StepFailure::from)?;
                store.keys.insert(key);
                let keys: Vec<&str> = store.keys.iter().map(String::as_str).collect();
                self.run.write_file(SHARED, keys.join("\n").as_bytes())?;
            }
            // After the key: a file without its key would look like work that somebody has finished.
            self.run
                .write_file(intent.file, format!("{:#}", intent.content).as_bytes())?;
        }
        Ok(())
    }

    /// When the work is done. `reconnect` is for the case that the members which this run knew are gone by now.
    pub(crate) async fn delete_intents(
        &self,
        reconnect: impl AsyncFn() -> Result<EtcdCluster, StepFailure>,
    ) {
        let store = std::mem::take(&mut *self.intents.lock().await);
        // Killed before its last line, this run is not one that others have overtaken.
        std::fs::remove_file(self.run.dir().join(SHARED)).ok();
        for key in &store.keys {
            if let Some(etcd) = &store.etcd
                && etcd.delete_prefix(key).await.is_err()
                && let Err(why) =
                    async { Ok::<_, StepFailure>(reconnect().await?.delete_prefix(key).await?) }
                        .await
            {
                self.warn(None, format!("other controllers may take this work for unfinished ({why}); to end that: etcdctl del --prefix {key}"));
            }
        }
    }
}
