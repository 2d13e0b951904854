//! Takes the last known state of a cluster from its latest backup set, where that knows more than the
//! controller's own record. So every controller notices an etcd that has lost the newest data.

use super::{ListedSet, SetCatalog, list_locations};
use crate::cluster_identity::{self, find_fingerprint};
use crate::urls::{host_and_port, url_host};
use kopsrun_backup::store::ListingDepth;
use kopsrun_backup::{BackupSet, ClusterFingerprint, KnownCluster};
use kopsrun_step_engine::cluster_site::{BackupLocations, ClusterSite};
use kopsrun_step_engine::{OperationError, groups};

/// Returns the last known state of the cluster on these `disks`, or `None` if no set that can be read
/// shows it. A caller that needs to know asks the catalogue for the stores that have failed.
pub async fn find_last_seen(
    site: &ClusterSite,
    disks: &[ClusterFingerprint],
) -> Result<Option<KnownCluster>, OperationError> {
    let own = cluster_identity::last_seen(site, disks)?;
    let disks: Vec<_> = (disks.iter().map(|disk| add_other_hosts(site, disk))).collect();
    Ok(compare_with_sets(own, &site.places(), &disks).await?.0)
}

/// Adds the peer URLs that the inventory's other etcd hosts would have. A host that is down may be the
/// only one that a restore has kept.
fn add_other_hosts(site: &ClusterSite, disk: &ClusterFingerprint) -> ClusterFingerprint {
    let mut print = disk.clone();
    for url in &disk.peer_urls {
        let Some(((scheme, _), (_, port))) = url.split_once("://").zip(host_and_port(url)) else {
            continue;
        };
        for host in groups::etcd_hosts(site) {
            let addresses = site.addresses(&host).for_etcd().into_iter();
            let urls = addresses.map(|address| format!("{scheme}://{}:{port}", url_host(&address)));
            print.peer_urls.extend(urls);
        }
    }
    print
}

/// Returns the controller's `own` record, or the state of the latest set of these `disks` if that
/// knows more. Also returns the errors of the stores.
pub(super) async fn compare_with_sets(
    own: Option<KnownCluster>,
    places: &BackupLocations,
    disks: &[ClusterFingerprint],
) -> Result<(Option<KnownCluster>, Vec<OperationError>), OperationError> {
    if disks.iter().all(|disk| disk.peer_urls.is_empty()) {
        return Ok((own, Vec::new()));
    }

    let is_wanted = |set: &BackupSet| {
        !(set.manifest.snapshot.iter()).any(|snapshot| snapshot.is_unchecked)
            && find_fingerprint(set)
                .is_some_and(|print| disks.iter().any(|disk| disk.has_same_machines(&print)))
    };
    let (listings, failures) = list_locations(places, ListingDepth::Newest(&is_wanted)).await?;
    let catalog = SetCatalog::new(&listings, failures);
    let known = match catalog.find_latest_of(disks) {
        Some(set) => Some(merge_records(own, set)),
        None => own,
    };
    Ok((known, catalog.store_failures))
}

impl SetCatalog {
    /// Returns the set that was taken last of the machines with these fingerprints, whatever data they
    /// had. So an operator's consent to other data ends the alarm on all controllers. An unchecked set
    /// counts only if it evidently continues the last checked one.
    fn find_latest_of(&self, prints: &[ClusterFingerprint]) -> Option<&ListedSet> {
        let is_of_machines = |set: &&ListedSet| {
            let mut prints = prints.iter();
            prints.any(|print| print.has_same_machines(&set.cluster))
        };
        let sets = self.sets.iter().filter(is_of_machines);
        sets.reduce(|latest, set| {
            if set.is_unchecked && !set.continues(latest) {
                latest
            } else {
                set
            }
        })
    }
}

impl ListedSet {
    /// Returns true if this set can't be that of an emptied or replaced etcd, unless `earlier` is.
    fn continues(&self, earlier: &Self) -> bool {
        let uid = &self.cluster.kube_system_uid;
        self.revision >= earlier.revision
            && *uid == earlier.cluster.kube_system_uid
            && (uid.is_some() || self.cluster_id != earlier.cluster_id)
    }
}

fn merge_records(own: Option<KnownCluster>, set: &ListedSet) -> KnownCluster {
    let mut known = KnownCluster {
        at: set.taken,
        revision: set.revision,
        witness: set.witness.clone(),
        is_unchecked: set.is_unchecked,
        ..KnownCluster::from(set.cluster.clone())
    };
    match own {
        None => known,
        Some(own) if own.is_unchecked && set.taken < own.at => known,
        Some(own) if own.at >= set.taken || own.revision >= set.revision => own,
        Some(own) if own.fingerprint.etcd_cluster_id == set.cluster_id => KnownCluster {
            at: set.taken,
            revision: set.revision,
            witness: own.witness.or(known.witness),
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

    #[test]
    fn a_set_that_was_taken_without_the_stores_hides_no_loss() {
        let take = |second: i64, uid: &str, is_unchecked: bool| ListedSet {
            taken: Timestamp::from_second(second).expect("a time"),
            cluster: ClusterFingerprint {
                authorities: [("/ca.crt".to_owned(), "key".to_owned())].into(),
                peer_urls: ["https://node1:2380".to_owned()].into(),
                kube_system_uid: Some(uid.to_owned()),
                ..ClusterFingerprint::default()
            },
            revision: second,
            is_unchecked,
            ..ListedSet::default()
        };
        let find_latest = |later: ListedSet| {
            let machines = [later.cluster.clone()];
            let catalog = SetCatalog {
                sets: vec![take(1, "real", false), later],
                ..SetCatalog::default()
            };
            catalog.find_latest_of(&machines).map(|set| set.revision)
        };

        assert_eq!(find_latest(take(2, "emptied", true)), Some(1));
        assert_eq!(find_latest(take(2, "real", true)), Some(2));
        assert_eq!(find_latest(take(2, "consented", false)), Some(2));

        let own = KnownCluster {
            at: Timestamp::MAX,
            is_unchecked: true,
            ..KnownCluster::from(take(2, "emptied", true).cluster)
        };
        let known = merge_records(Some(own), &take(1, "real", false));
        assert_eq!(known.fingerprint.kube_system_uid.as_deref(), Some("real"));
    }
}
