//! Takes the last known state of a cluster from its latest backup set, where that knows more than the
//! controller's own record. So every controller notices an etcd that has lost the newest data.

use super::{ListedSet, SetCatalog, list_locations};
use crate::cluster_identity::{self, find_fingerprint};
use crate::etcd::status;
use kopsrun_backup::store::ListingDepth;
use kopsrun_backup::{BackupSet, ClusterFingerprint, KnownCluster};
use kopsrun_step_engine::OperationError;
use kopsrun_step_engine::cluster_site::ClusterSite;

/// Returns the last known state of the cluster on these `disks`, or `None` if nobody has seen it.
pub async fn find_last_seen(
    site: &ClusterSite,
    disks: &[ClusterFingerprint],
) -> Result<Option<KnownCluster>, OperationError> {
    let own = cluster_identity::last_seen(site, disks)?;
    if disks.iter().all(|disk| disk.peer_urls.is_empty()) {
        return Ok(own);
    }

    let is_wanted = |set: &BackupSet| {
        find_fingerprint(set)
            .is_some_and(|print| disks.iter().any(|disk| disk.has_same_machines(&print)))
    };
    let (listings, _) = list_locations(&site.places(), ListingDepth::Newest(&is_wanted)).await?;
    let catalog = SetCatalog::new(&listings, Vec::new());
    Ok(match catalog.find_latest_of(disks) {
        Some(set) => Some(merge_records(own, set)),
        None => own,
    })
}

/// Refuses like [`cluster_identity::check_known_data`], by what the sets in the stores know. An etcd
/// that can't be reached is left to the backup itself.
pub async fn check_stored_data(site: &ClusterSite) -> Result<(), OperationError> {
    let Ok((etcd, _)) = status::open(site).await else {
        return Ok(());
    };
    let machines = cluster_identity::live(&etcd, 0).await;
    let Ok(Some(before)) = find_last_seen(site, &[machines]).await else {
        return Ok(());
    };

    // The revision is read last, because another controller may take a set at any time.
    let Ok(view) = etcd.cluster_view().await else {
        return Ok(());
    };
    let now = cluster_identity::read_live_cluster(&etcd, &view).await;
    if cluster_identity::has_lost_data(&etcd, &before, &now, &view).await {
        return Err(cluster_identity::refuse_lost_data(&before, &now));
    }
    Ok(())
}

impl SetCatalog {
    /// Returns the set that was taken last of the machines with these fingerprints, whatever data they
    /// had. So an operator's consent to other data ends the alarm on all controllers.
    pub fn find_latest_of(&self, prints: &[ClusterFingerprint]) -> Option<&ListedSet> {
        let mut sets = self.sets.iter();
        sets.rfind(|set| {
            prints
                .iter()
                .any(|print| print.has_same_machines(&set.cluster))
        })
    }
}

fn merge_records(own: Option<KnownCluster>, set: &ListedSet) -> KnownCluster {
    let mut known = KnownCluster {
        at: set.taken,
        revision: set.revision,
        ..KnownCluster::from(set.cluster.clone())
    };
    match own {
        None => known,
        Some(own) if own.at >= set.taken || own.revision >= set.revision => own,
        Some(own) if own.fingerprint.etcd_cluster_id == set.cluster_id => KnownCluster {
            at: set.taken,
            revision: set.revision,
            ..own
        },
        Some(own) => {
            known.earlier = own.earlier;
            known.earlier.insert(own.fingerprint.etcd_cluster_id);
            known.fingerprint.ca_history = own.fingerprint.ca_history;
            known
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use jiff::Timestamp;

    #[test]
    fn only_a_later_set_with_newer_data_replaces_the_own_record() {
        let own = KnownCluster {
            revision: 100,
            ..KnownCluster::default()
        };
        let merge = |revision| {
            let set = ListedSet {
                taken: Timestamp::MAX,
                cluster_id: "restored".to_owned(),
                revision,
                ..ListedSet::default()
            };
            merge_records(Some(own.clone()), &set)
        };

        assert_eq!(merge(50), own);
        assert_eq!(merge(1_000).revision, 1_000);
        assert!(
            merge(1_000)
                .earlier
                .contains(&own.fingerprint.etcd_cluster_id)
        );
    }
}
