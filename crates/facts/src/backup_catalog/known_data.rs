//! Finds out whether the running etcd has lost the cluster's data. Its backup is refused: that would
//! become the newest set, and `recover` would no longer notice the loss.

use super::last_seen::compare_with_sets;
use crate::cluster_identity::{has_lost_data, is_replaced, last_seen, read_live_cluster};
use kopsrun_backup::{KnownCluster, KnownClusters};
use kopsrun_cluster::{ClusterView, EtcdCluster};
use kopsrun_step_engine::OperationError;
use kopsrun_step_engine::cluster_site::ClusterSite;
use kopsrun_step_engine::hint::suggest_command;

/// The knowledge with which the running etcd is compared.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HistoryCheck {
    /// The controller's record, and the sets in all locations.
    Everywhere,
    /// The controller's record and its own sets. An operation waits for no store.
    OnController,
    /// None: the operator keeps the running cluster, whatever it had before.
    Waived,
}

/// Returns the running cluster, or refuses if it has lost the known data. A store that is not read
/// prevents no backup. The cluster is then `is_unchecked`, so that its set can't hide a loss.
pub async fn check_known_data(
    site: &ClusterSite,
    etcd: &EtcdCluster,
    view: &ClusterView,
    check: HistoryCheck,
) -> Result<KnownCluster, OperationError> {
    let (mut now, witness) = tokio::join!(read_live_cluster(etcd, view), etcd.read_witness());
    now.witness = witness.unwrap_or_default();
    if check == HistoryCheck::Waived {
        forget_lost_cluster(site, etcd, &now, view).await?;
        return Ok(now);
    }

    let Some(loss) = compare_data(site, etcd, view, &mut now, check).await? else {
        return Ok(now);
    };

    let purpose = "only if you want to keep the running cluster instead of the old one";
    let keep =
        suggest_command(purpose, "kopsrun backup create").words("--skip-check=cluster-identity");
    Err(OperationError::new(format!("{loss}. No backup is taken"))
        .hint(suggest_command(
            "get the cluster's data back",
            "kopsrun recover",
        ))
        .hint(keep))
}

/// Says how the running etcd has lost the known data, or returns `None` if nothing shows that it has.
pub async fn describe_lost_data(
    site: &ClusterSite,
    etcd: &EtcdCluster,
    view: &ClusterView,
    check: HistoryCheck,
) -> Result<Option<String>, OperationError> {
    let mut now = read_live_cluster(etcd, view).await;
    compare_data(site, etcd, view, &mut now, check).await
}

/// Does the work of [`describe_lost_data`], and notes in `now` whether a store was left out.
async fn compare_data(
    site: &ClusterSite,
    etcd: &EtcdCluster,
    view: &ClusterView,
    now: &mut KnownCluster,
    check: HistoryCheck,
) -> Result<Option<String>, OperationError> {
    let mut places = site.places();
    if check == HistoryCheck::OnController {
        now.is_unchecked = !places.stores.is_empty();
        places.stores.clear();
    }

    // An unreadable record must not prevent a backup, and `note_seen` warns of it.
    let prints = [now.fingerprint.clone()];
    let own = last_seen(site, &prints).unwrap_or_default();
    let (before, store_failures) = compare_with_sets(own, &places, &prints).await?;
    now.is_unchecked |= !store_failures.is_empty();
    let Some(before) = before else {
        return Ok(None);
    };

    // Another controller may have taken a set since `view` was read.
    if before.revision > now.revision && !view.stale {
        now.revision = etcd.revision().await.unwrap_or(now.revision);
    }
    if is_replaced(&before, now) {
        return Ok(Some(format!(
            "this etcd was replaced by a restore, and has OLDER DATA than the restored one: revision {} against {}. Its old members may have come back",
            now.revision, before.revision
        )));
    }
    let loss = "the cluster has its old CAs, but OTHER DATA: etcd may have lost its disk and started empty";
    let has_lost = has_lost_data(etcd, &before, now, view).await;
    Ok(has_lost.then(|| loss.to_owned()))
}

/// Deletes the controller's records because of which the next backup would be refused.
async fn forget_lost_cluster(
    site: &ClusterSite,
    etcd: &EtcdCluster,
    now: &KnownCluster,
    view: &ClusterView,
) -> Result<(), OperationError> {
    // Several inventories may have a record of the same cluster.
    while let Ok(Some(before)) = last_seen(site, std::slice::from_ref(&now.fingerprint))
        && has_lost_data(etcd, &before, now, view).await
    {
        let mut known = KnownClusters::read(&site.backups)?;
        known.0.retain(|_, seen| *seen != before);
        known.write(&site.backups)?;
    }
    Ok(())
}
