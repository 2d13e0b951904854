//! Recognizes a cluster's only etcd member that has lost its data and has started again empty. It
//! has quorum, often with the old cluster ID, and its revision grows as the API server fills it.

use super::facts::RestoreIntent;
use kopsrun_backup::KnownCluster;
use kopsrun_facts::cluster_identity::{has_known_authorities, has_lost_kube_system};
use kopsrun_facts::etcd::detect_quorum::AnsweringMajority;
use kopsrun_state::{ClusterState, PlanOutcome, PlanResult};
use kopsrun_step_engine::cluster_site::ClusterSite;

/// Returns the revision of the running etcd if it is such a member, or 0 if that can't be read.
/// Returns `None` if it may have the cluster's data, if another host has data, or if the hosts have
/// other CAs.
pub(crate) fn find_emptied_revision(
    site: &ClusterSite,
    quorum: Option<&AnsweringMajority>,
    state: &ClusterState,
) -> PlanResult<Option<i64>> {
    let Some(quorum) = quorum.filter(|quorum| quorum.voters == 1 && quorum.unwell.is_empty())
    else {
        return Ok(None);
    };
    let Some(known) = state.last_seen_cluster(site)? else {
        return Ok(None);
    };
    let disks = state.disk_fingerprints(site)?;
    let with_data = disks.iter().filter(|disk| !disk.etcd_cluster_id.is_empty());
    if with_data.count() > 1 || !has_known_authorities(known, &disks) {
        return Ok(None);
    }

    // Kubernetes never deletes kube-system. With the known UID the data is the cluster's own, even
    // if it is older than the controller has seen.
    let revision = quorum.has.map(|(revision, _)| revision);
    if known.fingerprint.kube_system_uid.is_some()
        && let Ok(uid) = state.kube_system_uid().attempt()?
    {
        let is_emptied = has_lost_kube_system(known, &disks, uid);
        return Ok(is_emptied.then_some(revision.unwrap_or_default()));
    }

    if state.has_other_data(known).attempt()? == Ok(true) {
        return Ok(Some(revision.unwrap_or_default()));
    }

    // The revision can't tell an empty start from older data, so a backup must be ahead of it too.
    let Some(revision) = revision.filter(|revision| *revision < known.revision) else {
        return Ok(None);
    };
    let sets = state.all_sets()?.list_sets_of(Some(known));
    let has_later_set = sets
        .iter()
        .any(|set| set.verification.is_some() && set.revision > revision);
    Ok(has_later_set.then_some(revision))
}

/// Returns true if the restore `begun` replaces an emptied member, and a disk at `revision` is
/// behind what the cluster had. Any other disk may be the real one, which the operator has found since.
pub(crate) fn is_emptied_disk(begun: &RestoreIntent, known: &KnownCluster, revision: i64) -> bool {
    begun.emptied_revision.is_some()
        && revision < known.revision
        && !known.had_cluster_id(begun.cluster_id())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_disk_that_is_not_behind_may_be_the_real_one() {
        let known = KnownCluster {
            revision: 100,
            ..KnownCluster::default()
        };
        let begun = RestoreIntent {
            set: "cluster-1".to_owned(),
            token: "kopsrun-1".to_owned(),
            members: Vec::new(),
            bump: None,
            revision: 1000,
            emptied_revision: Some(150),
        };

        assert!(is_emptied_disk(&begun, &known, 99));
        assert!(!is_emptied_disk(&begun, &known, 100));
        assert!(!is_emptied_disk(&begun, &known, 900));
    }
}
