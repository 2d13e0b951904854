//! `etcd snapshot`, which chooses a member and reports the state of the cluster, and
//! `backup drill --depth=checksums`, which checks that a backup set is undamaged.

use futures::future::join_all;
use kopsrun_backup::snapshot::{self, SnapshotMember, check};
use kopsrun_backup::{BackupError, BackupSet, DecryptionKeys, PlainFile, SetEncryption, manifest};
use kopsrun_cluster::{ClusterView, EtcdCluster, ObservedMember};
use kopsrun_facts::backup_catalog::{HistoryCheck, check_known_data};
use kopsrun_facts::cluster_identity;
use kopsrun_facts::etcd::stored_data;
use kopsrun_facts::etcd::{corruption, status};
use kopsrun_journal::{EventSink, MessageLevel, RunEvent};
use kopsrun_safe_types::foreign::JoinName;
use kopsrun_step_engine::OperationError;
use kopsrun_step_engine::cluster_site::ClusterSite;
use std::path::PathBuf;

/// Takes a snapshot and stores it in a new backup set.
pub async fn take(
    site: &ClusterSite,
    seal: &SetEncryption,
    check: HistoryCheck,
    sink: &dyn EventSink,
) -> Result<BackupSet, OperationError> {
    let (etcd, source) = choose(site, check, sink).await?;
    let set = snapshot::take_with_encryption(&site.backups, &etcd, &source, seal, sink).await?;
    cluster_identity::note_seen(site, &source, sink);
    Ok(set)
}

/// Creates a backup set from a snapshot that another program took. The cluster may be down.
pub async fn import(
    site: &ClusterSite,
    file: PathBuf,
    seal: SetEncryption,
) -> Result<BackupSet, OperationError> {
    let remotes = status::remotes(site).await;
    let disks = remotes.iter().map(async |remote| {
        let identity = stored_data::read_identity(remote).await.ok()??;
        Some((identity, cluster_identity::read_disk(remote).await))
    });
    let disks: Vec<_> = join_all(disks).await.into_iter().flatten().collect();

    let root = site.backups.clone();
    let imported =
        tokio::task::spawn_blocking(move || snapshot::import(&root, &file, &disks, &seal)).await;
    let set = imported.map_err(|error| OperationError::new(error.to_string()))??;
    super::store_copies::note_new_set(&site.places(), &set)?;
    Ok(set)
}

/// Connects to etcd and chooses the member from which to take a snapshot. Reports unreachable
/// hosts, alarms, a lost quorum and the chosen member. Refuses an etcd that has started empty.
pub async fn choose(
    site: &ClusterSite,
    check: HistoryCheck,
    sink: &dyn EventSink,
) -> Result<(EtcdCluster, SnapshotMember), OperationError> {
    let (etcd, closed) = status::open(site).await?;
    status::warn_of_closed_hosts(&closed, sink);
    let view = status::after_election(&etcd).await?;

    let note = |level, text| {
        let host = None;
        sink.emit(RunEvent::Note { level, text, host });
    };
    for alarm in &view.alarms {
        let text = format!("etcd has raised an alarm: {alarm}");
        note(MessageLevel::Warning, text);
    }

    let mut source = source(&etcd, &view, sink).await?;
    source.seen = Some(Box::pin(check_known_data(site, &etcd, &view, check)).await?);
    if source.without_majority {
        let text = "quorum is lost: the latest writes may be missing from this snapshot";
        note(MessageLevel::Warning, text.to_owned());
    }

    let member = source.member.label();
    let revision = source.revision;
    let text = format!("taking the snapshot from {member}, revision {revision}");
    note(MessageLevel::Info, text);
    Ok((etcd, source))
}

async fn source(
    etcd: &EtcdCluster,
    view: &ClusterView,
    sink: &dyn EventSink,
) -> Result<SnapshotMember, OperationError> {
    let chosen = SnapshotMember::choose_member(etcd, view, sink).await;
    let chosen =
        chosen.map_err(|difference| corruption::refuse_without_majority(&difference, view))?;
    chosen.ok_or_else(|| {
        let failure = OperationError::new("no etcd member answers, so no snapshot can be taken");
        view.members
            .iter()
            .fold(failure, |f, s| f.hint(describe_unhealthy(s)))
            .hint("if a disk still has an etcd data directory, you can copy the database from it: member/snap/db")
    })
}

fn describe_unhealthy(seen: &ObservedMember) -> String {
    match &seen.health {
        kopsrun_cluster::MemberHealth::Sick { reason } => {
            format!("{}: {reason}", seen.member.label())
        }
        _ => format!("{}: not started", seen.member.label()),
    }
}

/// The result of checking a backup set.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SnapshotVerdict {
    /// The problems, one sentence each. Empty if the set is undamaged.
    pub wrong: Vec<String>,
    /// True if the set couldn't be opened, so its condition is unknown.
    pub locked: bool,
}

/// Reads everything in a backup set and compares it with the manifest. A damaged set loses its
/// verification. A set that was taken without some hosts does not count as damaged.
pub fn verify(set: &BackupSet, keys: &DecryptionKeys) -> SnapshotVerdict {
    let mut verdict = SnapshotVerdict::default();
    for archive in &set.manifest.nodes {
        if let Err(error) = set.read_verified_archive(&archive.node, keys) {
            verdict.add(error);
        }
    }
    if let Some(snapshot) = &set.manifest.snapshot
        && let Err(error) = open(set, snapshot, keys)
    {
        verdict.add(error);
    }

    if !verdict.wrong.is_empty()
        && !verdict.locked
        && let Err(error) = set.revoke()
    {
        verdict.add(error);
    }
    verdict
}

/// Verifies every file of the set against its manifest, and returns the decrypted snapshot.
pub fn verify_and_open(
    set: &BackupSet,
    keys: &DecryptionKeys,
) -> Result<PlainFile, OperationError> {
    let verdict = verify(set, keys);
    if !verdict.wrong.is_empty() {
        return Err(OperationError::new(format!(
            "{} can't be restored: {}",
            set.manifest.set,
            verdict.wrong.join("; ")
        )));
    }

    let Some(snapshot_manifest) = &set.manifest.snapshot else {
        return Err(OperationError::new("the backup set has no etcd snapshot"));
    };
    Ok(open(set, snapshot_manifest, keys)?)
}

impl SnapshotVerdict {
    fn add(&mut self, error: BackupError) {
        let sentence = match error {
            BackupError::Refused { message, hints } => {
                self.locked = true;
                std::iter::once(message)
                    .chain(hints)
                    .collect::<Vec<_>>()
                    .join("; ")
            }
            other => other.to_string(),
        };
        // If the set can't be opened, all of its files fail in the same way. Report that once.
        if !self.locked || self.wrong.is_empty() {
            self.wrong.push(sentence);
        }
    }
}

/// Opens the snapshot of a backup set, reads it page by page and compares it with the manifest.
pub fn open(
    set: &BackupSet,
    snapshot_manifest: &manifest::SnapshotManifest,
    keys: &DecryptionKeys,
) -> Result<PlainFile, BackupError> {
    let opened = set.open(&snapshot_manifest.file, keys)?;
    let damaged = |reason: String| BackupError::Damaged {
        path: set.dir.entry(&snapshot_manifest.file),
        reason,
    };

    let found = check(opened.path()).map_err(|why| damaged(why.to_string()))?;
    if !found.members.is_empty() && !found.members.contains(&snapshot_manifest.member_id) {
        return Err(damaged(format!(
            "the snapshot is from another cluster: its source member {} is not in its member list ({})",
            snapshot_manifest.member_id,
            found.members.join(", ")
        )));
    }

    let same = (found.size, &found.sha256, &found.summary)
        == (
            snapshot_manifest.size,
            &snapshot_manifest.sha256,
            &snapshot_manifest.summary,
        );
    if same {
        Ok(opened)
    } else {
        Err(damaged(format!(
            "the snapshot is valid but doesn't match the manifest: SHA-256 is {}, expected {}",
            found.sha256, snapshot_manifest.sha256
        )))
    }
}
