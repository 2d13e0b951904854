//! Saves a snapshot as a set of its own. The set gets its final name only after the file was read
//! back.

use super::check::{CheckedSnapshot, ChecksumPass};
use crate::backup_set::{BackupSet, IncompleteSet};
use crate::encryption::SetEncryption;
use crate::error::BackupError;
use crate::growing_file::GrowingFile;
use crate::manifest::{HashKv, MemberComparison, MemberThen, SetManifest, SnapshotManifest};
use crate::plain_data::PlainFile;
use crate::progress::ProgressMeter;
use crate::seal::{SetPacker, run_blocking};
use crate::{ClusterFingerprint, KnownCluster, SetDirectory};
use jiff::Timestamp;
use kopsrun_cluster::ReleaseVersion;
use kopsrun_cluster::{ClusterView, EtcdCluster, EtcdMember, ObservedMember};
use kopsrun_journal::{EventSink, MessageLevel, RunEvent};
use kopsrun_safe_types::foreign::FileName;
use std::collections::BTreeSet;

/// The name of the snapshot file in a set.
pub const FILE: &str = "snapshot.db";

/// The member that a snapshot is taken from, with the cluster's state just before.
#[derive(Debug, Clone)]
pub struct SnapshotMember {
    pub member: EtcdMember,
    pub cluster_id: u64,
    pub etcd_version: String,
    /// The revision that the cluster had reached.
    pub revision: i64,
    /// The highest raft index of all members.
    pub raft_index: u64,
    /// True if the cluster had no quorum.
    pub without_majority: bool,
    pub members: Vec<MemberThen>,
    pub comparison: Option<MemberComparison>,
    /// The cluster as it was identified, or `None` for the snapshot of a playbook.
    pub seen: Option<KnownCluster>,
}

impl SnapshotMember {
    /// Returns the fingerprint as a manifest has it, or `None` if the cluster was not identified.
    pub(crate) fn fingerprint(&self) -> Option<ClusterFingerprint> {
        Some(ClusterFingerprint {
            ca_history: BTreeSet::new(),
            peer_urls: BTreeSet::new(),
            ..self.seen.as_ref()?.fingerprint.clone()
        })
    }

    /// Compares the members' data, and chooses among those that agree with a quorum. Returns `None` if no member answers.
    ///
    /// # Errors
    /// The members differ, and no quorum has the same data. A failed comparison is only a warning, because a backup matters most when the
    /// cluster is in trouble.
    pub async fn choose_member(
        etcd: &EtcdCluster,
        view: &ClusterView,
        sink: &dyn EventSink,
    ) -> Result<Option<Self>, String> {
        let warn = |text| {
            sink.emit(RunEvent::Note {
                level: MessageLevel::Warning,
                text,
                host: None,
            });
        };

        let found = match etcd.compare_voters(view).await {
            Ok(found) => found,
            Err(why) => {
                warn(format!("the members' data were not compared: {why}"));
                return Ok(Self::choose_best(view, &[], None));
            }
        };
        let Some(outliers) = found.list_outliers(view.voters().quorum()) else {
            return Err(etcd.describe_difference(&found).await);
        };

        let names = |group: &[EtcdMember]| {
            group
                .iter()
                .map(|member| member.label().to_owned())
                .collect()
        };
        let comparison = found
            .groups
            .first()
            .filter(|equal| equal.len() > 1)
            .map(|equal| MemberComparison {
                revision: found.revision,
                equal: names(equal),
                different: names(&outliers),
            });
        if let Some(comparison) = &comparison
            && !found.is_equal()
        {
            warn(format!(
                "etcd has {comparison}; to repair that: kopsrun recover"
            ));
        }

        Ok(Self::choose_best(view, &outliers, comparison))
    }

    /// Chooses the healthy follower that has applied the most entries, to keep load off the leader.
    /// Without a quorum, it chooses the running voter that has applied the most. Returns `None` if
    /// no voter answers.
    fn choose_best(
        view: &ClusterView,
        outliers: &[EtcdMember],
        comparison: Option<MemberComparison>,
    ) -> Option<Self> {
        let best = view
            .members
            .iter()
            .filter(|s| !s.member.learner && !outliers.contains(&s.member))
            .filter_map(|s| Some((s, s.status.as_ref()?)))
            .max_by_key(|(s, status)| {
                let follower = view.leader != Some(s.member.id);
                // During an upgrade, only data of the older version can be restored on every member.
                let minor = if s.healthy() {
                    ReleaseVersion::parse(&status.version).map(|version| version.minor)
                } else {
                    None
                };
                (
                    s.healthy(),
                    std::cmp::Reverse(minor),
                    follower,
                    status.applied_index,
                )
            });
        let (seen, status) = best?;

        let statuses = || view.members.iter().filter_map(|s| s.status.as_ref());
        Some(Self {
            member: seen.member.clone(),
            cluster_id: view.cluster_id,
            etcd_version: status.version.clone(),
            // This is the member's own revision. For a healthy member, a linearizable read has brought it up to the cluster's.
            revision: status.revision,
            raft_index: statuses().map(|s| s.raft_index).max().unwrap_or_default(),
            members: view.members.iter().map(member_entry).collect(),
            without_majority: view.stale,
            comparison,
            seen: None,
        })
    }
}

/// Converts a member to its manifest entry.
pub fn member_entry(seen: &ObservedMember) -> MemberThen {
    let status = seen.status.as_ref();
    MemberThen {
        name: seen.member.name.clone(),
        id: format!("{:x}", seen.member.id),
        peer_urls: seen.member.peer_urls.clone(),
        learner: seen.member.learner,
        version: status.map(|s| s.version.clone()),
        raft_index: status.map(|s| s.raft_index),
    }
}

/// Takes an unencrypted snapshot for a playbook, whose later tasks read the file. See
/// [`take_with_encryption`].
///
/// # Errors
/// The snapshot fails or is invalid, or the set can't be written.
pub async fn take(
    root: &SetDirectory,
    etcd: &EtcdCluster,
    source: &SnapshotMember,
    sink: &dyn EventSink,
) -> Result<BackupSet, BackupError> {
    take_with_encryption(root, etcd, source, &SetEncryption::Open, sink).await
}

/// Takes a snapshot from the member into a new set under `root`. The set appears only after the file was written and checked.
///
/// # Errors
/// The snapshot fails or is invalid, or the set can't be written.
pub async fn take_with_encryption(
    root: &SetDirectory,
    etcd: &EtcdCluster,
    source: &SnapshotMember,
    seal: &SetEncryption,
    sink: &dyn EventSink,
) -> Result<BackupSet, BackupError> {
    let taken = Timestamp::now();
    let new_set = IncompleteSet::new(root, "etcd", taken)?;
    let packer = SetPacker::new(&new_set, seal);
    let (snapshot, _) = receive_snapshot(&packer, etcd, source, sink).await?;
    let manifest = SetManifest::from_snapshot(&new_set.set, taken, snapshot, source.fingerprint());
    packer.publish(new_set, manifest).await
}

/// Takes a snapshot into a set, and checks it. It is hashed and packed while it arrives. Returns its manifest entry and its content.
pub(crate) async fn receive_snapshot(
    packer: &SetPacker,
    etcd: &EtcdCluster,
    source: &SnapshotMember,
    sink: &dyn EventSink,
) -> Result<(SnapshotManifest, PlainFile), BackupError> {
    let name = FileName::made_of(FILE);
    let path = packer.locate_file(&name);
    let (plain, file) = packer.create_file(&name)?;
    // Buffer the writes: tokio passes each write to another thread, and etcd sends only 32 KiB at
    // a time.
    let mut file = tokio::io::BufWriter::with_capacity(1 << 20, tokio::fs::File::from_std(file));
    let growing = GrowingFile::default();
    let follow = || {
        growing
            .open_follower(plain.path())
            .map_err(BackupError::io(&path))
    };
    let checksum = ChecksumPass::start(follow()?);

    let pack = async {
        if !packer.is_compressed() {
            return Ok(());
        }
        let packer = packer.clone();
        let content = follow()?;
        run_blocking(&path, move || packer.pack_large_file(&name, content)).await?
    };

    let receive = async {
        let meter = ProgressMeter::new(sink, "");
        etcd.snapshot(&source.member, &mut file, &|done, total| {
            meter.report_progress(done, total);
        })
        .await
        .map_err(BackupError::Snapshot)?;
        growing.mark_complete();

        let sync = async {
            if !packer.is_compressed() {
                file.get_ref()
                    .sync_all()
                    .await
                    .map_err(BackupError::io(&path))?;
            }
            Ok(())
        };
        let describe = async {
            let read = plain.path().to_owned();
            let checked = run_blocking(&path, move || checksum.check_file(&read)).await?;
            describe_snapshot(etcd, source, checked).await
        };
        Ok(tokio::try_join!(describe, sync)?.0)
    };

    let (snapshot, ()) = tokio::try_join!(receive, pack)?;
    Ok((snapshot, plain))
}

/// Returns the manifest entry of a checked snapshot. Fails if the snapshot is invalid, or older
/// than the revision that the cluster had reached.
async fn describe_snapshot(
    etcd: &EtcdCluster,
    source: &SnapshotMember,
    checked: Result<CheckedSnapshot, super::BoltError>,
) -> Result<SnapshotManifest, BackupError> {
    let unsound = |reason| BackupError::Unsound {
        member: source.member.label().to_owned(),
        reason,
    };
    let checked = checked.map_err(|why| unsound(why.to_string()))?;
    // An empty keyspace is at revision 1, but the file doesn't record that revision.
    if checked.summary.revision.max(1) < source.revision {
        return Err(unsound(format!(
            "its latest revision is {}, but the cluster had already reached {}",
            checked.summary.revision, source.revision
        )));
    }

    let hash_kv = fetch_hash_kv(etcd, source, checked.summary.revision).await;
    Ok(SnapshotManifest {
        file: FileName::made_of(FILE),
        size: checked.size,
        sha256: checked.sha256,
        cluster_id: format!("{:x}", source.cluster_id),
        member_id: format!("{:x}", source.member.id),
        member: source.member.label().to_owned(),
        etcd_version: source.etcd_version.clone(),
        revision_before: source.revision,
        raft_index: source.raft_index,
        without_majority: source.without_majority,
        summary: checked.summary,
        members: source.members.clone(),
        hash_kv,
        comparison: source.comparison.clone(),
        witness: source.seen.as_ref().and_then(|seen| seen.witness.clone()),
        is_unchecked: source.seen.as_ref().is_some_and(|seen| seen.is_unchecked),
    })
}

/// Asks the member for the hash of its keys at `revision`. Returns `None` if the request fails, for
/// example because the member has compacted that revision or has no quorum.
async fn fetch_hash_kv(
    etcd: &EtcdCluster,
    source: &SnapshotMember,
    revision: i64,
) -> Option<HashKv> {
    let (hash, compact_revision) = etcd.hash_kv(&source.member, revision).await.ok()?;
    Some(HashKv {
        revision,
        compact_revision,
        hash,
    })
}
