//! The step that verifies that all members serve the data of the backup set.

use crate::restore_etcd::restore_context::RestoreContext;
use jiff::Timestamp;
use kopsrun_backup::{KnownCluster, KnownClusters};
use kopsrun_cluster::ClusterView;
use kopsrun_step_engine::step::StepDefinition;
use kopsrun_step_engine::wording::count_of;
use kopsrun_step_engine::{OperationError, StepCheck};
use std::collections::BTreeMap;

pub(super) fn step() -> StepDefinition<RestoreContext> {
    let sentence = "check that all members have the same hash, and the keys of the backup set";
    StepDefinition::new("verify", check, run)
        .title("Verify the etcd cluster")
        .sentence(sentence)
}

async fn check(restore: &RestoreContext) -> Result<StepCheck, OperationError> {
    let proof = restore.verified.get();
    Ok(proof.cloned().map_or(StepCheck::Needed, StepCheck::Done))
}

async fn run(restore: &RestoreContext) -> Result<(), OperationError> {
    let (etcd, view) = restore
        .view_if_formed()
        .await
        .map_err(OperationError::new)?;
    etcd.disarm_former_members().await?;

    let healthy = view.members.iter().filter(|observed| observed.healthy());
    let members: Vec<_> = healthy.map(|observed| observed.member.clone()).collect();
    let (revision, same) = etcd.compare_hashes(&members).await?;
    if !same {
        return Err(OperationError::new(format!(
            "the members don't have the same data at revision {revision}"
        )));
    }

    let (counted_at, keys) = etcd.count().await?;
    check_key_count(restore, counted_at, keys)?;
    let wanted = restore
        .set
        .manifest
        .snapshot
        .as_ref()
        .map(|s| s.summary.keys);
    let sentence = format!(
        "{} with the same {} at revision {revision} (the backup has {})",
        count_of(members.len(), "member"),
        count_of(keys, "key"),
        wanted.unwrap_or_default()
    );

    remember(restore, &view)?;
    etcd.check_writes().await?;
    // The lock is one of the set's keys, so it must stay until they are counted.
    etcd.delete_restored_lock(restore.set.manifest.revision())
        .await?;
    restore.verified.get_or_init(|| sentence);
    Ok(())
}

/// Fails if the restored cluster, which has `keys` at `revision`, lacks keys of the set.
pub(super) fn check_key_count(
    restore: &RestoreContext,
    revision: i64,
    keys: u64,
) -> Result<(), OperationError> {
    let Some(snapshot) = &restore.set.manifest.snapshot else {
        return Ok(());
    };
    let restored_revision = match restore.intent.bump {
        Some(_) => restore.intent.revision,
        None => restore.set.manifest.revision(),
    };

    // The end of a lease deletes keys, and raises the revision as each write does.
    let wanted = if revision <= restored_revision {
        snapshot.summary.keys
    } else if restore.running {
        // Clients may have deleted any key since an earlier attempt started the cluster.
        0
    } else {
        count_lasting_keys(&snapshot.summary.resources)
    };
    if keys < wanted {
        return Err(OperationError::new(format!(
            "etcd has {} at revision {revision}, but the backup has {}",
            count_of(keys, "key"),
            snapshot.summary.keys
        )));
    }
    Ok(())
}

/// Counts the keys that can't have a lease. Any key outside of Kubernetes may have one.
fn count_lasting_keys(resources: &BTreeMap<String, u64>) -> u64 {
    let may_expire = |name: &str| name == "other" || name == "events" || name.ends_with("leases");
    let lasting = resources.iter().filter(|(name, _)| !may_expire(name));
    lasting.map(|(_, count)| count).sum()
}

/// Records the new ID of the cluster on the controller. The earlier IDs are kept, so that older
/// backup sets are still accepted as sets of this cluster.
fn remember(restore: &RestoreContext, view: &ClusterView) -> Result<(), OperationError> {
    let id = format!("{:x}", view.cluster_id);
    let manifest = &restore.set.manifest;
    // A fingerprint that was recorded since an earlier attempt is newer than that of the set.
    let seen = restore.known.as_ref().map(|seen| &seen.fingerprint);
    let seen = seen.filter(|print| print.etcd_cluster_id == id);
    let print = seen.or(manifest.cluster.as_ref());
    let mut fingerprint = print.cloned().unwrap_or_default();
    fingerprint.etcd_cluster_id.clone_from(&id);

    let mut earlier = restore
        .known
        .as_ref()
        .map(|seen| seen.earlier.clone())
        .unwrap_or_default();
    earlier.extend(
        restore
            .known
            .iter()
            .map(|s| s.fingerprint.etcd_cluster_id.clone()),
    );
    earlier.extend(manifest.snapshot.iter().map(|s| s.cluster_id.clone()));
    earlier.remove(&id);

    let status = || view.members.iter().filter_map(|s| s.status.as_ref());
    let now = KnownCluster {
        witness: None,
        is_unchecked: false,
        at: Timestamp::now(),
        fingerprint,
        earlier,
        revision: view.revision(),
        raft_index: status().map(|s| s.raft_index).max().unwrap_or_default(),
        etcd_version: status()
            .map(|s| s.version.clone())
            .next()
            .unwrap_or_default(),
    };

    let mut known = KnownClusters::read(&restore.cx.site.backups)?;
    known.0.insert(restore.cx.site.cluster.clone(), now);
    Ok(known.write(&restore.cx.site.backups)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_with_a_lease_need_not_be_there() {
        let names = ["pods", "secrets", "events", "masterleases", "other"];
        let resources = BTreeMap::from(names.map(|name| (name.to_owned(), 5)));
        assert_eq!(count_lasting_keys(&resources), 10);
    }
}
