//! Finds and copies backup sets, in the controller's backup directory and in stores.

use crate::backup::snapshot::SnapshotVerdict;
use futures::future::join_all;
use kopsrun_backup::manifest::SetManifest;
use kopsrun_backup::store::{self, BackupStore, CopyOutcome};
use kopsrun_backup::{BackupSet, SetListing};
use kopsrun_facts::backup_catalog::{LocationListing, list_locations, merge_listings};
use kopsrun_facts::cluster_identity;
use kopsrun_journal::EventSink;
use kopsrun_step_engine::cluster_site::BackupLocations;
use kopsrun_step_engine::cluster_site::ClusterSite;
use kopsrun_step_engine::hint::{suggest_command, suggest_options};
use kopsrun_step_engine::wording::list_some;
use kopsrun_step_engine::{OperationError, until_stopped};
use tokio_util::sync::CancellationToken;

/// Copies a set to all stores at the same time. A store that fails doesn't stop the others.
pub async fn copy(
    places: &BackupLocations,
    set: &BackupSet,
    allow_plain: bool,
    sink: &dyn EventSink,
    stop: &CancellationToken,
) -> Vec<(String, Result<CopyOutcome, OperationError>)> {
    if !places.stores.is_empty() && set.manifest.encryption().is_none() {
        let risk = "the backup set is not encrypted: anyone who can read the store gets the cluster's private keys";
        if !allow_plain {
            let refuse = |name: &str| {
                let failure = OperationError::new(format!("{name}: {risk}"));
                (
                    name.to_owned(),
                    Err(failure.hint(suggest_options("to copy it anyway, add", "--plain"))),
                )
            };
            return places
                .stores
                .iter()
                .map(|store| refuse(store.name()))
                .collect();
        }
        sink.warn(None, risk.to_owned());
    }

    if !places.stores.is_empty()
        && let Some(key) = places.here.signer.fingerprint_to_announce()
    {
        sink.inform(None, format!(
                "backup sets in stores are signed with the key {key}: write it down, a new controller needs it for `kopsrun backup trust`"
            ));
    }

    join_all(places.stores.iter().map(|store| async move {
        let name = store.name();
        let copied = match until_stopped(stop, store::copy(set, store.as_ref(), sink)).await {
            Some(copied) => copied.map_err(OperationError::from),
            None => Err(OperationError::new(format!(
                "{name}: {}",
                OperationError::stopped_by_operator()
            ))),
        };
        (name.to_owned(), copied)
    }))
    .await
}

/// Returns the set of this name, or `None` if there is none. A set that is not on the controller is
/// downloaded from the first store that has an intact copy, and so is a damaged file of one that is.
pub async fn find_set(
    places: &BackupLocations,
    name: &str,
    sink: &dyn EventSink,
) -> Result<Option<BackupSet>, OperationError> {
    let SetListing { sets, damaged } = kopsrun_backup::list(&places.here)?;
    let mut found = sets.into_iter().find(|set| set.manifest.set == name);
    if let Some((_, error)) = damaged.into_iter().find(|(set, _)| set == name) {
        let repaired = store::repair_manifest(&places.here, name, &places.stores, sink).await;
        let why = format!("the backup set {name} can't be used: {error}");
        found = Some(repaired.ok_or_else(|| OperationError::new(why))?);
    }
    if let Some(set) = found {
        store::repair(&set, &places.stores, sink).await?;
        return Ok(Some(set));
    }

    let mut failed: Vec<OperationError> = Vec::new();
    for store in &places.stores {
        let brought = async {
            if store::contains(store.as_ref(), name).await? {
                store::download(store.as_ref(), name, &places.here, sink)
                    .await
                    .map(Some)
            } else {
                Ok(None)
            }
        };
        match brought.await {
            Ok(Some(set)) => return Ok(Some(set)),
            Ok(None) => {}
            Err(why) => failed.push(why.into()),
        }
    }

    if failed.is_empty() {
        return Ok(None);
    }
    let why: Vec<&str> = failed.iter().map(|why| why.message.as_str()).collect();
    let message = format!(
        "no usable copy of the backup set {name} was found: {}",
        why.join("; ")
    );
    let hints = failed.iter().flat_map(|why| why.hints.clone());
    Err(hints.fold(OperationError::new(message), OperationError::hint))
}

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
    let (listings, closed) = list_locations(places).await?;
    Ok(select_names(&listings, &closed, wanted, sink))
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
    let sets = sets.filter(|set| wanted(set));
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
    Ok(list_names(places, &wanted, sink).await?.into_iter().next())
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
    let (listings, closed) = list_locations(places).await?;
    let sets = merge_listings(&listings);
    let names = select_names(&listings, &closed, &wanted, sink);
    let Some(newest) = names.first() else {
        let has_other_sets = sets.iter().any(|set| set.manifest.snapshot.is_some());
        return Err(describe_missing_latest(&closed, has_other_sets));
    };

    let counts = |set: &BackupSet| {
        scope == LatestScope::WithHistory || !set.is_history() || set.read_verification().is_some()
    };
    let passed_over = format!("{newest} is not verified, and was taken only to undo a deletion");
    let Some(set) = sets.iter().copied().rfind(|set| wanted(set) && counts(set)) else {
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
    let damaged = kopsrun_backup::list(&places.here)?.damaged;
    if damaged.iter().any(|(set, _)| set == name) {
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

/// Reads a store's copy of a set again. A damaged copy loses its verification.
pub async fn verify(
    store: &dyn BackupStore,
    set: &BackupSet,
) -> Result<SnapshotVerdict, OperationError> {
    let wrong = store::check(store, set).await;
    let wrong = wrong.map_err(|why| OperationError::new(format!("{}: {why}", store.name())))?;
    if !wrong.is_empty() {
        set.revoke()?;
        store::sync_verification(set, store).await?;
    }
    Ok(SnapshotVerdict {
        wrong,
        locked: false,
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
