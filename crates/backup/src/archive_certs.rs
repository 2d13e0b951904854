//! Archives the certificates of all nodes concurrently into one backup set.

use super::added_files::{AddedFiles, encode_entries};
use super::archive;
use super::backup_set::{BackupSet, IncompleteSet};
use super::encryption::SetEncryption;
use super::error::BackupError;
use super::manifest::{
    EtcdFileList, MissingNode, NodeArchive, SetGap, SetManifest, describe_missing,
};
use super::plain_data::PlainFile;
use super::seal::{SetPacker, run_blocking};
use crate::{HostRoles, RolesOfHosts, SetDirectory};
use futures::{StreamExt, stream};
use jiff::Timestamp;
use kopsrun_cluster::machine::layout::{KUBEADM_PKI, KUBESPRAY_ETCD_PKI, KUBESPRAY_PKI};
use kopsrun_cluster::{RemoteHost, RemoteHostError};
use kopsrun_journal::{EventSink, MessageLevel, RunEvent};
use kopsrun_safe_types::foreign::FileName;
use serde_json::json;
use std::collections::BTreeMap;
use std::io::Write;
use std::path::Path;

/// The certificate directories of kubespray, kubeadm and Linux distributions.
pub const PATHS: &[&str] = &[
    KUBESPRAY_PKI,
    KUBEADM_PKI,
    KUBESPRAY_ETCD_PKI,
    "/usr/local/share/ca-certificates",
];

/// The limit on archives that are written concurrently, because each is an open file.
const ARCHIVES_AT_ONCE: usize = 64;
/// The limit on warnings about one node's file names.
const MAX_WARNINGS: usize = 10;

/// Maps a node's name to its etcd files, and to a message for each configured file that can't be read.
pub type EtcdFilesOfNodes = BTreeMap<String, (EtcdFileList, Vec<String>)>;

/// The sources from which the archives of some nodes are made.
pub struct NodeSources {
    /// Each node's connection, or the reason why it is unreachable.
    pub nodes: Vec<(String, Result<RemoteHost, RemoteHostError>)>,
    pub etcd_files: EtcdFilesOfNodes,
    pub added: AddedFiles,
}

/// The stored archives of some nodes.
#[derive(Default)]
pub(super) struct NodeArchives {
    pub(super) archives: Vec<NodeArchive>,
    /// The nodes that couldn't be read.
    pub(super) missing: Vec<MissingNode>,
    /// The tar of each control-plane node, by the node's name. Each is an open file, so those of the workers are not kept.
    pub(super) contents: BTreeMap<String, PlainFile>,
}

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

/// Archives `paths` of all `nodes` into a new set under `root`. The set appears only when it is
/// complete on disk. Its manifest names the nodes that couldn't be read.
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
    let new_set = IncompleteSet::new(root, "certs", taken)?;
    let packer = SetPacker::new(&new_set, seal);
    let sources = NodeSources {
        nodes,
        etcd_files: etcd.clone(),
        added: AddedFiles::new(),
    };

    let NodeArchives {
        archives, missing, ..
    } = archive_all(&packer, &|_| paths.to_vec(), &sources, roles, sink).await;
    if archives.is_empty() {
        return Err(BackupError::Nothing(missing));
    }
    let gaps = find_etcd_gaps(&archives, etcd);
    warn_of_gaps(&gaps, sink);

    let manifest = SetManifest {
        version: 1,
        set: new_set.set.clone(),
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
    packer.publish(new_set, manifest).await
}

/// Stores one archive for each node, concurrently.
pub(super) async fn archive_all(
    packer: &SetPacker,
    paths_of: &(dyn Fn(&str) -> Vec<String> + Sync),
    sources: &NodeSources,
    roles: &RolesOfHosts<'_>,
    sink: &dyn EventSink,
) -> NodeArchives {
    let mut tasks = Vec::new();
    for (node, remote) in &sources.nodes {
        tasks.push(async move {
            let result = match remote {
                Ok(remote) => {
                    archive_node(packer, remote, paths_of(node), sources, roles(node), sink).await
                }
                Err(error) => Err(error.clone().into()),
            };
            (node, result)
        });
    }
    let results: Vec<_> = stream::iter(tasks)
        .buffered(ARCHIVES_AT_ONCE)
        .collect()
        .await;

    let mut stored = NodeArchives::default();
    for (node, result) in results {
        match result {
            Ok((archive, content)) => {
                stored.archives.push(archive);
                if let Some(tar) = content {
                    stored.contents.insert(node.clone(), tar);
                }
            }
            Err(error) => {
                packer.discard_file(&name_archive(node));
                stored.missing.push(MissingNode {
                    node: node.clone(),
                    reason: error.to_string(),
                });
            }
        }
    }

    for cause in describe_missing(&stored.missing) {
        sink.emit(RunEvent::Note {
            level: MessageLevel::Error,
            text: format!("not in the backup: {cause}"),
            host: None,
        });
    }
    stored
}

fn name_archive(node: &str) -> FileName {
    FileName::made_of(&format!("{node}.tar"))
}

/// Returns the manifest entry, and the content if the host is a control-plane node.
async fn archive_node(
    packer: &SetPacker,
    remote: &RemoteHost,
    mut paths: Vec<String>,
    sources: &NodeSources,
    roles: HostRoles,
    sink: &dyn EventSink,
) -> Result<(NodeArchive, Option<PlainFile>), BackupError> {
    let node = remote.name.clone();
    let etcd_files = sources
        .etcd_files
        .get(&node)
        .map(|(files, _)| files.clone())
        .unwrap_or_default();
    // Files below `paths` are archived with their directory.
    let is_outside = |file: &&str| !paths.iter().any(|path| Path::new(file).starts_with(path));
    let outside: Vec<String> = etcd_files
        .paths()
        .filter(is_outside)
        .map(str::to_owned)
        .collect();
    paths.extend(outside);

    let name = name_archive(&node);
    let added = sources.added.get(&node).map_or(&[][..], Vec::as_slice);
    let tar = receive_archive(packer, &name, remote, &paths, added).await?;

    let packer = packer.clone();
    let path = packer.locate_file(&name);
    let unprintable = archive::list_unprintable(tar.path()).map_err(BackupError::io(&path))?;
    for file in unprintable.iter().take(MAX_WARNINGS) {
        let text = format!(
            "{node}: {file:?} is archived, but a restore skips it: its name has a control character"
        );
        sink.warn(None, text);
    }

    let store = move || {
        let path = packer.locate_file(&name);
        let (sha256, size) = archive::digest(tar.path()).map_err(BackupError::io(&path))?;
        let files = archive::entries(tar.path()).map_err(BackupError::io(&path))?;
        packer.store_file(&name, &tar)?;
        let content = roles.control_plane.then_some(tar);
        let archive = NodeArchive {
            node,
            roles: Some(roles),
            archive: name,
            sha256,
            size,
            files,
            named_files: Vec::new(),
            etcd_files,
        };
        Ok((archive, content))
    };
    run_blocking(&path, store).await?
}

async fn receive_archive(
    packer: &SetPacker,
    name: &FileName,
    remote: &RemoteHost,
    paths: &[String],
    added: &[(String, Vec<u8>)],
) -> Result<PlainFile, BackupError> {
    let path = packer.locate_file(name);
    let (tar, mut file) = packer.create_file(name)?;
    encode_entries(added)
        .and_then(|entries| file.write_all(&entries))
        .map_err(BackupError::io(&path))?;

    let mut writer = tokio::fs::File::from_std(file);
    let task = remote.task("_archive", json!({ "paths": paths }));
    remote.fetch(task, &mut writer).await?;
    Ok(tar)
}
