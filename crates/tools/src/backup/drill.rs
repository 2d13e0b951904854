//! `backup drill`: starts a temporary etcd from a backup set and checks its data. Only then is the
//! set VERIFIED.

use super::drill_api_server::ApiServerDrill;
use super::drill_host::RestoredEtcd;
pub use super::drill_host::{create_work_directory, place};
use crate::backup::{backup_locations, snapshot};
use jiff::Timestamp;
use kopsrun_backup::manifest::{SetGap, SnapshotManifest, describe_missing};
use kopsrun_backup::snapshot::SnapshotSummary;
use kopsrun_backup::{ApiServerReads, BackupSet, DrillVerification};
use kopsrun_cluster::ReleaseVersion;
use kopsrun_cluster::etcd::temporary_etcd::{TemporaryEtcdError, TemporaryEtcdHost, TrialResult};
use kopsrun_facts::cluster_identity;
use kopsrun_journal::{EventSink, MessageLevel, RunEvent};
use kopsrun_step_engine::OperationError;
use kopsrun_step_engine::cluster_site::ClusterSite;
use kopsrun_step_engine::hint::{OperatorHint, suggest_command};
use kopsrun_step_engine::wording::count_of;
use std::path::PathBuf;
use std::time::Instant;
use tokio_util::sync::CancellationToken;

/// The sources of a drill's programs: directories in which the operator has put them on the
/// controller, or else a node, which runs its own.
#[derive(Debug, Clone, Default)]
pub struct DrillPrograms {
    /// A container image on the nodes that contains the programs.
    pub image: Option<String>,
    /// The directory on the controller that the operator has named. It is searched first.
    pub configured: Option<PathBuf>,
    /// The directories of the controller's `PATH`.
    pub path: Vec<PathBuf>,
    /// If set, the only version of a node's programs that is accepted.
    pub release: Option<ReleaseVersion>,
}

/// The extent of a drill's checks.
#[derive(Clone, Copy)]
pub enum DrillDepth<'a> {
    /// Check only etcd's data. This suits an operation that continues with the same nodes: they
    /// have the encryption keys of the Secrets, and the operation should not be delayed.
    EtcdData,
    /// An API server must also read the objects. The token cancels that part.
    ApiServer(&'a CancellationToken),
    /// Like `ApiServer`, but an unreadable custom resource fails the drill only if it is among these
    /// resources of an encryption configuration.
    Encrypted(&'a CancellationToken, &'a [String]),
}

impl DrillDepth<'_> {
    /// Returns true if the drill fails when it can't read the custom resource `plural.group`.
    pub(super) fn requires_resource(self, name: &str) -> bool {
        let Self::Encrypted(_, resources) = self else {
            return true;
        };
        let group = name.split_once('.').map(|(_, group)| group);
        resources.iter().any(|entry| {
            entry == name || entry == "*.*" || group.is_some() && entry.strip_prefix("*.") == group
        })
    }
}

/// Returns the name of the set for a drill that names none: the newest with a snapshot, on the
/// controller or in a store. Sets that [`verify_set`] would refuse as another cluster's are skipped.
pub async fn find_default_set(
    site: &ClusterSite,
    sink: &dyn EventSink,
) -> Result<Option<String>, OperationError> {
    let places = site.places();
    let Some(meant) = cluster_identity::expected_cluster(site).await? else {
        return backup_locations::find_latest(&places, Some(site), sink).await;
    };

    let wanted = |set: &BackupSet| {
        set.manifest.snapshot.is_some() && cluster_identity::check_same_cluster(set, &meant).is_ok()
    };
    backup_locations::find_newest(&places, &wanted, sink).await
}

/// Runs the restore drill inside an operation, where it checks only etcd's data.
pub async fn drill(
    site: &ClusterSite,
    set: &BackupSet,
    wanted: &DrillPrograms,
    sink: &dyn EventSink,
) -> Result<DrillVerification, OperationError> {
    verify_set(site, set, wanted, DrillDepth::EtcdData, sink).await
}

/// Starts etcd from the set and compares its data. A set that fails loses its verification.
pub async fn verify_set(
    site: &ClusterSite,
    set: &BackupSet,
    wanted: &DrillPrograms,
    depth: DrillDepth<'_>,
    sink: &dyn EventSink,
) -> Result<DrillVerification, OperationError> {
    let snapshot_manifest = set
        .manifest
        .snapshot
        .as_ref()
        .ok_or_else(|| OperationError::new("the backup set has no etcd snapshot"))?;
    verify_files(site, set).await?;

    for cause in describe_missing(&set.manifest.missing) {
        let text = format!("the set lacks the files of {cause}");
        note(sink, MessageLevel::Warning, text);
    }

    match cluster_identity::expected_cluster(site).await? {
        Some(seen) => cluster_identity::check_same_cluster(set, &seen).map_err(|why| {
            OperationError::new(format!("it belongs to another cluster: {why}"))
                .hint("run the drill with the inventory of that cluster")
        })?,
        None => note(
            sink,
            MessageLevel::Warning,
            "can't check that the set belongs to this cluster: the cluster is unreachable and unknown to this controller".to_owned(),
        ),
    }

    let data_version = ReleaseVersion::parse(&snapshot_manifest.etcd_version).ok_or_else(|| {
        OperationError::new(format!(
            "the backup set has an invalid etcd version: '{}'",
            snapshot_manifest.etcd_version
        ))
    })?;
    let place = place(site, data_version, wanted, None, sink).await?;
    let version = place.version();
    note(
        sink,
        MessageLevel::Info,
        format!("starting a temporary etcd {version} from {place}"),
    );

    match serve(site, set, snapshot_manifest, place, wanted, depth, sink).await {
        Ok((seconds, hash_compared, api_server)) => {
            let verification = DrillVerification {
                at: Timestamp::now(),
                manifest_sha256: set.manifest_sha256()?,
                etcd_version: version.to_string(),
                revision: snapshot_manifest.summary.revision,
                keys: snapshot_manifest.summary.keys,
                hash_compared,
                seconds,
                api_server,
                // Keep the result of an earlier full drill: it has its own date, and the files are
                // the same.
                recovery: set.read_verification().and_then(|earlier| earlier.recovery),
            };
            set.set_mark(&verification)?;
            backup_locations::sync_verification(&site.places(), set, sink).await;
            Ok(verification)
        }
        Err(why) if matches!(depth, DrillDepth::ApiServer(stop) | DrillDepth::Encrypted(stop, _) if stop.is_cancelled()) => {
            Err(why)
        }
        Err(why) => {
            set.mark_failed()?;
            backup_locations::sync_verification(&site.places(), set, sink).await;
            Err(why)
        }
    }
}

/// Checks every file of the set against the manifest. That includes the archives of nodes, because
/// a cluster is not restored from etcd alone.
async fn verify_files(site: &ClusterSite, set: &BackupSet) -> Result<(), OperationError> {
    let set = set.clone();
    let keys = site.backup_keys.clone();
    let verdict = tokio::task::spawn_blocking(move || snapshot::verify(&set, &keys))
        .await
        .map_err(|error| OperationError::new(error.to_string()))?;
    match verdict.wrong.as_slice() {
        [] => Ok(()),
        wrong => Err(OperationError::new(wrong.join("; "))),
    }
}

pub(super) fn advise_etcd_only() -> OperatorHint {
    suggest_command(
        "if the nodes still have the keys, verify only etcd's data",
        "kopsrun backup drill --depth=etcd",
    )
}

/// Fails if the manifest records that the set lacks an encryption key.
fn check_key_names(set: &BackupSet) -> Result<(), OperationError> {
    let mut gaps = set.manifest.gaps.iter();
    match gaps.find(|gap| matches!(gap, SetGap::Key { .. })) {
        None => Ok(()),
        Some(gap) => Err(OperationError::new(gap.to_string())
            .hint(suggest_command(
                "check --encryption-provider-config of the API servers, then take a new set",
                "kopsrun backup create",
            ))
            .hint(advise_etcd_only())),
    }
}

/// Starts the temporary etcd and checks its data. Returns the seconds until it was serving, whether
/// hashes were compared, and what an API server has read.
async fn serve(
    site: &ClusterSite,
    set: &BackupSet,
    snapshot_manifest: &SnapshotManifest,
    place: TemporaryEtcdHost,
    programs: &DrillPrograms,
    depth: DrillDepth<'_>,
    sink: &dyn EventSink,
) -> Result<(f64, bool, Option<ApiServerReads>), OperationError> {
    let version = place.version();
    let begin = Instant::now();

    let owned_set = set.clone();
    let name = snapshot_manifest.file.clone();
    let keys = site.backup_keys.clone();
    let opened = tokio::task::spawn_blocking(move || owned_set.open(&name, &keys))
        .await
        .map_err(|error| OperationError::new(error.to_string()))??;

    let failed = |error: &dyn std::fmt::Display| {
        OperationError::new(format!(
            "etcd can't be restored from the backup set: {error}"
        ))
    };
    let mut restored = RestoredEtcd::start(site, place, opened.path(), sink)
        .await
        .map_err(|error| failed(&error))?;
    let seconds = begin.elapsed().as_secs_f64();

    let checked = async {
        let compared = compare(&mut restored.etcd, snapshot_manifest, version).await?;
        let (DrillDepth::ApiServer(stop) | DrillDepth::Encrypted(stop, _)) = depth else {
            return Ok((seconds, compared, None));
        };
        check_key_names(set)?;
        // Start the API server only after the comparison, because it writes to etcd.
        let api_server = ApiServerDrill {
            site,
            set,
            snapshot: snapshot_manifest,
            file: opened.path(),
            programs,
            sink,
            stop,
        };
        Ok((
            seconds,
            compared,
            Box::pin(api_server.run(&restored, depth)).await?,
        ))
    };
    let checked = checked.await;
    restored.stop().await;
    checked
}

/// Checks that etcd has the same revision, number of keys and hash as the member had. Returns false
/// if the hashes can't be compared.
async fn compare(
    etcd: &mut TrialResult,
    snapshot_manifest: &SnapshotManifest,
    version: ReleaseVersion,
) -> Result<bool, OperationError> {
    let asked = |error: TemporaryEtcdError| OperationError::new(error.to_string());
    let (revision, keys) = etcd.count().await.map_err(asked)?;
    check_counts(revision, keys, &snapshot_manifest.summary)?;

    let same_minor = ReleaseVersion::parse(&snapshot_manifest.etcd_version)
        .is_some_and(|v| v.minor == version.minor);
    if !same_minor {
        return Ok(false);
    }
    let Some(then) = snapshot_manifest.hash_kv else {
        return Ok(false);
    };

    let (mut hash, mut begin) = etcd.hash_kv(then.revision).await.map_err(asked)?;
    if begin < then.compact_revision {
        // The member compacted its history between the snapshot and the hash.
        etcd.compact(then.compact_revision).await.map_err(asked)?;
        (hash, begin) = etcd.hash_kv(then.revision).await.map_err(asked)?;
    }
    if begin != then.compact_revision {
        return Ok(false);
    }
    if hash == then.hash {
        Ok(true)
    } else {
        Err(OperationError::new(format!(
            "the restored data differs: the hash at revision {} is {hash}, but etcd member {} had {}",
            then.revision, snapshot_manifest.member, then.hash
        )))
    }
}

/// Fails if the revision or the number of keys of the restored etcd is not that of the snapshot.
fn check_counts(revision: i64, keys: u64, summary: &SnapshotSummary) -> Result<(), OperationError> {
    // An etcd without any key is at revision 1, although no entry in the snapshot says so.
    if revision == summary.revision.max(1) && keys == summary.keys {
        return Ok(());
    }
    Err(OperationError::new(format!(
        "the restored etcd has {} at revision {revision}, but the backup set has {} at revision {}",
        count_of(keys, "key"),
        summary.keys,
        summary.revision
    )))
}

pub(super) fn note(sink: &dyn EventSink, level: MessageLevel, text: String) {
    sink.emit(RunEvent::Note {
        level,
        text,
        host: None,
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_restored_etcd_must_have_every_key_and_revision() {
        assert!(check_counts(1, 0, &SnapshotSummary::default()).is_ok());

        let summary = SnapshotSummary {
            revision: 100,
            keys: 40,
            ..SnapshotSummary::default()
        };
        assert!(check_counts(100, 40, &summary).is_ok());
        assert!(check_counts(99, 40, &summary).is_err());
        assert_eq!(
            check_counts(100, 39, &summary)
                .expect_err("a lost key")
                .message,
            "the restored etcd has 39 keys at revision 100, but the backup set has 40 at revision 100"
        );
    }
}
