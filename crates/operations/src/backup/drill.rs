//! `backup drill`: a throwaway etcd is started from a set and asked; only then the set is VERIFIED.

use crate::engine::StepFailure;
use crate::engine::cluster_site::ClusterSite;
use crate::wording::count_of;
use crate::{backup::backup_locations, checks::cluster_identity, etcd::snapshot, etcd::status};
use jiff::Timestamp;
use kopsrun_backup::manifest::SnapshotManifest;
use kopsrun_backup::{BackupSet, DrillVerification, UnpackDirectory};
use kopsrun_cluster::RemoteHost;
use kopsrun_cluster::etcd::temporary_etcd::{
    EtcdBinaries, EtcdVersion, NodeEtcd, TemporaryEtcdError, TemporaryEtcdHost, TrialResult,
};
use kopsrun_journal::{EventSink, MessageLevel, RunEvent};
use std::path::PathBuf;
use std::time::Instant;

/// Where etcd is taken from: this machine's operator has put it there. Else a node runs its own.
#[derive(Debug, Clone, Default)]
pub struct DrillPrograms {
    /// Directories of the controller: the one that was configured, then those of PATH.
    pub configured: Option<PathBuf>,
    pub path: Vec<PathBuf>,
    /// Of a node's programs, only this version.
    pub release: Option<EtcdVersion>,
}

/// The newest set with a snapshot that may be of this cluster: here, else in a store.
pub async fn newest(
    site: &ClusterSite,
    sink: &dyn EventSink,
) -> Result<Option<BackupSet>, StepFailure> {
    let meant = cluster_identity::expected_cluster(site).await?;
    let ours = |set: &BackupSet| {
        meant
            .as_ref()
            .is_none_or(|meant| cluster_identity::check_same_cluster(set, meant).is_ok())
    };
    let wanted = |set: &BackupSet| set.manifest.snapshot.is_some() && ours(set);
    backup_locations::newest(&site.places(), &wanted, sink).await
}

/// Start etcd from the set and compare what it serves. A set that fails loses the proof that it had.
pub async fn drill(
    site: &ClusterSite,
    set: &BackupSet,
    wanted: &DrillPrograms,
    sink: &dyn EventSink,
) -> Result<DrillVerification, StepFailure> {
    let told = set
        .manifest
        .snapshot
        .as_ref()
        .ok_or_else(|| StepFailure::new("the backup set has no etcd snapshot"))?;
    verify_files(site, set).await?;
    match cluster_identity::expected_cluster(site).await? {
        Some(seen) => cluster_identity::check_same_cluster(set, &seen).map_err(|why| {
            StepFailure::new(format!("it belongs to another cluster: {why}"))
                .hint("run the drill with the inventory of that cluster")
        })?,
        None => note(
            sink,
            MessageLevel::Warning,
            "can't check that the set belongs to this cluster: the cluster is unreachable and unknown to this controller".to_owned(),
        ),
    }
    let of = EtcdVersion::parse(&told.etcd_version).ok_or_else(|| {
        StepFailure::new(format!(
            "the backup set has an invalid etcd version: '{}'",
            told.etcd_version
        ))
    })?;
    let place = place(site, of, wanted, None, sink).await?;
    let version = place.version();
    note(
        sink,
        MessageLevel::Info,
        format!("starting a temporary etcd {version} from {place}"),
    );
    match serve(site, set, told, place).await {
        Ok((seconds, hash_compared)) => {
            let mark = DrillVerification {
                at: Timestamp::now(),
                manifest_sha256: set.manifest_sha256()?,
                etcd_version: version.to_string(),
                revision: told.summary.revision,
                keys: told.summary.keys,
                hash_compared,
                seconds,
            };
            set.set_mark(&mark)?;
            backup_locations::sync_verification(&site.places(), set, sink).await;
            Ok(mark)
        }
        Err(why) => {
            set.revoke()?;
            backup_locations::sync_verification(&site.places(), set, sink).await;
            Err(why)
        }
    }
}

/// Every file of the set is what the manifest says, the archives of nodes too: a cluster isn't restored from etcd alone.
async fn verify_files(site: &ClusterSite, set: &BackupSet) -> Result<(), StepFailure> {
    let (of, keys) = (set.clone(), site.backup_keys.clone());
    let verdict = tokio::task::spawn_blocking(move || snapshot::verify(&of, &keys))
        .await
        .map_err(|error| StepFailure::new(error.to_string()))?;
    match verdict.wrong.as_slice() {
        [] => Ok(()),
        wrong => Err(StepFailure::new(wrong.join("; "))),
    }
}

/// Start it, compare, and say how long it took until it served and whether hashes were compared.
async fn serve(
    site: &ClusterSite,
    set: &BackupSet,
    told: &SnapshotManifest,
    place: TemporaryEtcdHost,
) -> Result<(f64, bool), StepFailure> {
    let version = place.version();
    let begin = Instant::now();
    let (of, name, keys) = (set.clone(), told.file.clone(), site.backup_keys.clone());
    let opened = tokio::task::spawn_blocking(move || of.open(&name, &keys))
        .await
        .map_err(|error| StepFailure::new(error.to_string()))??;
    let scratch = UnpackDirectory::new(&site.backups)?;
    let failed = |error: &dyn std::fmt::Display| {
        StepFailure::new(format!(
            "etcd can't be restored from the backup set: {error}"
        ))
    };
    let mut etcd = place
        .start(opened.path(), scratch.path())
        .await
        .map_err(|error| failed(&error))?;
    let seconds = begin.elapsed().as_secs_f64();
    let compared = compare(&mut etcd, told, version).await;
    etcd.stop().await;
    Ok((seconds, compared?))
}

/// The same revision, the same number of keys, the same hash as the member had. False: there is no hash to compare with.
async fn compare(
    etcd: &mut TrialResult,
    told: &SnapshotManifest,
    version: EtcdVersion,
) -> Result<bool, StepFailure> {
    let asked = |error: TemporaryEtcdError| StepFailure::new(error.to_string());
    let (revision, keys) = etcd.count().await.map_err(asked)?;
    // An etcd without any key is at revision 1, and there is no pair in the snapshot that says so.
    if (revision, keys) != (told.summary.revision.max(1), told.summary.keys) {
        return Err(StepFailure::new(format!(
            "the restored etcd has {} at revision {revision}, but the backup set has {} at revision {}",
            count_of(keys, "key"),
            told.summary.keys,
            told.summary.revision
        )));
    }
    let same_minor =
        EtcdVersion::parse(&told.etcd_version).is_some_and(|v| v.minor == version.minor);
    let Some(then) = told.hash_kv.filter(|_| same_minor) else {
        return Ok(false);
    };
    let (mut hash, mut begin) = etcd.hash_kv(then.revision).await.map_err(asked)?;
    if begin < then.compact_revision {
        // The member had forgotten some of its history between the snapshot and the hash.
        etcd.compact(then.compact_revision).await.map_err(asked)?;
        (hash, begin) = etcd.hash_kv(then.revision).await.map_err(asked)?;
    }
    if begin != then.compact_revision {
        return Ok(false);
    }
    match hash == then.hash {
        true => Ok(true),
        false => Err(StepFailure::new(format!(
            "the restored data differs: the hash at revision {} is {hash}, but etcd member {} had {}",
            then.revision, told.member, then.hash
        ))),
    }
}

/// Where an etcd can be started that fits data of this version: of its own minor version, else of the next one. The configured
/// directory comes first, then PATH, then the nodes, each with its own programs; or just `node`, where the data are already.
pub(crate) async fn place(
    site: &ClusterSite,
    of: EtcdVersion,
    wanted: &DrillPrograms,
    node: Option<&RemoteHost>,
    sink: &dyn EventSink,
) -> Result<TemporaryEtcdHost, StepFailure> {
    let mut found = Vec::new();
    for dir in wanted.configured.iter().chain(&wanted.path) {
        if let Some(programs) = EtcdBinaries::find(dir).await {
            found.push(programs);
        }
    }
    let exact = |version: EtcdVersion| (version.major, version.minor) == (of.major, of.minor);
    if let Some(programs) = found.iter().find(|p| exact(p.version)) {
        return Ok(TemporaryEtcdHost::Here(programs.clone()));
    }
    if wanted.configured.is_none()
        && let Some(node) = on_node(site, (of, wanted.release), node, sink).await
    {
        return Ok(TemporaryEtcdHost::Node(node));
    }
    if let Some(programs) = found.iter().find(|p| p.version.can_start_from(of)) {
        return Ok(TemporaryEtcdHost::Here(programs.clone()));
    }
    let there: Vec<String> = found
        .iter()
        .map(|p| format!("{} in {}", p.version, p.etcd.display()))
        .collect();
    Err(StepFailure::new(match there.as_slice() {
        [] => format!(
            "no etcd {}.{} was found with etcdutl in the same directory (before 3.6, etcdctl also works)",
            of.major, of.minor
        ),
        there => format!(
            "the data is from etcd {of}, and only incompatible etcd versions were found: {}",
            there.join(", ")
        ),
    })
    .hint("specify a directory that contains etcd and etcdutl (before 3.5: etcdctl): --programs DIR"))
}

/// The first node that has an etcd for such data.
async fn on_node(
    site: &ClusterSite,
    (of, release): (EtcdVersion, Option<EtcdVersion>),
    node: Option<&RemoteHost>,
    sink: &dyn EventSink,
) -> Option<NodeEtcd> {
    let remotes = match node {
        Some(remote) => vec![remote.clone()],
        None => status::remotes(site).await,
    };
    let releases =
        release.map_or_else(|| of.fitting_releases().into(), |one| vec![one.to_string()]);
    let tries: Vec<_> = releases
        .iter()
        .flat_map(|release| remotes.iter().map(move |remote| (remote, release)))
        .collect();
    for (remote, release) in tries {
        match NodeEtcd::prepare(remote, release).await {
            Ok(Some(node)) if node.version.can_start_from(of) => return Some(node),
            Ok(Some(node)) => node.stop().await,
            Ok(None) => {}
            Err(error) => note(
                sink,
                MessageLevel::Info,
                format!("no usable etcd on {}: {}", remote.name, error.message),
            ),
        }
    }
    None
}

fn note(sink: &dyn EventSink, level: MessageLevel, text: String) {
    sink.emit(RunEvent::Note {
        level,
        text,
        host: None,
    });
}
