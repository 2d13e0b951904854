//! Takes a complete backup set: the etcd snapshot, and the certificates and settings of all nodes.
//! The files are compressed, encrypted and read back.

use super::archive;
use super::archive_certs::{NodeArchives, NodeSources, archive_all, find_etcd_gaps, warn_of_gaps};
use super::backup_set::{BackupSet, IncompleteSet};
use super::encryption::SetEncryption;
use super::error::BackupError;
use super::fingerprint::{ClusterFingerprint, authorities};
use super::manifest::{EntryKind, NodeArchive, SetManifest, SnapshotManifest};
use super::plain_data::PlainFile;
use super::seal::{SetPacker, run_blocking};
use super::set_gaps::{NamedFiles, find_file_gaps, find_key_gaps, list_named_files};
use super::snapshot::{SnapshotMember, receive_snapshot};
use crate::{ControlPlaneArchive, RolesOfHosts, SetDirectory};
use futures::future::LocalBoxFuture;
use jiff::Timestamp;
use kopsrun_cluster::EtcdCluster;
use kopsrun_cluster::machine::layout::API_SERVER_MANIFEST;
use kopsrun_journal::{EventSink, MessageLevel, RunEvent};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::timeout;

/// The time for which a checked snapshot waits for the archives of the worker nodes. After that it
/// is stored as a set of its own.
const WORKERS_GRACE: Duration = Duration::from_secs(2);

/// The source of a backup set's snapshot.
pub enum SnapshotSource<'a> {
    /// A running etcd member.
    Member {
        etcd: &'a EtcdCluster,
        source: &'a SnapshotMember,
    },
    /// A checked snapshot file, made from the data of a stopped member.
    File {
        content: PlainFile,
        snapshot_manifest: Box<SnapshotManifest>,
    },
}

/// The inputs of a complete backup set.
pub struct FullBackup<'a> {
    /// The prefix of the set's name.
    pub kind: &'a str,
    pub origin: SnapshotSource<'a>,
    /// The files and directories to archive.
    pub paths: &'a [String],
    /// The subset of `paths` that is archived from worker nodes.
    pub worker_paths: &'a [String],
    pub roles: &'a RolesOfHosts<'a>,
    /// The hosts of the control plane and of etcd.
    pub servers: NodeSources,
    /// All other hosts. The snapshot does not wait for this future.
    pub workers: LocalBoxFuture<'a, NodeSources>,
    pub seal: &'a SetEncryption,
}

/// Takes a complete backup set under `root`. The set appears only after all files were read back
/// and compared. Its manifest names the nodes that couldn't be read.
///
/// If worker nodes are slow, the snapshot is first stored as a set of its own. That set remains if
/// this function fails or is cancelled.
///
/// # Errors
/// No node can be read, the snapshot fails or is invalid, or the set can't be written and read back.
pub async fn take(
    root: &SetDirectory,
    what: FullBackup<'_>,
    sink: &dyn EventSink,
) -> Result<BackupSet, BackupError> {
    let taken = Timestamp::now();
    let new_set = IncompleteSet::new(root, what.kind, taken)?;
    let packer = SetPacker::new(&new_set, what.seal).always_compressed();

    let api_servers = list_named_files(&what.servers.nodes, what.roles, what.paths).await;
    let paths_of = |node: &str| list_server_paths(what.paths, api_servers.get(node));
    let workers_end = Notify::new();
    let mut early_set = None;
    let live = match &what.origin {
        SnapshotSource::Member { source, .. } => source.fingerprint(),
        SnapshotSource::File { .. } => None,
    };

    // The servers are archived first, so that the snapshot is at least as new as their files.
    let of_servers = async {
        let archived = archive_all(&packer, &paths_of, &what.servers, what.roles, sink).await;
        let snapshot = match what.origin {
            SnapshotSource::Member { etcd, source } => {
                let (snapshot, content) = receive_snapshot(&packer, etcd, source, sink).await?;
                if timeout(WORKERS_GRACE, workers_end.notified())
                    .await
                    .is_err()
                {
                    early_set = store_snapshot(root, &packer, &snapshot, source, taken, sink).await;
                }
                (snapshot, content)
            }
            SnapshotSource::File {
                content,
                snapshot_manifest,
            } => {
                let packer = packer.clone();
                let store = move || {
                    let stored = packer.store_file(&snapshot_manifest.file, &content);
                    stored.map(|()| (*snapshot_manifest, content))
                };
                run_blocking(&new_set.part, store).await??
            }
        };
        Ok::<_, BackupError>((archived, snapshot))
    };

    let worker_paths = what.worker_paths;
    let of_workers = async {
        let workers = what.workers.await;
        let paths_of = |_: &str| worker_paths.to_vec();
        let archived = archive_all(&packer, &paths_of, &workers, what.roles, sink).await;
        workers_end.notify_one();
        Ok((archived, workers.etcd_files))
    };

    let ((servers, (snapshot, snapshot_content)), (workers, mut etcd_files)) =
        tokio::try_join!(of_servers, of_workers)?;

    let NodeArchives {
        archives: mut nodes,
        mut missing,
        contents,
    } = servers;
    nodes.extend(workers.archives);
    missing.extend(workers.missing);
    etcd_files.extend(what.servers.etcd_files);
    record_named_files(&mut nodes, &api_servers);
    if nodes.is_empty() {
        return Err(BackupError::Nothing(missing));
    }

    let authorities = collect_authorities(&nodes, sink);
    let mut manifest = SetManifest {
        version: 1,
        set: new_set.set.clone(),
        taken,
        paths: what.paths.to_vec(),
        kubernetes_version: kubernetes_version(&contents, &nodes),
        nodes,
        missing,
        cluster: Some(ClusterFingerprint {
            etcd_cluster_id: snapshot.cluster_id.clone(),
            authorities,
            kube_system_uid: live.and_then(|print| print.kube_system_uid),
            ..ClusterFingerprint::default()
        }),
        snapshot: Some(snapshot),
        stored: Vec::new(),
        gaps: Vec::new(),
    };

    let compare = move || find_key_gaps(&snapshot_content, contents.values());
    manifest.gaps = run_blocking(&new_set.part, compare)
        .await?
        .map_err(BackupError::io(&new_set.part))?;
    manifest
        .gaps
        .extend(find_file_gaps(&manifest, &api_servers));
    manifest
        .gaps
        .extend(find_etcd_gaps(&manifest.nodes, &etcd_files));
    warn_of_gaps(&manifest.gaps, sink);

    let complete = packer.publish(new_set, manifest).await?;
    if let Some(Err(why)) = early_set.map(|set| set.remove()) {
        sink.warn(None, format!("a second copy of the snapshot stays: {why}"));
    }
    Ok(complete)
}

/// Returns the paths to archive from a control-plane node or an etcd host: `paths`, and the files
/// outside them that the node's API server names.
fn list_server_paths(paths: &[String], named_files: Option<&NamedFiles>) -> Vec<String> {
    let extra = named_files
        .into_iter()
        .flat_map(|named| &named.entries)
        .filter(|named| named.extra)
        .map(|named| named.file.to_string());
    paths.iter().cloned().chain(extra).collect()
}

/// Records in each node's archive entry which files its API server names.
fn record_named_files(nodes: &mut [NodeArchive], api_servers: &BTreeMap<String, NamedFiles>) {
    for node in nodes {
        if let Some(named) = api_servers.get(&node.node) {
            node.named_files.clone_from(&named.entries);
        }
    }
}

/// Returns the CAs that identify the cluster. If the nodes have different CAs, it warns and returns
/// an empty map.
fn collect_authorities(nodes: &[NodeArchive], sink: &dyn EventSink) -> BTreeMap<String, String> {
    authorities(nodes).unwrap_or_else(|why| {
        sink.emit(RunEvent::Note {
            level: MessageLevel::Warning,
            text: format!("{why}, so CAs can't be used to identify the cluster of this backup set"),
            host: None,
        });
        Default::default()
    })
}

/// Stores the snapshot as a set of its own. If that fails, it only warns and returns `None`,
/// because the complete set may still succeed.
async fn store_snapshot(
    root: &SetDirectory,
    packer: &SetPacker,
    snapshot: &SnapshotManifest,
    source: &SnapshotMember,
    taken: Timestamp,
    sink: &dyn EventSink,
) -> Option<BackupSet> {
    let store = async {
        let new_set = IncompleteSet::new(root, "etcd", taken)?;
        let manifest =
            SetManifest::from_snapshot(&new_set.set, taken, snapshot.clone(), source.fingerprint());
        packer.publish_linked(new_set, manifest).await
    };
    let warn = |why| {
        sink.warn(
            None,
            format!("the snapshot has to wait for the workers: {why}"),
        );
    };
    let set = store.await.map_err(warn).ok()?;

    let name = &set.manifest.set;
    sink.inform(
        None,
        format!("waiting for the workers; until then the snapshot is stored as {name}"),
    );
    Some(set)
}

/// Returns the image tag in the first API server manifest.
fn kubernetes_version(
    contents: &BTreeMap<String, PlainFile>,
    nodes: &[NodeArchive],
) -> Option<String> {
    ControlPlaneArchive::select(nodes)
        .into_iter()
        .filter(|node| {
            node.file(API_SERVER_MANIFEST)
                .is_some_and(|f| f.kind == EntryKind::File)
        })
        .find_map(|node| {
            let content =
                archive::content(contents.get(&node.node)?.path(), API_SERVER_MANIFEST).ok()?;
            image_tag(&String::from_utf8_lossy(content.expose()))
        })
}

fn image_tag(manifest: &str) -> Option<String> {
    manifest.lines().find_map(|line| {
        let image = line
            .trim()
            .trim_start_matches("- ")
            .strip_prefix("image:")?;
        let (_, tag) = image.trim().rsplit_once(':')?;
        (!tag.contains('/')).then(|| tag.trim_matches(['"', '\'']).to_owned())
    })
}

#[cfg(test)]
mod tests {
    use super::image_tag;

    #[test]
    fn image_tag_is_read_and_registry_port_is_not() {
        let tag = |line: &str| image_tag(&format!("spec:\n  containers:\n{line}\n"));
        assert_eq!(
            tag("    image: registry.k8s.io/kube-apiserver:v1.31.4").as_deref(),
            Some("v1.31.4")
        );
        assert_eq!(tag("    image: localhost:5000/kube-apiserver"), None);
    }
}
