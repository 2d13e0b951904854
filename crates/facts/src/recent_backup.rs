//! Requires a recent verified backup before etcd or the control plane is changed, as the last
//! resort if the change fails.

use crate::backup_catalog::{ListedSet, SetCatalog};
use jiff::{SignedDuration, Timestamp};
use kopsrun_backup::KnownCluster;
use kopsrun_step_engine::OperationError;
use kopsrun_step_engine::cluster_site::ClusterSite;
use kopsrun_step_engine::hint::suggest_command;
use kopsrun_step_engine::hint::suggest_options;
use std::time::Duration;

/// The default for the maximum age of the backup.
pub const DEFAULT_MAX_AGE: Duration = Duration::from_hours(24);

/// Does the check of `ClusterState::require_recent_backup` for a caller that has no state, and that
/// already knows the cluster.
///
/// # Errors
/// There is no verified set, or it is older than `limit`.
pub async fn recent_backup_of(
    site: &ClusterSite,
    meant: Option<&KnownCluster>,
    limit: Duration,
) -> Result<String, OperationError> {
    let now = Timestamp::now();
    let on_controller = SetCatalog::read_controller(&site.backups)?;
    if let Ok(set) = require_recent(&on_controller, meant, limit, now) {
        return Ok(set);
    }
    let everywhere = SetCatalog::read_newest(&site.places(), meant).await?;
    require_recent(&everywhere, meant, limit, now)
}

/// Returns the name of the newest verified set of the cluster `meant`. Refuses if there is none, or
/// if it is older than `limit`.
pub fn require_recent(
    catalog: &SetCatalog,
    meant: Option<&KnownCluster>,
    limit: Duration,
    now: Timestamp,
) -> Result<String, OperationError> {
    let mut sets = catalog.list_sets_of(meant);
    let incomplete = sets.last().copied().filter(|set| set.lacks_essentials);
    sets.retain(|set| !set.lacks_essentials);
    let verified = sets.iter().rfind(|set| set.verification.is_some());
    let mut refusal = match verified {
        Some(set) if is_recent(set, limit, now) => return Ok(set.name.clone()),
        Some(set) => OperationError::new(format!(
            "the newest verified backup, {}, is {} hours old",
            set.name,
            now.duration_since(set.taken).as_hours()
        )),
        None if !catalog.describe_unread_stores().is_empty() => OperationError::new(
            "no verified backup of this cluster is known, but not all sets in stores can be read",
        ),
        None if catalog.has_stores => OperationError::new(
            "there is no verified backup of this cluster on the controller or in a store",
        ),
        None => {
            OperationError::new("there is no verified backup of this cluster on the controller")
        }
    };

    if let Some(set) = incomplete {
        refusal = refusal.hint(format!(
            "{} doesn't count: it lacks the files or keys of the control plane",
            set.name
        ));
    }
    refusal = refusal.hints(catalog.advise_on_stores());
    refusal = match sets.last() {
        Some(set) if is_recent(set, limit, now) && !set.has_failed => refusal.hint(
            suggest_command(
                "the newest set only lacks its restore drill",
                "kopsrun backup drill",
            )
            .value(&set.name),
        ),
        _ => refusal.hint(
            suggest_command("take a backup", "kopsrun backup create")
                .followed_by(suggest_command("then verify it", "kopsrun backup drill")),
        ),
    };

    let older = suggest_options("or accept an older backup", "--backup-age 48h");
    let refusal = match verified {
        Some(_) => refusal.hint(older),
        None => refusal,
    };
    Err(refusal.hint(suggest_options(
        "or continue without one",
        "--skip-check=backup",
    )))
}

fn is_recent(set: &ListedSet, limit: Duration, now: Timestamp) -> bool {
    now.duration_since(set.taken) <= SignedDuration::try_from(limit).unwrap_or(SignedDuration::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn check_set(
        taken: &str,
        is_verified: bool,
        limit: Duration,
    ) -> Result<String, OperationError> {
        check_catalog(&make_set(taken, is_verified), limit)
    }

    fn make_set(taken: &str, is_verified: bool) -> ListedSet {
        let verification = json!({
            "at": taken, "manifest_sha256": "", "etcd_version": "", "revision": 1, "keys": 1,
            "hash_compared": true, "seconds": 1.0,
        });
        ListedSet {
            name: "etcd-1".to_owned(),
            taken: taken.parse().expect("a time"),
            verification: is_verified
                .then(|| serde_json::from_value(verification).expect("a verification")),
            ..ListedSet::default()
        }
    }

    fn check_catalog(set: &ListedSet, limit: Duration) -> Result<String, OperationError> {
        let catalog = json!({ "sets": [set], "damaged": [], "has_stores": false });
        let catalog = serde_json::from_value(catalog).expect("a catalog");

        let now = "2026-12-02T10:00:00Z".parse().expect("a time");
        require_recent(&catalog, Some(&KnownCluster::default()), limit, now)
    }

    #[test]
    fn a_set_without_the_control_plane_is_no_recent_backup() {
        let set = ListedSet {
            lacks_essentials: true,
            ..make_set("2026-12-02T09:00:00Z", true)
        };
        let why = check_catalog(&set, DEFAULT_MAX_AGE).expect_err("a refusal");
        assert!(why.to_line().contains("etcd-1 doesn't count"), "{why}");
    }

    #[test]
    fn only_a_fresh_one_will_do() {
        let fresh = check_set("2026-12-01T10:00:00Z", true, DEFAULT_MAX_AGE);
        assert_eq!(fresh.as_deref(), Ok("etcd-1"));

        let old = check_set("2026-12-01T09:59:59Z", true, DEFAULT_MAX_AGE).expect_err("too old");
        assert!(old.message.contains("24 hours old"), "{old}");
        assert!(check_set("2026-12-01T09:59:59Z", true, DEFAULT_MAX_AGE * 2).is_ok());

        let unverified = check_set("2026-12-02T09:00:00Z", false, DEFAULT_MAX_AGE);
        let why = unverified.expect_err("not verified");
        assert_eq!(
            why.message,
            "there is no verified backup of this cluster on the controller"
        );
        let hints = why.hints;
        assert!(hints[0].ends_with("backup drill etcd-1"), "{hints:?}");
    }
}
