//! Archives of certificates: all nodes at once into one set.

use super::archive;
use super::backup_set::{BackupSet, IncompleteSet, private_file};
use super::encryption::SetEncryption;
use super::error::BackupError;
use super::manifest::{MissingNode, NodeArchive, SetManifest};
use super::seal::pack_set;
use crate::{RolesOfHosts, SetDirectory};
use futures::future::join_all;
use jiff::Timestamp;
use kopsrun_cluster::{RemoteHost, RemoteHostError};
use kopsrun_journal::{EventSink, MessageLevel, RunEvent};
use kopsrun_safe_types::foreign::FileName;
use kopsrun_safe_types::foreign::JoinName;
use serde_json::json;
use std::fs;
use std::io;
use std::path::Path;

/// Where certificates lie on nodes of kubespray, kubeadm and distributions.
pub const PATHS: &[&str] = &[
    "/etc/kubernetes/ssl",
    "/etc/kubernetes/pki",
    "/etc/ssl/etcd/ssl",
    "/usr/local/share/ca-certificates",
];

/// Archive `paths` of all `nodes` into a new set under `root`. A set appears only when it is complete on the disk; nodes
/// that couldn't be read are named in it.
pub async fn take(
    root: &SetDirectory,
    paths: &[String],
    nodes: Vec<(String, Result<RemoteHost, RemoteHostError>)>,
    roles: &RolesOfHosts<'_>,
    seal: &SetEncryption,
    sink: &dyn EventSink,
) -> Result<BackupSet, BackupError> {
    let taken = Timestamp::now();
    let made = IncompleteSet::new(root, "certs", taken)?;
    let IncompleteSet { set, part, .. } = &made;
    let (archives, missing) = archive_all(part, &|_| paths.to_vec(), nodes, roles, sink).await;
    if archives.is_empty() {
        return Err(BackupError::Nothing(missing));
    }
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
        gaps: Vec::new(),
    };
    if !seal.is_plain() {
        manifest = pack_set(&made, manifest, seal).await?;
    }
    made.finish(manifest)
}

/// One archive a node in `part`, all at once; and the nodes that couldn't be read.
pub(super) async fn archive_all(
    part: &Path,
    paths_of: &(dyn Fn(&str) -> Vec<String> + Sync),
    nodes: Vec<(String, Result<RemoteHost, RemoteHostError>)>,
    roles: &RolesOfHosts<'_>,
    sink: &dyn EventSink,
) -> (Vec<NodeArchive>, Vec<MissingNode>) {
    let read = join_all(nodes.into_iter().map(|(node, remote)| async move {
        let result = match remote {
            Ok(remote) => archive_node(&remote, &paths_of(&node), part).await,
            Err(error) => Err(error.into()),
        };
        (node, result)
    }))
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
                sink.emit(RunEvent::Note {
                    level: MessageLevel::Error,
                    text: format!("not in the backup: {reason}"),
                    host: Some(node.clone()),
                });
                missing.push(MissingNode { node, reason });
            }
        }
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
    })
}
