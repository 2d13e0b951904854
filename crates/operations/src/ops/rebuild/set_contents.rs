//! Verifies a backup set against its manifest and reads all that a rebuild needs from it, or
//! explains why the set cannot be used.

use super::configuration::{RecordedCluster, StaticPod};
use super::seed_files;
use crate::engine::StepFailure;
use crate::facts::settings;
use crate::tools::backup::record::{self, CONFIG_MAPS, ClusterSoftware, InstalledSoftware};
use crate::tools::backup::snapshot;
use kopsrun_backup::manifest::{EntryKind, NodeArchive, SnapshotManifest};
use kopsrun_backup::snapshot::objects::{self, ObjectLookup};
use kopsrun_backup::{
    ApiServerFile, ApiServerFiles, BackupSet, ControlPlaneArchive, DecryptionKeys, PlainFile,
    archive,
};
use kopsrun_cluster::ReleaseVersion;
use kopsrun_cluster::etcd::etcd_settings::{MANIFESTS_ASIDE, host_of};
use kopsrun_cluster::etcd::kube_object;
use kopsrun_cluster::machine::layout::MANIFESTS;
use kopsrun_safe_types::secret::Secret;
use serde_json::Value as Json;
use std::collections::BTreeMap;
use std::path::Path;

/// A file of a node's archive.
pub(super) struct ArchivedFile {
    pub(super) content: Secret<Vec<u8>>,
    pub(super) mode: u32,
}

/// The files of a node's archive, by their path on the node.
pub(super) type ArchivedFiles = BTreeMap<String, ArchivedFile>;

pub(super) struct SetContents {
    pub(super) set: BackupSet,
    pub(super) snapshot: PlainFile,
    pub(super) snapshot_manifest: SnapshotManifest,
    /// The control-plane node whose `files` all new ones get.
    pub(super) source_node: String,
    pub(super) files: ArchivedFiles,
    pub(super) cluster: RecordedCluster,
    /// The software of the old machines, by host. Empty, like `images`, if the set records none.
    pub(super) software: BTreeMap<String, InstalledSoftware>,
    pub(super) images: BTreeMap<String, String>,
    /// Notes to show in the plan.
    pub(super) notes: Vec<String>,
}

impl SetContents {
    /// Verifies, decrypts and reads the set. `control_plane_hosts` are the control-plane nodes of
    /// the inventory. They are used if the set records no roles.
    pub(super) async fn open(
        set: BackupSet,
        keys: DecryptionKeys,
        control_plane_hosts: Vec<String>,
    ) -> Result<Self, StepFailure> {
        let snapshot = match &set.manifest.snapshot {
            Some(snapshot) if !set.manifest.nodes.is_empty() => snapshot.clone(),
            _ => {
                return Err(StepFailure::new(format!(
                    "a rebuild needs an etcd snapshot and the nodes' keys, but {} has only one of them",
                    set.manifest.set
                ))
                .hint("choose a set whose name begins with `cluster-`: kopsrun backup list"));
            }
        };

        let api_server = set
            .read_api_server(choose_source(&set, &control_plane_hosts)?, &keys)
            .await?;
        let api_server = api_server.unwrap_or_default();
        tokio::task::spawn_blocking(move || {
            Self::read(set, snapshot, api_server, &keys, &control_plane_hosts)
        })
        .await
        .map_err(|error| StepFailure::new(error.to_string()))?
    }

    fn read(
        set: BackupSet,
        snapshot_manifest: SnapshotManifest,
        ApiServerFiles {
            command,
            files: named,
            ..
        }: ApiServerFiles,
        keys: &DecryptionKeys,
        control_plane_hosts: &[String],
    ) -> Result<Self, StepFailure> {
        let source = choose_source(&set, control_plane_hosts)?;
        let control_plane_hosts = set.manifest.control_planes(control_plane_hosts);
        let mut files = read_files(&set, &source.node, keys, &|_| true)?;
        // A symbolic link on the old machine becomes a regular file.
        for ApiServerFile {
            host_path, content, ..
        } in named
        {
            let file = ArchivedFile {
                content,
                mode: 0o600,
            };
            files.entry(host_path.to_string()).or_insert(file);
        }

        let snapshot = snapshot::open(&set, &snapshot_manifest, keys)?;
        let recorded: ClusterSoftware = parse_record(&files, record::CLUSTER_FILE);
        let [configuration, kubelet, proxy] =
            CONFIG_MAPS.map(|(name, key)| read_document(&recorded, snapshot.path(), name, key));
        let configuration = configuration?
            .ok_or_else(|| refuse_layout(&set, "it has no readable ConfigMap kubeadm-config"))?;
        let [api_server, manager, scheduler] = [
            "kube-apiserver",
            "kube-controller-manager",
            "kube-scheduler",
        ]
        .map(|name| read_static_pod(&files, name));

        let image = command
            .image
            .as_deref()
            .and_then(|image| image.split('@').next());
        let version = image.and_then(|image| ReleaseVersion::parse(image.rsplit_once(':')?.1));
        let version = version.or(configuration["kubernetesVersion"]
            .as_str()
            .and_then(ReleaseVersion::parse));

        let members = snapshot_manifest.members.iter();
        let cluster = RecordedCluster {
            version: version
                .ok_or_else(|| refuse_layout(&set, "its Kubernetes version is unknown"))?,
            addresses: members
                .flat_map(|member| &member.peer_urls)
                .map(|url| host_of(url).to_owned())
                .chain(command.flag("advertise-address").map(str::to_owned))
                .collect(),
            configuration,
            kubelet: kubelet?,
            proxy: proxy?,
            command,
            api_server: api_server?,
            other_pods: vec![manager?, scheduler?],
        };

        if let Some(why) = cluster.unsupported_layout() {
            return Err(refuse_layout(&set, why));
        }
        seed_files::require_keys(source, jiff::Timestamp::now())?;
        seed_files::require_same_keys(source, &control_plane_hosts)?;

        let mut notes =
            seed_files::describe_omissions(&set.manifest, source, &control_plane_hosts, &cluster);
        let software = read_software(&set, keys, &mut notes);
        Ok(Self {
            source_node: source.node.clone(),
            images: recorded.images,
            set,
            snapshot,
            snapshot_manifest,
            files,
            cluster,
            software,
            notes,
        })
    }
}

fn refuse_layout(set: &BackupSet, why: &str) -> StepFailure {
    let name = &set.manifest.set;
    StepFailure::new(format!(
        "a rebuild needs a kubeadm cluster with stacked etcd, and {name} is not from one: {why}"
    ))
    .hint(format!(
        "get the old CAs and keys: kopsrun backup fetch {name} --to DIR"
    ))
    .hint("set the machines up with the tool that made the cluster, and with these keys")
    .hint(format!(
        "then bring the data back: kopsrun restore etcd {name}"
    ))
}

/// Chooses the control-plane node whose files are restored. It must have run the API server as a
/// static pod. A node with all keys is preferred.
fn choose_source<'a>(
    set: &'a BackupSet,
    control_plane_hosts: &[String],
) -> Result<ControlPlaneArchive<'a>, StepFailure> {
    let runs_static_pod = |node: &ControlPlaneArchive<'_>| {
        let has_pod = |dir| node.file(&format!("{dir}/kube-apiserver.yaml")).is_some();
        has_pod(MANIFESTS) || has_pod(MANIFESTS_ASIDE)
    };
    let control_plane_hosts = set.manifest.control_planes(control_plane_hosts).into_iter();
    control_plane_hosts
        .filter(runs_static_pod)
        .min_by_key(|node| seed_files::missing_key(node).is_some())
        .ok_or_else(|| {
            refuse_layout(
                set,
                "no control-plane node in it has the API server as a static pod",
            )
        })
}

fn read_files(
    set: &BackupSet,
    node: &str,
    keys: &DecryptionKeys,
    is_wanted: &dyn Fn(&str) -> bool,
) -> Result<ArchivedFiles, StepFailure> {
    let (tar, listing) = set.read_verified_archive(node, keys)?;
    let entries = listing.files.iter();
    let mut files = ArchivedFiles::new();
    for entry in entries.filter(|entry| entry.kind == EntryKind::File && is_wanted(&entry.path)) {
        let content = archive::content(tar.path(), &entry.path)
            .map_err(|error| StepFailure::new(format!("the archive of {node}: {error}")))?;
        let mode = u32::from_str_radix(&entry.mode, 8).unwrap_or(0o600) & 0o777;
        files.insert(entry.path.to_string(), ArchivedFile { content, mode });
    }
    Ok(files)
}

/// Parses a JSON file of the archive. Returns the default if the file is missing or invalid.
fn parse_record<T: serde::de::DeserializeOwned + Default>(files: &ArchivedFiles, path: &str) -> T {
    let parsed = files
        .get(path)
        .and_then(|file| serde_json::from_slice(file.content.expose()).ok());
    parsed.unwrap_or_default()
}

/// Reads the recorded software of each node. A damaged archive only adds a note, because the result
/// is needed for nothing but the comparison with the new machines.
fn read_software(
    set: &BackupSet,
    keys: &DecryptionKeys,
    notes: &mut Vec<String>,
) -> BTreeMap<String, InstalledSoftware> {
    let mut software = BTreeMap::new();
    let archives = set.manifest.nodes.iter();
    for NodeArchive { node, .. } in archives.filter(|node| node.file(record::NODE_FILE).is_some()) {
        match read_files(set, node, keys, &|path| path == record::NODE_FILE) {
            Ok(files) => {
                software.insert(node.clone(), parse_record(&files, record::NODE_FILE));
            }
            Err(why) => notes.push(why.message),
        }
    }

    if software.is_empty() {
        notes.push("the backup set records no packages or hashes, so the new machines can't be compared with the old ones".to_owned());
    }
    software
}

/// Reads the document under `key` of the ConfigMap `name` in kube-system, from `recorded` or else
/// from the snapshot. Returns `None` if neither has it.
fn read_document(
    recorded: &ClusterSoftware,
    snapshot: &Path,
    name: &str,
    key: &str,
) -> Result<Option<Json>, StepFailure> {
    let what = format!("the ConfigMap {name}");
    if let Some(text) = recorded.configuration.get(name) {
        return parse_mapping(text.as_bytes(), &what).map(Some);
    }

    let stored = format!("/registry/configmaps/kube-system/{name}").into_bytes();
    let found = objects::find(snapshot, &[stored]);
    let ObjectLookup::Found(entry) = found.map_err(|error| StepFailure::new(error.to_string()))?
    else {
        return Ok(None);
    };
    let text = kube_object::object(&entry.value).and_then(|mut map| map.data.remove(key));
    text.map(|text| parse_mapping(&text, &what)).transpose()
}

/// Reads the manifest of a static pod. The result holds `null` if the archive has no such manifest.
fn read_static_pod(files: &ArchivedFiles, name: &str) -> Result<StaticPod, StepFailure> {
    let file = [MANIFESTS, MANIFESTS_ASIDE].map(|dir| files.get(&format!("{dir}/{name}.yaml")));
    let Some(file) = file.into_iter().flatten().next() else {
        return Ok(StaticPod(Json::Null));
    };
    parse_mapping(file.content.expose(), &format!("the manifest of {name}")).map(StaticPod)
}

pub(super) fn parse_mapping(text: &[u8], what: &str) -> Result<Json, StepFailure> {
    settings::parse_document(text).ok_or_else(|| {
        StepFailure::new(format!("{what} in the backup set is not a YAML mapping"))
            .hint("choose another set: kopsrun backup list")
    })
}
