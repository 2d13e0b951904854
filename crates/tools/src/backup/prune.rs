//! `backup prune`: removes the sets that the retention policy doesn't keep, in each location
//! separately. It never removes another cluster's sets, and never too many verified ones.

use kopsrun_backup::retention::{PruneCandidate, RetentionDecision, RetentionPolicy, plan};
use kopsrun_backup::store::ListingDepth;
use kopsrun_backup::{BackupError, BackupSet, KnownCluster, SetDirectory, store};
use kopsrun_facts::backup_catalog::{self, LocationListing};
use kopsrun_facts::cluster_identity;
use kopsrun_journal::LockHolder;
use kopsrun_step_engine::OperationError;
use kopsrun_step_engine::cluster_site::{BackupLocations, ClusterSite};
use kopsrun_step_engine::hint::{suggest_command, suggest_options};
use kopsrun_step_engine::run_identity::lock_machines;
use std::collections::BTreeSet;
use std::sync::Arc;

/// The decision for each set with a snapshot in one location, the oldest first.
pub struct PrunePlan {
    pub location_listing: LocationListing,
    /// One decision for each set with a snapshot.
    fates: Vec<RetentionDecision>,
    /// The sets that don't belong to this cluster, each with its name and the reason.
    pub foreign: Vec<(String, String)>,
}

impl PrunePlan {
    /// Returns the sets that the policy applies to, each with its decision.
    pub fn sets(&self) -> impl Iterator<Item = (&BackupSet, &RetentionDecision)> {
        sets_with_snapshot(&self.location_listing).zip(&self.fates)
    }

    pub fn sets_to_remove(&self) -> impl Iterator<Item = &BackupSet> {
        let gone = self
            .sets()
            .filter(|(_, fate)| **fate == RetentionDecision::Remove);
        gone.map(|(set, _)| set)
    }
}

/// Decides on the sets of all locations. Also returns the errors of the locations that can't be
/// read, from which nothing is removed. Sets with only certificates are ignored: they are small,
/// and no drill verifies them.
pub async fn plan_prune(
    site: &ClusterSite,
    policy: &RetentionPolicy,
) -> Result<(Vec<PrunePlan>, Vec<OperationError>), OperationError> {
    if (RetentionPolicy {
        verified: 0,
        ..*policy
    }) == RetentionPolicy::default()
    {
        return Err(
            OperationError::new("no retention policy was given").hint(suggest_options(
                "for example",
                "--keep last=3,daily=7,weekly=4,monthly=12",
            )),
        );
    }

    let meant = cluster_identity::expected_cluster(site).await?.ok_or_else(|| {
        OperationError::new("can't tell which backup sets belong to this cluster: it is unreachable and unknown to this controller")
            .hint(suggest_command("when the cluster is reachable, a new backup records its identity", "kopsrun backup create"))
    })?;

    plan_locations(&site.places(), policy, &meant).await
}

/// Does the work of [`plan_prune`] for the cluster `meant`.
pub async fn plan_locations(
    places: &BackupLocations,
    policy: &RetentionPolicy,
    meant: &KnownCluster,
) -> Result<(Vec<PrunePlan>, Vec<OperationError>), OperationError> {
    let (listings, mut closed) = backup_catalog::list_locations(places, ListingDepth::All).await?;
    let mut plans = Vec::new();
    for listing in listings {
        match decide_on_intact_sets(&places.here, listing, policy, meant).await {
            Ok(plan) => plans.push(plan),
            Err(why) => closed.push(why),
        }
    }
    keep_last_intact_copies(&places.here, &mut plans).await;
    Ok((plans, closed))
}

/// Keeps a copy that its location would remove, if the set stays elsewhere, but only damaged.
async fn keep_last_intact_copies(here: &SetDirectory, plans: &mut [PrunePlan]) {
    let removed = plans.iter().flat_map(PrunePlan::sets_to_remove);
    let removed: BTreeSet<_> = removed.map(|set| set.manifest.set.clone()).collect();
    let mut damaged = BTreeSet::new();
    let mut intact = BTreeSet::new();

    for plan in plans.iter() {
        let listing = &plan.location_listing;
        damaged.extend(listing.found.damaged.iter().map(|(name, _)| name.clone()));
        for (set, fate) in plan.sets() {
            let name = &set.manifest.set;
            if *fate == RetentionDecision::Remove
                || !removed.contains(name)
                || intact.contains(name)
            {
                continue;
            }
            match store::check(open_location(here, listing).as_ref(), set).await {
                Ok(wrong) if wrong.is_empty() => intact.insert(name.clone()),
                _ => damaged.insert(name.clone()),
            };
        }
    }

    for plan in plans {
        for (set, fate) in sets_with_snapshot(&plan.location_listing).zip(&mut plan.fates) {
            let name = &set.manifest.set;
            if *fate == RetentionDecision::Remove
                && damaged.contains(name)
                && !intact.contains(name)
            {
                *fate = RetentionDecision::Keep(vec!["damaged elsewhere"]);
            }
        }
    }
}

fn open_location(here: &SetDirectory, listing: &LocationListing) -> Arc<dyn store::BackupStore> {
    let here = || Arc::new(store::DirectoryStore::new(here.path.clone())) as _;
    listing.store.clone().unwrap_or_else(here)
}

/// Decides on the sets of one location. Older sets are removed because the newest and the verified ones
/// stay, so those are read again first: their files may have changed.
async fn decide_on_intact_sets(
    here: &SetDirectory,
    mut listing: LocationListing,
    policy: &RetentionPolicy,
    meant: &KnownCluster,
) -> Result<PrunePlan, OperationError> {
    let place = open_location(here, &listing);
    let mut intact = BTreeSet::new();

    loop {
        let plan = decide(listing, policy, meant);
        if plan.sets_to_remove().next().is_none() {
            return Ok(plan);
        }

        let ours = plan
            .sets()
            .filter(|(_, fate)| **fate != RetentionDecision::Foreign);
        let newest = ours.max_by_key(|(set, _)| set.manifest.revision());
        let needed = plan.sets().filter(|(_, fate)| fate.must_be_intact());
        let unread = needed
            .chain(newest)
            .find(|(set, _)| !intact.contains(&set.manifest.set));
        let Some((set, _)) = unread else {
            return Ok(plan);
        };

        let name = set.manifest.set.clone();
        let path = set.dir.clone();
        let wrong = store::check(place.as_ref(), set).await;
        let wrong =
            wrong.map_err(|why| OperationError::new(format!("{}: {name}: {why}", place.name())))?;
        listing = plan.location_listing;
        if wrong.is_empty() {
            intact.insert(name);
        } else {
            let reason = wrong.into_values().collect::<Vec<_>>().join("; ");
            listing.found.sets.retain(|set| set.manifest.set != name);
            listing
                .found
                .damaged
                .push((name, BackupError::Damaged { path, reason }));
        }
    }
}

fn decide(
    location_listing: LocationListing,
    policy: &RetentionPolicy,
    meant: &KnownCluster,
) -> PrunePlan {
    let mut foreign = Vec::new();
    let mut candidates = Vec::new();
    for set in sets_with_snapshot(&location_listing) {
        let whose = cluster_identity::check_same_cluster(set, meant);
        let archives = set.manifest.nodes.iter();
        let missing = set.manifest.missing.iter();
        candidates.push(PruneCandidate {
            taken: set.manifest.taken,
            verified: set.read_verification().is_some(),
            complete: set.manifest.is_complete(),
            doubtful: set.manifest.may_be_emptied(),
            revision: set.manifest.revision(),
            hosts: archives.map(|archive| archive.node.clone()).collect(),
            missing_hosts: missing.map(|missing| missing.node.clone()).collect(),
            ours: whose.is_ok(),
        });
        foreign.extend(whose.err().map(|why| (set.manifest.set.clone(), why)));
    }
    PrunePlan {
        fates: plan(&candidates, policy),
        foreign,
        location_listing,
    }
}

fn sets_with_snapshot(listing: &LocationListing) -> impl Iterator<Item = &BackupSet> {
    let sets = listing.found.sets.iter();
    sets.filter(|set| set.manifest.snapshot.is_some())
}

/// The sets that were removed from one location, and those that it refused to remove.
#[derive(Debug, Default)]
pub struct PruneResult {
    pub place: String,
    pub names: Vec<String>,
    pub refused: Vec<String>,
}

/// Removes the sets as planned, the oldest first. A set that a store refuses to remove stays, and
/// doesn't stop the other removals.
pub async fn remove(
    site: &ClusterSite,
    all: &[PrunePlan],
    holder: &LockHolder,
) -> Result<Vec<PruneResult>, OperationError> {
    // Hold the lock, so that nothing is restored from a set while it is being removed.
    let _lock = lock_machines(site, holder).await.map_err(|error| {
        OperationError::new(error.to_string()).hint("wait for that run to finish, or stop it")
    })?;
    Ok(remove_sets(&site.backups, all).await)
}

/// Does the work of [`remove`], without the lock.
pub async fn remove_sets(here: &SetDirectory, all: &[PrunePlan]) -> Vec<PruneResult> {
    let mut result = Vec::new();
    for pruning in all {
        let mut removed = PruneResult {
            place: pruning.location_listing.place().to_owned(),
            ..PruneResult::default()
        };
        for set in pruning.sets_to_remove() {
            let name = &set.manifest.set;
            let gone = match &pruning.location_listing.store {
                None => set.remove(),
                Some(store) => store::remove(store.as_ref(), name, here).await,
            };
            match gone {
                Ok(()) => removed.names.push(name.clone()),
                Err(why) => removed.refused.push(format!("{name}: {why}")),
            }
        }
        result.push(removed);
    }
    result
}

#[cfg(test)]
mod tests {
    use super::*;
    use kopsrun_step_engine::test_cluster::TestCluster;

    #[tokio::test]
    async fn nothing_is_pruned_for_a_cluster_that_cannot_be_identified() {
        let cluster = TestCluster::with_unreachable_hosts();
        let policy = RetentionPolicy {
            last: 3,
            ..RetentionPolicy::default()
        };

        let plans = plan_prune(&cluster.cx.site, &policy).await;
        let why = plans.map(drop).expect_err("an unknown cluster");
        assert!(
            why.message
                .starts_with("can't tell which backup sets belong to this cluster"),
            "{why}"
        );
    }
}
