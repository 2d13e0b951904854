//! Imports a snapshot that another program took as a backup set.

use super::objects::{self, ObjectLookup};
use super::{FILE, check};
use crate::SetDirectory;
use crate::backup_set::IncompleteSet;
use crate::manifest::{MemberThen, SetManifest, SnapshotManifest};
use crate::seal::SetPacker;
use crate::{BackupError, BackupSet, ClusterFingerprint, SetEncryption};
use jiff::Timestamp;
use kopsrun_cluster::etcd::{kube_object, wal::WalIdentity};
use kopsrun_safe_types::foreign::FileName;
use std::collections::BTreeMap;
use std::fs::File;
use std::path::Path;

/// Copies `file` into a new set under `root`. The set's time is the last renewal of the Kubernetes
/// leader lease in the snapshot, or the file's modification time if that is earlier or there is no
/// lease.
///
/// A snapshot doesn't contain its cluster id and CAs. They are taken from one of `disks` whose member is in the snapshot.
///
/// # Errors
/// The file is not a valid snapshot, or the set can't be written.
pub fn import(
    root: &SetDirectory,
    file: &Path,
    disks: &[(WalIdentity, ClusterFingerprint)],
    seal: &SetEncryption,
) -> Result<BackupSet, BackupError> {
    let mut from = File::open(file).map_err(BackupError::io(file))?;
    let written = from
        .metadata()
        .and_then(|meta| meta.modified())
        .map_err(BackupError::io(file))?;
    let taken = Timestamp::try_from(written)
        .unwrap_or_default()
        .min(Timestamp::now());
    // Copying a file resets its modification time, so an old snapshot could look like a new backup.
    let taken = kube_object::lease_renew_time(&value(file, kube_object::LEADER_LEASE))
        .map_or(taken, |renewed| renewed.min(taken));

    let damaged = |why: super::BoltError| BackupError::Damaged {
        path: file.to_owned(),
        reason: why.to_string(),
    };
    let new_set = IncompleteSet::new(root, "etcd", taken)?;
    let packer = SetPacker::new(&new_set, seal);
    let name = FileName::made_of(FILE);
    let (copy, mut writer) = packer.create_file(&name)?;
    std::io::copy(&mut from, &mut writer).map_err(BackupError::io(&packer.locate_file(&name)))?;
    let checked = check(copy.path()).map_err(damaged)?;
    packer.store_file(&name, &copy)?;

    let kube_system_uid = kube_object::uid(&value(copy.path(), kube_object::KUBE_SYSTEM));
    let listed = &checked.cluster.members;
    let disk = disks
        .iter()
        .find(|(disk, _)| listed.iter().any(|member| member.id == disk.member));
    let cluster_id = disk.map_or_else(
        || "unknown".to_owned(),
        |(disk, _)| format!("{:x}", disk.cluster),
    );

    let members = listed.iter().map(|member| MemberThen {
        name: member.name.clone(),
        id: format!("{:x}", member.id),
        peer_urls: member.peer_urls.clone(),
        learner: member.learner,
        version: None,
        raft_index: None,
    });
    let snapshot = SnapshotManifest {
        file: name,
        size: checked.size,
        sha256: checked.sha256,
        cluster_id: cluster_id.clone(),
        member_id: checked.members.first().cloned().unwrap_or_default(),
        member: "an imported file".to_owned(),
        members: members.collect(),
        etcd_version: checked.cluster.version,
        revision_before: checked.summary.revision,
        raft_index: checked.summary.consistent_index.unwrap_or_default(),
        without_majority: false,
        summary: checked.summary,
        hash_kv: None,
        comparison: None,
        witness: None,
        is_unchecked: true,
    };

    // After a rotation, it is unknown which CAs the cluster had at the time of the snapshot.
    let authorities = match disk {
        Some((_, print)) if print.ca_history.is_empty() => print.authorities.clone(),
        _ => BTreeMap::new(),
    };
    let cluster = ClusterFingerprint {
        authorities,
        etcd_cluster_id: cluster_id,
        kube_system_uid,
        ..ClusterFingerprint::default()
    };
    let manifest = SetManifest::from_snapshot(&new_set.set, taken, snapshot, Some(cluster));
    new_set.finish(packer.complete_manifest(new_set.part.clone(), manifest)?)
}

/// Returns the value of a key, or no bytes if the key is missing or the snapshot can't be read.
fn value(snapshot: &Path, key: &str) -> Vec<u8> {
    match objects::find(snapshot, &[key.into()]) {
        Ok(ObjectLookup::Found(entry)) => entry.value,
        _ => Vec::new(),
    }
}
