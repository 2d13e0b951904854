//! Finds backup sets by name or as `latest`, in the controller's backup directory and in stores.

use crate::backup::snapshot::{self, SnapshotVerdict};
use futures::future::join_all;
use kopsrun_backup::manifest::SetManifest;
use kopsrun_backup::store::{self, BackupStore, DirectoryStore, ListingDepth};
use kopsrun_backup::{BackupSet, DecryptionKeys};
use kopsrun_facts::backup_catalog::{
    LocationListing, SetCopies, find_set, list_locations, merge_listings,
};
use kopsrun_facts::cluster_identity;
use kopsrun_journal::EventSink;
use kopsrun_safe_types::foreign::JoinName;
use kopsrun_step_engine::OperationError;
use kopsrun_step_engine::cluster_site::BackupLocations;
use kopsrun_step_engine::cluster_site::ClusterSite;
use kopsrun_step_engine::hint::suggest_command;
use kopsrun_step_engine::wording::list_some;

const SETS_ELSEWHERE: &str = "on a new controller, give the key with --identity, and the place with --store; for a set that you have copied, give the directory above it with --backups-dir";

/// Like [`find_set`], but fails if the set doesn't exist.
pub async fn require_set(
    places: &BackupLocations,
    name: &str,
    sink: &dyn EventSink,
) -> Result<BackupSet, OperationError> {
    let set = find_set(places, name, sink).await?;
    set.ok_or_else(|| describe_missing_set(name))
}

pub fn describe_missing_set(name: &str) -> OperationError {
    OperationError::new(format!("there is no backup set {name}"))
        .hint(suggest_command("list them", "kopsrun backup list"))
        .hint(SETS_ELSEWHERE)
}

/// Lists the names of the `wanted` sets on the controller and in the stores, the newest first.
/// Warns about a store that fails and about a set that can't be used.
pub(super) async fn list_names(
    places: &BackupLocations,
    wanted: &(dyn Fn(&BackupSet) -> bool + Sync),
    sink: &dyn EventSink,
) -> Result<Vec<String>, OperationError> {
    let (listings, closed) = list_locations(places, ListingDepth::All).await?;
    Ok(select_names(&listings, &closed, wanted, sink))
}

/// Returns the first name that [`list_names`] would list, without reading all sets. `wanted` must
/// accept only sets with a snapshot.
pub(super) async fn find_newest(
    places: &BackupLocations,
    wanted: &(dyn Fn(&BackupSet) -> bool + Sync),
    sink: &dyn EventSink,
) -> Result<Option<String>, OperationError> {
    let (listings, closed) = list_locations(places, ListingDepth::Newest(wanted)).await?;
    let names = select_names(&listings, &closed, wanted, sink);
    Ok(names.into_iter().next())
}

/// Does the work of [`list_names`] with the result of [`list_locations`].
fn select_names(
    listings: &[LocationListing],
    closed: &[OperationError],
    wanted: &(dyn Fn(&BackupSet) -> bool + Sync),
    sink: &dyn EventSink,
) -> Vec<String> {
    let damaged = listings
        .iter()
        .flat_map(|listing| listing.found.damaged.last())
        .map(|(name, why)| format!("{name}: {why}"));
    for why in closed.iter().map(|why| why.message.clone()).chain(damaged) {
        sink.warn(None, format!("there may be newer backup sets: {why}"));
    }

    let sets = merge_listings(listings).into_iter().rev();
    let sets = sets.map(|copies| copies.set).filter(|set| wanted(set));
    sets.map(|set| set.manifest.set.clone()).collect()
}

/// Returns a predicate for the sets that have a snapshot. With `site`, only that cluster's sets count.
async fn match_snapshots(
    site: Option<&ClusterSite>,
) -> Result<impl Fn(&BackupSet) -> bool + Sync + use<>, OperationError> {
    let is_ours = match site {
        Some(site) => Some(cluster_identity::sets_of_this_cluster(site).await?),
        None => None,
    };
    Ok(move |set: &BackupSet| {
        set.manifest.snapshot.is_some() && is_ours.as_ref().is_none_or(|is_ours| is_ours(set))
    })
}

/// Returns the name of the newest set with a snapshot, on the controller or in a store, or `None`
/// if there is none. With `site`, only that cluster's sets count.
pub(super) async fn find_latest(
    places: &BackupLocations,
    site: Option<&ClusterSite>,
    sink: &dyn EventSink,
) -> Result<Option<String>, OperationError> {
    let wanted = match_snapshots(site).await?;
    find_newest(places, &wanted, sink).await
}

/// The sets among which the word `latest` chooses.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LatestScope {
    /// A set that `restore objects --deleted` has taken counts only if it is verified.
    Backups,
    /// Such a set always counts, because the command reads deleted objects.
    WithHistory,
}

/// Returns the name of the set that the word `latest` in a command means. Says which set that is
/// and what it lacks, and fails if there is none.
pub async fn require_latest(
    places: &BackupLocations,
    site: Option<&ClusterSite>,
    scope: LatestScope,
    sink: &dyn EventSink,
) -> Result<String, OperationError> {
    let wanted = match_snapshots(site).await?;
    let (listings, closed) = list_locations(places, ListingDepth::Newest(&wanted)).await?;
    let sets = merge_listings(&listings);
    let names = select_names(&listings, &closed, &wanted, sink);
    let Some(newest) = names.first() else {
        let has_other_sets = sets.iter().any(|one| one.set.manifest.snapshot.is_some());
        return Err(describe_missing_latest(&closed, has_other_sets));
    };

    let counts = |copies: &&SetCopies<'_>| {
        let is_backup = !copies.set.is_history() || copies.verification.is_some();
        wanted(copies.set) && (is_backup || scope == LatestScope::WithHistory)
    };
    let passed_over = format!("{newest} is not verified, and was taken only to undo a deletion");
    let Some(SetCopies { set, .. }) = sets.iter().rfind(counts) else {
        let failure = OperationError::new(format!("`latest` means nothing: {passed_over}"));
        return Err(failure.hint("to use that set, give its name in place of `latest`"));
    };

    let name = &set.manifest.set;
    sink.inform(None, format!("the latest backup set is {name}"));
    if name != newest {
        sink.inform(None, format!("the newer set {passed_over}"));
    }
    if let Some(lack) = describe_lack(&set.manifest) {
        sink.warn(None, format!("{name} is PARTIAL: it lacks {lack}"));
    }
    Ok(name.clone())
}

/// Says what a set lacks for a restore of the whole cluster. Returns `None` if it lacks nothing.
fn describe_lack(manifest: &SetManifest) -> Option<String> {
    let mut parts = Vec::new();
    if manifest.lacks_control_plane() {
        parts.push("a control-plane node".to_owned());
    }
    if manifest.partial() {
        let nodes = manifest.missing.iter().map(|missing| &missing.node);
        parts.push(format!("the files of {}", list_some(nodes)));
    }
    if manifest.lacks_keys() {
        parts.push("encryption keys of its Secrets".to_owned());
    }
    (!parts.is_empty()).then(|| parts.join(", and "))
}

/// Says why `latest` names no set. `closed` has the failures of the stores. `has_other_sets` is true
/// if there are snapshots that were taken for those of another cluster.
fn describe_missing_latest(closed: &[OperationError], has_other_sets: bool) -> OperationError {
    let failure = if let Some(why) = closed.first() {
        OperationError::new(format!(
            "the latest backup set is unknown, because a store can't be read: {}",
            why.message
        ))
        .hints(why.hints.clone())
    } else if has_other_sets {
        OperationError::new(
            "`latest` means nothing: all backup sets with an etcd snapshot seem to belong to other clusters",
        )
        .hint("while the hosts are unreachable, sets are compared with the cluster that this inventory had last")
    } else {
        OperationError::new(
            "`latest` means nothing: this cluster has no usable backup set with an etcd snapshot",
        )
    };
    failure
        .hint(suggest_command("list all sets", "kopsrun backup list"))
        .hint(SETS_ELSEWHERE)
}

/// Downloads the set that a restore needs: the set `name`, or else the newest with files of `node`.
/// A manifest on the controller that no store can repair is no error here.
pub async fn fetch(
    site: &ClusterSite,
    name: Option<&str>,
    node: &str,
    sink: &dyn EventSink,
) -> Result<(), OperationError> {
    let places = &site.places();
    let Some(name) = name else {
        let ours = cluster_identity::sets_of_this_cluster(site).await?;
        let wanted = |set: &BackupSet| set.manifest.node(node).is_some() && ours(set);
        if let Some(newest) = list_names(places, &wanted, sink).await?.first() {
            download_unless_unusable(places, newest, sink).await?;
        }
        return Ok(());
    };
    download_unless_unusable(places, name, sink).await
}

async fn download_unless_unusable(
    places: &BackupLocations,
    name: &str,
    sink: &dyn EventSink,
) -> Result<(), OperationError> {
    let found = find_set(places, name, sink).await;
    // The restore says why it can't use such a set.
    if found.is_err() && places.here.path.entry(name).exists() {
        return Ok(());
    }
    found.map(drop)
}

/// Writes the set's verification status to all stores that have the set, because the status holds
/// for every copy. A store that fails causes only a warning.
pub async fn sync_verification(places: &BackupLocations, set: &BackupSet, sink: &dyn EventSink) {
    let described = places
        .stores
        .iter()
        .map(|store| store::sync_verification(set, store.as_ref()));
    for why in join_all(described)
        .await
        .into_iter()
        .filter_map(Result::err)
    {
        let verb = if set.read_verification().is_some() {
            "copy"
        } else {
            "drill"
        };
        sink.warn(None, format!(
                "the verification status could not be written to a store: {why}; when the store works again: kopsrun backup {verb} {}",
                set.manifest.set
            ));
    }
}

/// The result of reading one copy of a backup set.
pub struct CopyVerdict {
    pub set: String,
    /// The name of the store, or `None` for the controller.
    pub store: Option<String>,
    pub verdict: SnapshotVerdict,
    /// True if the copy is damaged, and each damaged file is intact in another copy.
    pub is_repairable: bool,
}

/// Reads each copy of the set `name` in the `listings`. A damaged copy loses its verification, unless
/// the copies together have all files intact. A store that fails gives an error.
pub async fn verify_copies(
    listings: &[LocationListing],
    name: &str,
    keys: &DecryptionKeys,
) -> Vec<Result<CopyVerdict, OperationError>> {
    let mut copies = Vec::new();
    let mut results = Vec::new();
    for listing in listings {
        let Some(set) = listing
            .found
            .sets
            .iter()
            .find(|set| set.manifest.set == name)
        else {
            continue;
        };
        let here = DirectoryStore::new(set.directory.path.clone());
        let store = listing.store.as_deref();
        match store::check(store.unwrap_or(&here), set).await {
            Ok(damaged) => copies.push((store, set, damaged)),
            // The closer check of the controller's copy names the file.
            Err(_) if store.is_none() => {
                results.push(verify_copy(None, set, Vec::new(), false, keys).await);
            }
            Err(why) => results.push(Err(OperationError::new(format!(
                "{}: {why}",
                listing.place()
            )))),
        }
    }

    for (store, set, damaged) in &copies {
        let is_intact_elsewhere = |file: &String| {
            copies
                .iter()
                .any(|(_, other, own)| other.manifest == set.manifest && !own.contains_key(file))
        };
        let is_repairable = !damaged.is_empty() && damaged.keys().all(is_intact_elsewhere);
        let wrong = damaged.values().cloned().collect();
        results.push(verify_copy(*store, set, wrong, is_repairable, keys).await);
    }
    results
}

/// Finishes the check of a copy whose checksums have shown the damage `wrong`. The controller's copy
/// is also decrypted and opened.
async fn verify_copy(
    store: Option<&dyn BackupStore>,
    set: &BackupSet,
    wrong: Vec<String>,
    is_repairable: bool,
    keys: &DecryptionKeys,
) -> Result<CopyVerdict, OperationError> {
    let mut verdict = SnapshotVerdict {
        wrong,
        locked: false,
    };
    match store {
        None if !is_repairable => verdict = snapshot::verify(set, keys),
        Some(store) if !is_repairable && !verdict.wrong.is_empty() => {
            set.revoke()?;
            store::sync_verification(set, store).await?;
        }
        _ => {}
    }
    Ok(CopyVerdict {
        set: set.manifest.set.clone(),
        store: store.map(|store| store.name().to_owned()),
        verdict,
        is_repairable,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use kopsrun_journal::NullSink;
    use kopsrun_step_engine::test_cluster::TestCluster;

    #[test]
    fn an_unreachable_store_is_not_taken_for_a_missing_backup() {
        let closed = [OperationError::new("node1 is unreachable")];

        let unread = describe_missing_latest(&closed, false).message;
        let of_others = describe_missing_latest(&[], true).message;

        assert!(unread.ends_with("node1 is unreachable"), "{unread}");
        assert!(of_others.contains("other clusters"), "{of_others}");
    }

    #[test]
    fn a_partial_set_names_its_missing_nodes() {
        let manifest = serde_json::json!({
            "version": 1, "set": "cluster-1", "taken": "2026-11-20T00:00:00Z", "paths": [], "nodes": [],
            "missing": [{ "node": "node4", "reason": "unreachable" }],
        });
        let mut manifest: SetManifest = serde_json::from_value(manifest).expect("a manifest");
        let lack = describe_lack(&manifest);
        assert_eq!(lack.as_deref(), Some("the files of node4"));

        manifest.missing.clear();
        assert_eq!(describe_lack(&manifest), None);
    }

    #[tokio::test]
    async fn a_new_controller_has_no_latest_set() {
        let cluster = TestCluster::new();
        let places = cluster.cx.site.places();
        let latest = require_latest(&places, None, LatestScope::Backups, &NullSink).await;

        let text = latest.expect_err("no set").to_line();
        assert!(
            text.contains("`latest` means nothing: this cluster has no usable backup set"),
            "{text}"
        );
        assert!(text.contains("--store"), "{text}");
    }
}
