//! Requires a recent verified backup before etcd or the control plane is changed, as the last
//! resort if the change fails.

use crate::engine::StepFailure;
use crate::engine::cluster_site::ClusterSite;
use crate::facts::cluster_identity;
use jiff::{SignedDuration, Timestamp};
use kopsrun_backup::{BackupSet, KnownCluster};
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// The default for the maximum age of the backup.
pub const DEFAULT_MAX_AGE: Duration = Duration::from_hours(24);

/// Returns the cluster's complete backup sets that have a snapshot, the oldest first.
///
/// Only the controller is searched, where sets are created and verified. A set in a store can't be
/// restored until it has been downloaded.
pub(crate) fn sets(
    site: &ClusterSite,
    meant: Option<&KnownCluster>,
) -> Result<Vec<BackupSet>, StepFailure> {
    // The sets of all clusters are in one directory. A cluster that doesn't answer, and that this
    // controller has never seen, has none.
    let Some(meant) = meant else {
        return Ok(Vec::new());
    };
    let mut sets = kopsrun_backup::list(&site.backups)?.sets;
    sets.retain(|set| {
        set.manifest.snapshot.is_some()
            && set.is_whole()
            && cluster_identity::check_same_cluster(set, meant).is_ok()
    });
    Ok(sets)
}

/// Returns the name of the newest verified backup set of this cluster.
///
/// # Errors
/// There is no verified set, or it is older than `limit`.
pub async fn require_recent_backup(
    site: &ClusterSite,
    limit: Duration,
) -> Result<String, StepFailure> {
    BackupAges::read(site).await?.require_recent(limit)
}

/// Does the check of [`require_recent_backup`] for a caller that already knows the cluster.
pub fn recent_backup_of(
    site: &ClusterSite,
    meant: Option<&KnownCluster>,
    limit: Duration,
) -> Result<String, StepFailure> {
    BackupAges::list(site, meant)?.require_recent(limit)
}

/// The newest backup sets of a cluster, each with its name and the time at which it was taken.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct BackupAges {
    read_at: Timestamp,
    newest: Option<(String, Timestamp)>,
    verified: Option<(String, Timestamp)>,
}

impl BackupAges {
    pub(crate) async fn read(site: &ClusterSite) -> Result<Self, StepFailure> {
        let meant = cluster_identity::expected_cluster(site).await?;
        Self::list(site, meant.as_ref())
    }

    fn list(site: &ClusterSite, meant: Option<&KnownCluster>) -> Result<Self, StepFailure> {
        let all = sets(site, meant)?;
        let describe = |set: &BackupSet| (set.manifest.set.clone(), set.manifest.taken);
        Ok(Self {
            read_at: Timestamp::now(),
            newest: all.last().map(describe),
            verified: all
                .iter()
                .rfind(|set| set.read_verification().is_some())
                .map(describe),
        })
    }

    /// Returns the name of the newest verified set. Refuses if that is older than `limit`.
    pub(crate) fn require_recent(&self, limit: Duration) -> Result<String, StepFailure> {
        check_age(self.verified.clone(), limit, self.read_at).map_err(|mut why| {
            if let Ok(set) = check_age(self.newest.clone(), limit, self.read_at) {
                why.hints[0] = format!(
                    "the newest set only lacks its restore drill: kopsrun backup drill {set}"
                );
            }
            why
        })
    }
}

fn check_age(
    verified: Option<(String, Timestamp)>,
    limit: Duration,
    now: Timestamp,
) -> Result<String, StepFailure> {
    let older = if verified.is_some() {
        "or accept an older backup with --backup-age 48h, "
    } else {
        ""
    };
    let why = match verified {
        None => "there is no verified backup of this cluster on the controller".to_owned(),
        Some((set, taken)) => {
            let age = now.duration_since(taken);
            if age <= SignedDuration::try_from(limit).unwrap_or(SignedDuration::MAX) {
                return Ok(set);
            }
            let hours = age.as_hours();
            format!("the newest verified backup, {set}, is {hours} hours old")
        }
    };

    Err(StepFailure::new(why)
        .hint("take a backup: kopsrun backup create; then verify it: kopsrun backup drill")
        .hint(format!(
            "{older}or continue without one with --without-backup"
        )))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_fresh_one_will_do() {
        let now: Timestamp = "2026-12-02T10:00:00Z".parse().expect("a time");
        let taken = |text: &str| Some(("etcd-1".to_owned(), text.parse().expect("a time")));
        assert_eq!(
            check_age(taken("2026-12-01T10:00:00Z"), DEFAULT_MAX_AGE, now).as_deref(),
            Ok("etcd-1")
        );
        let old =
            check_age(taken("2026-12-01T09:59:59Z"), DEFAULT_MAX_AGE, now).expect_err("too old");
        assert!(old.message.contains("24 hours old"), "{old}");
        assert!(check_age(taken("2026-12-01T09:59:59Z"), DEFAULT_MAX_AGE * 2, now).is_ok());
        assert!(check_age(None, DEFAULT_MAX_AGE, now).is_err());
    }
}
