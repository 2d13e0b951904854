//! Verifies and decrypts the parts of a backup set from which a control plane can be made again.

use super::kubelet_files::{ARCHIVE_DIR, is_kubelet_setting, read_kubelet};
use super::record::{self, CONFIG_MAPS, ClusterSoftware, InstalledSoftware};
use super::snapshot;
use kopsrun_backup::manifest::{EntryKind, SnapshotManifest};
use kopsrun_backup::snapshot::objects::{self, ObjectLookup};
use kopsrun_backup::{
    ApiServerFile, ApiServerFiles, BackupSet, ComponentConfig, DecryptionKeys, PlainFile, archive,
};
use kopsrun_cluster::etcd::kube_object;
use kopsrun_cluster::machine::layout::KUBEADM_KUBELET_CONFIG;
use kopsrun_facts::settings;
use kopsrun_safe_types::secret::Secret;
use kopsrun_step_engine::OperationError;
use kopsrun_step_engine::hint::suggest_command;
use serde_json::Value as Json;
use std::collections::BTreeMap;
use std::path::Path;

/// A file of a node's archive.
pub struct ArchivedFile {
    pub content: Secret<Vec<u8>>,
    pub mode: u32,
}

/// The files of a node's archive, by their path on the node.
pub type ArchivedFiles = BTreeMap<String, ArchivedFile>;

/// The snapshot of a backup set, and the files of one of its control-plane nodes.
pub struct UnpackedSet {
    pub snapshot: PlainFile,
    pub files: ArchivedFiles,
    /// The command of the node's API server.
    pub command: ComponentConfig,
    /// The documents of [`CONFIG_MAPS`]. One is `None` if the set doesn't have it.
    pub documents: [Option<Json>; 3],
    /// The software of the old machines, by host. Empty, like `images`, if the set records none.
    pub software: BTreeMap<String, InstalledSoftware>,
    pub images: BTreeMap<String, String>,
    /// The commands of the old kubelets, by host. A host is missing if its command is unknown.
    pub kubelets: BTreeMap<String, ComponentConfig>,
    /// The contents of the old kubelets' `config.yaml`, by host.
    pub kubelet_configurations: BTreeMap<String, Json>,
    /// The files that the old kubelets' flags and settings named, by host.
    pub kubelet_files: BTreeMap<String, ArchivedFiles>,
    /// A message for each archive of a node that can't be read.
    pub damaged_archives: Vec<String>,
}

impl UnpackedSet {
    /// Reads the snapshot, and the files of the control-plane node `node`.
    pub async fn open(
        set: BackupSet,
        node: String,
        keys: DecryptionKeys,
    ) -> Result<Self, OperationError> {
        let archives = set.manifest.control_planes(std::slice::from_ref(&node));
        let archive = archives.into_iter().find(|archive| archive.node == node);
        let Some((archive, snapshot)) = archive.zip(set.manifest.snapshot.clone()) else {
            let name = &set.manifest.set;
            return Err(OperationError::new(format!(
                "{name} lacks the snapshot or the archive of {node}"
            )));
        };

        let api_server = set.read_api_server(archive, &keys).await?;
        let api_server = api_server.unwrap_or_default();
        tokio::task::spawn_blocking(move || Self::read(&set, &node, &snapshot, api_server, &keys))
            .await
            .map_err(|error| OperationError::new(error.to_string()))?
    }

    fn read(
        set: &BackupSet,
        node: &str,
        snapshot_manifest: &SnapshotManifest,
        api_server: ApiServerFiles,
        keys: &DecryptionKeys,
    ) -> Result<Self, OperationError> {
        let mut files = read_files(set, node, keys, &|_| true)?;
        // A symbolic link on the old machine becomes a regular file.
        for ApiServerFile {
            host_path, content, ..
        } in api_server.files
        {
            let file = ArchivedFile {
                content,
                mode: 0o600,
            };
            files.entry(host_path.to_string()).or_insert(file);
        }

        let snapshot = snapshot::open(set, snapshot_manifest, keys)?;
        let recorded: ClusterSoftware = parse_record(&files, record::CLUSTER_FILE);
        let [configuration, kubelet, proxy] =
            CONFIG_MAPS.map(|(name, key)| read_document(&recorded, snapshot.path(), name, key));

        let mut unpacked = Self {
            documents: [configuration?, kubelet?, proxy?],
            software: BTreeMap::new(),
            kubelets: BTreeMap::new(),
            kubelet_configurations: BTreeMap::new(),
            kubelet_files: BTreeMap::new(),
            images: recorded.images,
            command: api_server.command,
            snapshot,
            files,
            damaged_archives: Vec::new(),
        };
        unpacked.read_nodes(set, keys);
        Ok(unpacked)
    }

    /// Reads the recorded software and the kubelet's settings of each node. A damaged archive is only
    /// noted, because a cluster can be made without them.
    fn read_nodes(&mut self, set: &BackupSet, keys: &DecryptionKeys) {
        let is_wanted = |path: &str| {
            path == record::NODE_FILE || is_kubelet_setting(path) || path.starts_with(ARCHIVE_DIR)
        };
        for archive in &set.manifest.nodes {
            if !archive.files.iter().any(|file| is_wanted(&file.path)) {
                continue;
            }
            let host = &archive.node;
            let files = match read_files(set, host, keys, &is_wanted) {
                Ok(files) => files,
                Err(why) => {
                    self.damaged_archives.push(why.message);
                    continue;
                }
            };

            if files.contains_key(record::NODE_FILE) {
                self.software
                    .insert(host.clone(), parse_record(&files, record::NODE_FILE));
            }
            let contents = files.iter();
            let contents = contents.map(|(path, file)| (&**path, &**file.content.expose()));
            let command = read_kubelet(&contents.collect());
            self.kubelets
                .extend(command.map(|command| (host.clone(), command)));
            let file = files.get(KUBEADM_KUBELET_CONFIG);
            let document = file.and_then(|file| settings::parse_document(file.content.expose()));
            self.kubelet_configurations
                .extend(document.map(|document| (host.clone(), document)));

            let named = files.into_iter().filter_map(|(path, file)| {
                Some((path.strip_prefix(ARCHIVE_DIR)?.to_owned(), file))
            });
            self.kubelet_files.insert(host.clone(), named.collect());
        }
    }
}

fn read_files(
    set: &BackupSet,
    node: &str,
    keys: &DecryptionKeys,
    is_wanted: &dyn Fn(&str) -> bool,
) -> Result<ArchivedFiles, OperationError> {
    let (tar, listing) = set.read_verified_archive(node, keys)?;
    let entries = listing.files.iter();
    let mut files = ArchivedFiles::new();
    for entry in entries.filter(|entry| entry.kind == EntryKind::File && is_wanted(&entry.path)) {
        let content = archive::content(tar.path(), &entry.path)
            .map_err(|error| OperationError::new(format!("the archive of {node}: {error}")))?;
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

/// Reads the document under `key` of the ConfigMap `name` in kube-system, from `recorded` or else
/// from the snapshot. Returns `None` if neither has it.
fn read_document(
    recorded: &ClusterSoftware,
    snapshot: &Path,
    name: &str,
    key: &str,
) -> Result<Option<Json>, OperationError> {
    let what = format!("the ConfigMap {name}");
    if let Some(text) = recorded.configuration.get(name) {
        return parse_mapping(text.as_bytes(), &what).map(Some);
    }

    let stored = format!("/registry/configmaps/kube-system/{name}").into_bytes();
    let found = objects::find(snapshot, &[stored]);
    let ObjectLookup::Found(entry) =
        found.map_err(|error| OperationError::new(error.to_string()))?
    else {
        return Ok(None);
    };
    let text = kube_object::object(&entry.value).and_then(|mut map| map.data.remove(key));
    text.map(|text| parse_mapping(&text, &what)).transpose()
}

pub fn parse_mapping(text: &[u8], what: &str) -> Result<Json, OperationError> {
    settings::parse_document(text).ok_or_else(|| {
        OperationError::new(format!("{what} in the backup set is not a YAML mapping"))
            .hint(suggest_command("choose another set", "kopsrun backup list"))
    })
}
