//! `--deleted`: a new backup set saves etcd's history before it is compacted.

use super::select::{
    DEFINITIONS, HistorySelector, NAMESPACES, TypeMatching, is_recreated, list_containers,
};
use super::{ObjectSelection, OpenSnapshot};
use crate::backup::{CreateBackupOptions, backup_locations, create_of_kind, safety_set};
use jiff::SignedDuration;
use kopsrun_backup::snapshot::history::{ObjectHistory, ObjectKey};
use kopsrun_backup::{BackupSet, HISTORY_KIND};
use kopsrun_facts::api_resources::list_resources;
use kopsrun_facts::backup_catalog::HistoryCheck;
use kopsrun_facts::{cluster_identity, node};
use kopsrun_journal::EventSink;
use kopsrun_step_engine::cluster_site::ClusterSite;
use kopsrun_step_engine::hint::suggest_command;
use kopsrun_step_engine::{OperationError, groups};
use serde::Serialize;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

/// The longest time for which etcd keeps a deleted object.
const HISTORY_LENGTH: SignedDuration = SignedDuration::from_mins(10);

/// An object that was deleted within a snapshot's history.
#[derive(Debug, Serialize)]
pub struct RecentDeletion {
    #[serde(flatten)]
    pub key: ObjectKey,
    /// The last revision before its deletion began.
    pub revision: i64,
    /// True if an object of that name exists again, perhaps with other content.
    pub exists: bool,
    /// The number of objects that were deleted with this namespace or CustomResourceDefinition, not
    /// counting those that have an owner. `None` for other resources.
    pub contents: Option<usize>,
}

/// Returns a backup set with etcd's present history. The set includes the files of the etcd and
/// control-plane hosts, because they hold the encryption keys of the Secrets.
pub async fn save_history(
    site: &ClusterSite,
    sink: &dyn EventSink,
) -> Result<BackupSet, OperationError> {
    let hosts: BTreeSet<_> = groups::require_etcd_hosts(site)?
        .into_iter()
        .chain(groups::control_plane_hosts(site))
        .collect();
    let options = CreateBackupOptions {
        hosts: hosts.into_iter().collect(),
        more: Vec::new(),
        seal: safety_set::choose_encryption(site, sink)?,
    };

    let mut set = Box::pin(create_of_kind(
        site,
        &options,
        HISTORY_KIND,
        HistoryCheck::OnController,
        sink,
    ))
    .await?;
    if let Some(earlier) = Box::pin(find_equal_set(site, &set)).await {
        set.remove()?;
        set = earlier;
    }
    sink.inform(
        None,
        format!(
            "the last minutes of etcd's history are saved in the backup set {}",
            set.manifest.set
        ),
    );
    Ok(set)
}

/// Returns the set of the previous try, or `None` if an object was created or deleted since then.
/// Only a new snapshot can show that: the live keys hide an object that came and went.
async fn find_equal_set(site: &ClusterSite, new: &BackupSet) -> Option<BackupSet> {
    let sets = kopsrun_backup::list(&site.backups).ok()?.sets;
    let earlier = sets.into_iter().rfind(|set| {
        set.is_history()
            && set.manifest.set != new.manifest.set
            && set.manifest.cluster == new.manifest.cluster
            && set.manifest.is_complete()
            && new.manifest.taken.duration_since(set.manifest.taken) < HISTORY_LENGTH
    })?;

    let before = read_restorable_history(site, &earlier).await?;
    let now = read_restorable_history(site, new).await?;
    (before == now).then_some(earlier)
}

/// Returns the history of the objects that a restore may create, or `None` if it can't be read.
async fn read_restorable_history(site: &ClusterSite, set: &BackupSet) -> Option<ObjectHistory> {
    let mut history = OpenSnapshot::read(site, set).await.ok()?.history;
    history.retain(|key, lifetimes| !lifetimes.iter().all(|one| is_recreated(key, one)));
    Some(history)
}

/// Lists the deletions in the history of `set`, newest first.
pub async fn list_deletions(
    site: &ClusterSite,
    set: &BackupSet,
) -> Result<Vec<RecentDeletion>, OperationError> {
    let snapshot = OpenSnapshot::read(site, set).await?;
    let selector = snapshot.key_selector();
    let deleted = selector.list_deleted();

    let mut counts = BTreeMap::<ObjectKey, usize>::new();
    for (key, revision) in &deleted {
        let container =
            list_containers(key).find(|container| deleted.get(container) == Some(revision));
        *counts
            .entry(container.unwrap_or_else(|| key.clone()))
            .or_default() += 1;
    }

    let describe = |(key, count): (ObjectKey, usize)| RecentDeletion {
        revision: deleted[&key],
        exists: selector.find_lifetime(&key, selector.end).is_some(),
        contents: [NAMESPACES, DEFINITIONS]
            .contains(&key.resource.as_str())
            .then(|| count - 1),
        key,
    };
    let mut deletions: Vec<_> = counts.into_iter().map(describe).collect();
    deletions.sort_by_key(|deletion| Reverse(deletion.revision));
    Ok(deletions)
}

/// Chooses the backup set to restore from: `newest` if its history has the deletions, otherwise the
/// newest earlier set that has the objects. That set may come from a store.
///
/// # Errors
/// An object exists and wasn't deleted recently, or no set has it.
pub async fn choose_set(
    site: &ClusterSite,
    newest: BackupSet,
    selection: &mut ObjectSelection,
    sink: &dyn EventSink,
) -> Result<BackupSet, OperationError> {
    let resources = list_resources(&node::open(site).await?).await?;
    let namespace = selection.namespace.as_deref();
    let find_keys = |selector: &HistorySelector<'_>, argument: &str| {
        selector
            .find_keys(argument, namespace, &resources, TypeMatching::AnyCustom)
            .into_iter()
            .cloned()
            .collect::<Vec<_>>()
    };

    let now = OpenSnapshot::read(site, &newest).await?;
    let selector = now.key_selector();
    let is_in_history = |argument: &&String| {
        find_keys(&selector, argument)
            .iter()
            .any(|key| selector.find_deletion(key).is_some())
    };
    let (recent, older): (Vec<_>, Vec<_>) = selection.names.iter().partition(is_in_history);
    let Some(first) = older.first() else {
        return Ok(newest);
    };

    if let Some(key) = older
        .iter()
        .flat_map(|argument| {
            selector.find_keys(argument, namespace, &resources, TypeMatching::Strict)
        })
        .next()
    {
        let contents = (key.resource == NAMESPACES).then(|| {
            suggest_command(
                "to restore what was deleted in it",
                "kopsrun restore objects --deleted --all -n",
            )
            .value(&key.name)
        });
        let failure = OperationError {
            message: format!("{key} exists, and was not deleted in the last minutes"),
            hints: contents.into_iter().collect(),
        };
        return Err(failure.hint(suggest_command("if it was created again since, or a restore was interrupted, name an earlier set before the objects; to list them", "kopsrun backup list")));
    }

    if let Some(other) = recent.first() {
        return Err(selector
            .describe_missing(&format!("etcd's history has {other}, but not"), first)
            .hint("restore them with two commands, so that each comes from the newest data"));
    }

    let places = site.places();
    let is_ours = cluster_identity::sets_of_this_cluster(site).await?;
    let names = backup_locations::list_names(
        &places,
        &|set| set.manifest.snapshot.is_some() && is_ours(set),
        sink,
    )
    .await?;
    for name in names.iter().filter(|name| **name != newest.manifest.set) {
        sink.inform(
            None,
            format!("etcd's history has no {first}: looking in {name}"),
        );
        let search = async {
            let set = backup_locations::require_set(&places, name, sink).await?;
            let earlier = OpenSnapshot::read(site, &set).await?;
            let then = earlier.key_selector();
            let keys: Vec<_> = older
                .iter()
                .map(|argument| find_keys(&then, argument))
                .collect();
            let is_deleted = keys
                .iter()
                .flatten()
                .any(|key| then.find_lifetime(key, then.end).is_none());
            Ok::<_, OperationError>(
                keys.iter()
                    .all(|found| !found.is_empty())
                    .then_some((set, is_deleted)),
            )
        };
        match search.await {
            Ok(Some((set, is_deleted))) => {
                // If the objects exist at the end of that set, a deletion in its history is an
                // older one, and not the one to undo.
                selection.is_deleted = is_deleted;
                return Ok(set);
            }
            Ok(None) => {}
            Err(why) => sink.warn(None, format!("{name} is left out: {why}")),
        }
    }

    Err(selector
        .describe_missing("neither etcd's history nor a backup set has", first)
        .hint(suggest_command(
            "list what was deleted lately",
            "kopsrun restore objects --deleted",
        )))
}
