//! `backup diff` and `backup show`: read the contents of snapshots without starting an etcd.

use crate::backup::snapshot;
use kopsrun_backup::manifest::SnapshotManifest;
use kopsrun_backup::snapshot::objects::{self, LatestEntry, ObjectLookup, ResourceDifference};
use kopsrun_backup::{BackupSet, DecryptionKeys, PlainFile};
use kopsrun_facts::etcd::status;
use kopsrun_step_engine::OperationError;
use kopsrun_step_engine::cluster_site::ClusterSite;
use kopsrun_step_engine::hint::suggest_command;
use std::collections::BTreeMap;

/// Returns, for each Kubernetes resource, what restoring `second` instead of `first` would remove,
/// add and change.
pub fn diff(
    first: &BackupSet,
    second: &BackupSet,
    keys: &DecryptionKeys,
) -> Result<BTreeMap<String, ResourceDifference>, OperationError> {
    let first = open(first, keys)?;
    let second = open(second, keys)?;
    objects::diff(first.path(), second.path()).map_err(|why| OperationError::new(why.to_string()))
}

/// Reads one key of a set. `key` is the name in etcd, with or without the prefix `/registry/`.
pub fn cat(
    set: &BackupSet,
    key: &str,
    keys: &DecryptionKeys,
) -> Result<LatestEntry, OperationError> {
    let opened = open(set, keys)?;
    let bare = key.trim_start_matches('/');
    let wanted = [
        key.to_owned(),
        format!("/registry/{bare}"),
        format!("/{bare}"),
    ];
    let wanted = wanted.map(String::into_bytes);

    let looked = objects::find(opened.path(), &wanted);
    match looked.map_err(|why| OperationError::new(why.to_string()))? {
        ObjectLookup::Found(entry) => Ok(*entry),
        ObjectLookup::Near(near) => {
            let failure = OperationError::new(format!("{} has no key {key}", set.manifest.set));
            Err(match near.as_slice() {
                [] => failure.hint(
                    suggest_command("list its resources", "kopsrun backup show")
                        .value(&set.manifest.set),
                ),
                near => near
                    .iter()
                    .fold(failure, |f, key| f.hint(format!("similar key: {key}"))),
            })
        }
    }
}

/// Returns the changes in the live etcd since the set was taken. Reads only keys from etcd.
pub async fn diff_live(
    site: &ClusterSite,
    set: &BackupSet,
) -> Result<BTreeMap<String, ResourceDifference>, OperationError> {
    let now = status::open(site).await?.0.list_key_revisions().await?;
    let set = set.clone();
    let keys = site.backup_keys.clone();
    let compare = move || {
        objects::diff_revisions(open(&set, &keys)?.path(), now)
            .map_err(|why| OperationError::new(why.to_string()))
    };
    tokio::task::spawn_blocking(compare)
        .await
        .map_err(|why| OperationError::new(why.to_string()))?
}

pub(super) fn require_snapshot(set: &BackupSet) -> Result<&SnapshotManifest, OperationError> {
    set.manifest.snapshot.as_ref().ok_or_else(|| {
        OperationError::new(format!("{} has no etcd snapshot", set.manifest.set)).hint(
            suggest_command("see which sets have a snapshot", "kopsrun backup list"),
        )
    })
}

pub(super) fn open(set: &BackupSet, keys: &DecryptionKeys) -> Result<PlainFile, OperationError> {
    Ok(snapshot::open(set, require_snapshot(set)?, keys)?)
}

#[cfg(test)]
mod tests {
    use super::*;
    use kopsrun_facts::test_objects::make_backup_set;

    #[test]
    fn a_set_with_only_certificates_has_no_keys_to_show() {
        let mut set = make_backup_set(&["node1"], &[]);
        set.manifest.snapshot = None;

        let entry = cat(&set, "pods/default/web", &DecryptionKeys::default());
        let why = entry.map(drop).expect_err("no snapshot");
        assert_eq!(why.message, "cluster-1 has no etcd snapshot");
    }
}
