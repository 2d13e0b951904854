//! Intents: data that a later attempt needs and can no longer read from the cluster, such as the
//! labels of a deleted node or the id of a removed member.
//!
//! A plan lists its intents, and the driver saves them before the first change. An intent about a
//! node is also saved in etcd, so that a colleague can finish the work from another controller. The
//! run record has all intents. It is used if etcd is unreachable, or had no quorum at that time.

use crate::cluster_site::ClusterSite;
use crate::report::OperationStop;
use crate::{OperationError, RunContext, overtaken, run_identity};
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

/// The commands whose runs finish each other's work. Their steps therefore search the run records
/// of both.
pub const ADD_NODE: &str = "add-node";
pub const REPLACE_NODE: &str = "replace-node";
pub(crate) const NODE_JOINS: [&str; 2] = [ADD_NODE, REPLACE_NODE];

/// The work that earlier runs have left on a node.
pub enum NodeIntent<T> {
    Absent,
    Unfinished(T),
    /// This run is resumed, but another one has finished its work.
    Overtaken,
}

/// The time for which other controllers use an intent in etcd. After it, only the controller that
/// has the run record does, because no other can dismiss that run.
const SHARED_FOR: SignedDuration = SignedDuration::from_hours(7 * 24);

/// A file of the run record, with one etcd key per line. If it exists, the run's intents about
/// nodes were saved in etcd, so etcd decides whether they are still valid.
const SHARED: &str = "intents-in-etcd";

/// An intent that the driver saves for a plan.
#[derive(Clone)]
pub struct PlanIntent {
    /// The name of the intent's file in the run record.
    pub file: &'static str,
    /// The node that the intent is about. With `None` it is about the whole cluster, and is saved
    /// only in the run record.
    pub node: Option<String>,
    pub content: Json,
}

/// The value of an intent's key in etcd.
#[derive(Serialize, Deserialize)]
struct SharedIntent<T> {
    holder: LockHolder,
    written: Timestamp,
    intent: T,
}

/// The etcd that keeps the intents, and the keys (or prefixes) to delete when this run is done.
#[derive(Default)]
pub(super) struct IntentStore {
    pub(super) etcd: Option<Arc<EtcdCluster>>,
    keys: BTreeSet<String>,
}

fn intent_key(file: &str, node: &str) -> String {
    format!("/kopsrun/intents/{node}/{file}")
}

/// Returns the etcd keys (or prefixes) from which other controllers would finish the work of the
/// run in `run_directory`.
pub fn list_shared_intents(run_directory: &Path) -> Vec<String> {
    let keys = std::fs::read_to_string(run_directory.join(SHARED)).unwrap_or_default();
    keys.lines().map(str::to_owned).collect()
}

/// Reads the intent `file` from the record of a run. Returns `None` if the run has no such file.
///
/// # Errors
/// Fails if the file exists but can't be read. Continuing without it would differ from the plan
/// that the operator approved.
pub fn read_intent<T: DeserializeOwned>(
    site: &ClusterSite,
    run_id: &str,
    file: &str,
) -> Result<Option<T>, OperationError> {
    let path = site.runs.entry(run_id).entry(file);
    let intent = std::fs::read(&path).and_then(|text| Ok(serde_json::from_slice(&text)?));
    match intent {
        Ok(intent) => Ok(Some(intent)),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        Err(error) => Err(OperationError::new(format!(
            "what run {run_id} set out to do can't be read: {}: {error}",
            path.display()
        ))
        .hint("to plan from the cluster as it is now, delete that file")),
    }
}

impl RunContext {
    /// Returns the runs of `commands` on this cluster that began at `since` or later, newest first.
    /// The current run is included.
    ///
    /// # Errors
    /// Fails if the run records can't be listed.
    pub fn list_tries(
        &self,
        commands: &[&str],
        since: Timestamp,
    ) -> Result<Vec<RunSummary>, OperationError> {
        let mut runs = kopsrun_journal::list_since(&self.site.runs, since)
            .map_err(|error| OperationError::new(format!("earlier runs can't be read: {error}")))?;
        runs.retain(|other| run_identity::is_try(&other.meta, commands, &self.run));
        runs.reverse();
        Ok(runs)
    }

    /// Returns the newest intent for which `is_meant` is true, with its run. Returns `None` if
    /// there is none, or if that run's work is finished, which makes its intents obsolete.
    ///
    /// # Errors
    /// Fails if the records can't be listed, or if the intent of a newer, unfinished run can't be
    /// read.
    pub fn find_intent<T: DeserializeOwned>(
        &self,
        commands: &[&str],
        file: &str,
        is_meant: impl Fn(&T) -> bool,
    ) -> Result<Option<(RunSummary, T)>, OperationError> {
        for run in self.list_tries(commands, Timestamp::UNIX_EPOCH)? {
            let is_over = run.meta.id != self.run.id() && overtaken::is_over(&self.site, &run);
            match read_intent(&self.site, &run.meta.id, file) {
                Ok(Some(intent)) if is_meant(&intent) => {
                    return Ok((!is_over).then_some((run, intent)));
                }
                Ok(_) => {}
                // That finished run may have completed the work of all runs before it.
                Err(_) if is_over => break,
                Err(unread) => return Err(unread),
            }
        }
        Ok(None)
    }

    /// Like [`Self::find_intent`], but for an intent about `node`, which any controller may have
    /// written. `node_of` returns the node that an intent is about.
    ///
    /// # Errors
    /// Fails if [`Self::find_intent`] does, or if etcd does not answer.
    pub async fn find_node_intent<T: DeserializeOwned>(
        &self,
        file: &str,
        node: &str,
        node_of: impl Fn(&T) -> &str,
    ) -> Result<NodeIntent<T>, OperationError> {
        let mut store = self.intents.lock().await;
        let key = intent_key(file, node);

        if let Some(etcd) = &store.etcd
            && let Some(value) = etcd.get(&key).await?
        {
            let shared: SharedIntent<T> = serde_json::from_slice(&value).map_err(|error| {
                OperationError::new(format!(
                    "what an earlier run set out to do can't be read: the etcd key {key}: {error}"
                ))
                .hint("to plan from the cluster as it is now, delete that key with etcdctl")
            })?;

            let is_new = store.keys.insert(key);
            let is_valid = match kopsrun_journal::summary(&self.site.runs, &shared.holder.run) {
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

            if is_valid && node_of(&shared.intent) == node {
                return Ok(NodeIntent::Unfinished(shared.intent));
            }
        }

        let Some((run, intent)) =
            self.find_intent(&NODE_JOINS, file, |intent| node_of(intent) == node)?
        else {
            return Ok(NodeIntent::Absent);
        };

        // If the intent was saved in etcd and is gone now, another run has finished the work.
        let is_over =
            store.etcd.is_some() && self.site.runs.entry(&run.meta.id).join(SHARED).exists();
        Ok(if !is_over {
            NodeIntent::Unfinished(intent)
        } else if run.meta.id == self.run.id() {
            NodeIntent::Overtaken
        } else {
            NodeIntent::Absent
        })
    }

    /// Marks all intents about `node` for deletion from etcd when this run is done.
    pub async fn supersede_intents(&self, node: &str) {
        self.intents.lock().await.keys.insert(intent_key("", node));
    }

    /// Saves the intents in the run record, and those about a node also in etcd.
    ///
    /// # Errors
    /// Fails if the record or etcd can't be written. Nothing has been changed at that point.
    pub async fn write_intents(&self, intents: &[PlanIntent]) -> Result<(), OperationStop> {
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
                    .map_err(OperationError::from)?;

                store.keys.insert(key);
                let keys: Vec<&str> = store.keys.iter().map(String::as_str).collect();
                self.run.write_file(SHARED, keys.join("\n").as_bytes())?;
            }

            // Write the file after the key: a file without its key would look like finished work.
            self.run
                .write_file(intent.file, format!("{:#}", intent.content).as_bytes())?;
        }
        Ok(())
    }

    /// Deletes this run's intents from etcd when its work is done. `reconnect` is used if that
    /// fails, because the members that this run knew may be gone by now.
    pub async fn delete_intents(
        &self,
        reconnect: impl AsyncFn() -> Result<EtcdCluster, OperationError>,
    ) {
        let store = std::mem::take(&mut *self.intents.lock().await);
        // Remove this file first. Otherwise, if the run is killed before it ends, the missing keys
        // would look as if another run had overtaken it.
        std::fs::remove_file(self.run.dir().join(SHARED)).ok();

        for key in &store.keys {
            if let Some(etcd) = &store.etcd
                && etcd.delete_prefix(key).await.is_err()
                && let Err(why) =
                    async { Ok::<_, OperationError>(reconnect().await?.delete_prefix(key).await?) }
                        .await
            {
                self.warn(None, format!("other controllers may take this work for unfinished ({why}); to end that: etcdctl del --prefix {key}"));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_cluster::TestCluster;

    #[test]
    fn a_damaged_intent_is_not_taken_for_a_missing_one() {
        let cluster = TestCluster::new();
        let run = &cluster.cx.run;
        let read = || read_intent::<Json>(&cluster.cx.site, run.id(), "node.json");
        assert_eq!(read(), Ok(None));

        run.write_file("node.json", b"{").expect("written");

        let why = read().expect_err("half a file").message;
        assert!(why.contains("set out to do can't be read"), "{why}");
        assert!(why.contains("node.json"), "{why}");
    }

    #[test]
    fn unreadable_runs_are_not_taken_for_a_first_try() {
        let cluster = TestCluster::new();
        let runs = &cluster.cx.site.runs;
        std::fs::remove_dir_all(runs).expect("removed");
        std::fs::write(runs, "not a directory").expect("written");

        let tries = cluster.cx.list_tries(&NODE_JOINS, Timestamp::now());

        let why = tries.map(drop).expect_err("a failure").message;
        assert!(why.starts_with("earlier runs can't be read"), "{why}");
    }
}
