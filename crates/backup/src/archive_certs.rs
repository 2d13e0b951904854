//! Archives the certificates of all nodes concurrently into one backup set.

use super::archive;
use super::backup_set::{BackupSet, IncompleteSet, private_file};
use super::encryption::SetEncryption;
use super::error::BackupError;
use super::manifest::{
    EtcdFileList, MissingNode, NodeArchive, SetGap, SetManifest, describe_missing,
};
use super::seal::SetPacker;
use crate::{RolesOfHosts, SetDirectory};
use futures::{StreamExt, stream};
use jiff::Timestamp;
use kopsrun_cluster::machine::layout::{KUBEADM_PKI, KUBESPRAY_ETCD_PKI, KUBESPRAY_PKI};
use kopsrun_cluster::{RemoteHost, RemoteHostError};
use kopsrun_journal::{EventSink, MessageLevel, RunEvent};
use kopsrun_safe_types::foreign::FileName;
use kopsrun_safe_types::foreign::JoinName;
use serde_json::json;
use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::path::Path;

/// The certificate directories of kubespray, kubeadm and Linux distributions.
pub const PATHS: &[&str] = &[
    KUBESPRAY_PKI,
    KUBEADM_PKI,
    KUBESPRAY_ETCD_PKI,
    "/usr/local/share/ca-certificates",
];

/// Each archive that is being written is an open file.
const ARCHIVES_AT_ONCE: usize = 64;

/// Maps a node's name to its etcd files, and to a message for each configured file that can't be read.
pub type EtcdFilesOfNodes = BTreeMap<String, (EtcdFileList, Vec<String>)>;

/// Returns a gap for each etcd file that the archives lack.
pub(super) fn find_etcd_gaps(archives: &[NodeArchive], etcd: &EtcdFilesOfNodes) -> Vec<SetGap> {
    let mut gaps = Vec::new();
    for archive in archives {
        let listed = archive.etcd_files.certificates.iter();
        let gone = listed
            .filter(|path| archive.file(path).is_none())
            .map(|path| {
                format!("{path} is not in the backup set: it was removed during the backup")
            });
        let problems = etcd
            .get(&archive.node)
            .into_iter()
            .flat_map(|(_, problems)| problems);
        gaps.extend(problems.cloned().chain(gone).map(|problem| SetGap::File {
            node: archive.node.clone(),
            problem,
        }));
    }
    gaps
}

pub(super) fn warn_of_gaps(gaps: &[SetGap], sink: &dyn EventSink) {
    for gap in gaps {
        sink.emit(RunEvent::Note {
            level: MessageLevel::Warning,
            text: gap.to_string(),
            host: None,
        });
    }
}

/// Archive `paths` of all `nodes` into a new set under `root`. A set appears only when it is complete on the disk; nodes
/// that couldn't be read are named in it.
///
/// # Errors
/// No node can be read, or the set can't be written.
pub async fn take(
    root: &SetDirectory,
    paths: &[String],
    etcd: &EtcdFilesOfNodes,
    nodes: Vec<(String, Result<RemoteHost, RemoteHostError>)>,
    roles: &RolesOfHosts<'_>,
    seal: &SetEncryption,
    sink: &dyn EventSink,
) -> Result<BackupSet, BackupError> {
    let taken = Timestamp::now();
    let made = IncompleteSet::new(root, "certs", taken)?;
    let IncompleteSet { set, part, .. } = &made;
    let (archives, missing) =
        archive_all(part, &|_| paths.to_vec(), etcd, nodes, roles, sink).await;
    if archives.is_empty() {
        return Err(BackupError::Nothing(missing));
    }
    let gaps = find_etcd_gaps(&archives, etcd);
    warn_of_gaps(&gaps, sink);
    let mut manifest = SetManifest {
        version: 1,
        set: set.clone(),
        taken,
        paths: paths.to_vec(),
        nodes: archives,
        missing,
        snapshot: None,
        cluster: None,
        kubernetes_version: None,
        stored: Vec::new(),
        gaps,
    };
    if !seal.is_plain() {
        manifest = SetPacker::new(&made, seal).pack_set(manifest).await?;
    }
    made.finish(manifest)
}

/// Writes one archive for each node into `part`, concurrently. Also returns the nodes that couldn't be read.
pub(super) async fn archive_all(
    part: &Path,
    paths_of: &(dyn Fn(&str) -> Vec<String> + Sync),
    etcd: &EtcdFilesOfNodes,
    nodes: Vec<(String, Result<RemoteHost, RemoteHostError>)>,
    roles: &RolesOfHosts<'_>,
    sink: &dyn EventSink,
) -> (Vec<NodeArchive>, Vec<MissingNode>) {
    let each = Vec::from_iter(nodes.into_iter().map(|(node, remote)| async move {
        let mut paths = paths_of(&node);
        let etcd_files = etcd
            .get(&node)
            .map(|(files, _)| files.clone())
            .unwrap_or_default();
        // Files below `paths` are archived with their directory.
        let is_outside = |file: &&str| !paths.iter().any(|path| Path::new(file).starts_with(path));
        let outside = Vec::from_iter(etcd_files.paths().filter(is_outside).map(str::to_owned));
        paths.extend(outside);
        let result = match remote {
            Ok(remote) => archive_node(&remote, &paths, part).await,
            Err(error) => Err(error.into()),
        };
        (
            node,
            result.map(|archive| NodeArchive {
                etcd_files,
                ..archive
            }),
        )
    }));
    let read: Vec<_> = stream::iter(each)
        .buffered(ARCHIVES_AT_ONCE)
        .collect()
        .await;
    let (mut archives, mut missing) = (Vec::new(), Vec::new());
    for (node, result) in read {
        match result {
            Ok(archive) => archives.push(NodeArchive {
                roles: Some(roles(&node)),
                ..archive
            }),
            Err(error) => {
                let reason = error.to_string();
                missing.push(MissingNode { node, reason });
            }
        }
    }
    for cause in describe_missing(&missing) {
        sink.emit(RunEvent::Note {
            level: MessageLevel::Error,
            text: format!("not in the backup: {cause}"),
            host: None,
        });
    }
    (archives, missing)
}

async fn archive_node(
    remote: &RemoteHost,
    paths: &[String],
    dir: &Path,
) -> Result<NodeArchive, BackupError> {
    let archive = format!("{}.tar", remote.name);
    let path = dir.entry(&archive);
    let part = dir.entry(format!("{archive}.part"));
    let file = private_file(&part)?;
    let mut writer = tokio::fs::File::from_std(file);
    let task = remote.task("_archive", json!({ "paths": paths }));
    let outcome = remote
        .link
        .fetch(task, &mut writer)
        .await
        .map_err(RemoteHostError::from)?;
    if outcome.failed {
        return Err(remote.module_error("_archive", &outcome).into());
    }
    tokio::io::AsyncWriteExt::flush(&mut writer)
        .await
        .map_err(BackupError::io(&part))?;
    writer.sync_all().await.map_err(BackupError::io(&part))?;
    drop(writer);
    fs::rename(&part, &path).map_err(BackupError::io(&path))?;
    let node = remote.name.clone();
    tokio::task::spawn_blocking(move || describe(node, archive, &path))
        .await
        .map_err(|e| BackupError::Io {
            path: dir.to_owned(),
            source: io::Error::other(e),
        })?
}

fn describe(node: String, archive: String, path: &Path) -> Result<NodeArchive, BackupError> {
    let (sha256, size) = archive::digest(path).map_err(BackupError::io(path))?;
    let files = archive::entries(path).map_err(BackupError::io(path))?;
    Ok(NodeArchive {
        node,
        roles: None,
        archive: FileName::made_of(&archive),
        sha256,
        size,
        files,
        named_files: Vec::new(),
        etcd_files: EtcdFileList::default(),
    })
}
