//! Complete sets: the snapshot, certificates and settings of all nodes, compressed, encrypted, read back.

use super::archive;
use super::archive_certs::{NodeArchives, NodeSources, archive_all, find_etcd_gaps, warn_of_gaps};
use super::backup_set::{BackupSet, IncompleteSet};
use super::encryption::SetEncryption;
use super::error::BackupError;
use super::fingerprint::{ClusterFingerprint, authorities};
use super::manifest::{EntryKind, NodeArchive, SetManifest, SnapshotManifest};
use super::plain_data::PlainFile;
use super::seal::{SetPacker, run_blocking};
use super::set_gaps::{find_file_gaps, find_key_gaps, list_named_files};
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

/// A checked snapshot waits so long for the workers. Then it is stored without them.
const WORKERS_GRACE: Duration = Duration::from_secs(2);

/// Where the snapshot of a set comes from.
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
    pub origin: SnapshotSource<'a>,
    pub paths: &'a [String],
    /// The part of `paths` that a worker is asked for.
    pub worker_paths: &'a [String],
    pub roles: &'a RolesOfHosts<'a>,
    /// The hosts of the control plane and of etcd.
    pub servers: NodeSources,
    /// All other hosts. The snapshot is taken meanwhile.
    pub workers: LocalBoxFuture<'a, NodeSources>,
    pub kube_system_uid: Option<String>,
    pub seal: &'a SetEncryption,
}

/// Takes a complete set under `root`. The set appears only after all files were read back and compared. Its manifest names the nodes that
/// couldn't be read. While slow workers are waited for, the snapshot is a set of its own, which stays if this fails or is given up.
///
/// # Errors
/// No node can be read, the snapshot fails or is invalid, or the set can't be written and read back.
pub async fn take(
    root: &SetDirectory,
    what: FullBackup<'_>,
    sink: &dyn EventSink,
) -> Result<BackupSet, BackupError> {
    let taken = Timestamp::now();
    let made = IncompleteSet::new(root, "cluster", taken)?;
    let packer = SetPacker::new(&made, what.seal).always_compressed();
    let api_servers = list_named_files(&what.servers.nodes, what.roles, what.paths).await;
    let paths_of = |node: &str| {
        let named = api_servers
            .get(node)
            .into_iter()
            .flat_map(|named| &named.entries);
        let extra = named
            .filter(|named| named.extra)
            .map(|named| named.file.to_string());
        what.paths.iter().cloned().chain(extra).collect()
    };
    let (workers_end, mut early_set) = (Notify::new(), None);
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
                    early_set = store_snapshot(root, &packer, &snapshot, taken, sink).await;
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
                run_blocking(&made.part, store).await??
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
    for node in &mut nodes {
        if let Some(named) = api_servers.get(&node.node) {
            node.named_files.clone_from(&named.entries);
        }
    }
    if nodes.is_empty() {
        return Err(BackupError::Nothing(missing));
    }
    let authorities = authorities(&nodes).unwrap_or_else(|why| {
        sink.emit(RunEvent::Note {
            level: MessageLevel::Warning,
            text: format!("{why}, so CAs can't be used to identify the cluster of this backup set"),
            host: None,
        });
        Default::default()
    });
    let mut manifest = SetManifest {
        version: 1,
        set: made.set.clone(),
        taken,
        paths: what.paths.to_vec(),
        kubernetes_version: kubernetes_version(&contents, &nodes),
        nodes,
        missing,
        cluster: Some(ClusterFingerprint {
            etcd_cluster_id: snapshot.cluster_id.clone(),
            authorities,
            kube_system_uid: what.kube_system_uid,
            ..ClusterFingerprint::default()
        }),
        snapshot: Some(snapshot),
        stored: Vec::new(),
        gaps: Vec::new(),
    };
    let compare = move || find_key_gaps(&snapshot_content, contents.values());
    manifest.gaps = run_blocking(&made.part, compare)
        .await?
        .map_err(BackupError::io(&made.part))?;
    manifest
        .gaps
        .extend(find_file_gaps(&manifest, &api_servers));
    manifest
        .gaps
        .extend(find_etcd_gaps(&manifest.nodes, &etcd_files));
    warn_of_gaps(&manifest.gaps, sink);
    let complete = packer.publish(made, manifest).await?;
    if let Some(Err(why)) = early_set.map(|set| set.remove()) {
        sink.warn(None, format!("a second copy of the snapshot stays: {why}"));
    }
    Ok(complete)
}

/// A failure is only a warning, because the complete set may still succeed.
async fn store_snapshot(
    root: &SetDirectory,
    packer: &SetPacker,
    snapshot: &SnapshotManifest,
    taken: Timestamp,
    sink: &dyn EventSink,
) -> Option<BackupSet> {
    let store = async {
        let made = IncompleteSet::new(root, "etcd", taken)?;
        let manifest = SetManifest::from_snapshot(&made.set, taken, snapshot.clone());
        packer.publish_linked(made, manifest).await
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
