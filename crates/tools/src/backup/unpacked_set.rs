//! Verifies and decrypts the parts of a backup set from which a control plane can be made again.

use super::record::{self, CONFIG_MAPS, ClusterSoftware, InstalledSoftware};
use super::snapshot;
use kopsrun_backup::manifest::{EntryKind, SnapshotManifest};
use kopsrun_backup::snapshot::objects::{self, ObjectLookup};
use kopsrun_backup::{
    ApiServerFile, ApiServerFiles, BackupSet, ComponentConfig, DecryptionKeys, PlainFile, archive,
};
use kopsrun_cluster::etcd::kube_object;
use kopsrun_cluster::machine::layout::{KUBEADM_FLAGS, KUBEADM_KUBELET_CONFIG};
use kopsrun_facts::settings;
use kopsrun_safe_types::secret::Secret;
use kopsrun_step_engine::OperationError;
use kopsrun_step_engine::hint::suggest_command;
use serde_json::Value as Json;
use std::collections::BTreeMap;
use std::path::Path;

/// The kubelet's unit as kubeadm's packages configure it. A set has only the operator's drop-ins.
const KUBELET_UNIT_TEXT: &str =
    "ExecStart=/usr/bin/kubelet $KUBELET_KUBEADM_ARGS $KUBELET_EXTRA_ARGS\n";
const KUBELET_DROP_INS: &str = "/etc/systemd/system/kubelet.service.d/";
const KUBELET_VARIABLE_FILES: [&str; 3] = [
    KUBEADM_FLAGS,
    "/etc/default/kubelet",
    "/etc/sysconfig/kubelet",
];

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
            [record::NODE_FILE, KUBEADM_KUBELET_CONFIG].contains(&path)
                || KUBELET_VARIABLE_FILES.contains(&path)
                || is_kubelet_drop_in(path)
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
            self.kubelets
                .extend(read_kubelet(&files).map(|command| (host.clone(), command)));
            let file = files.get(KUBEADM_KUBELET_CONFIG);
            let document = file.and_then(|file| settings::parse_document(file.content.expose()));
            self.kubelet_configurations
                .extend(document.map(|document| (host.clone(), document)));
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

fn is_kubelet_drop_in(path: &str) -> bool {
    path.starts_with(KUBELET_DROP_INS) && path.strip_suffix(".conf").is_some()
}

/// Returns the command of a node's kubelet, or `None` if the files are not those of a kubeadm node.
fn read_kubelet(files: &ArchivedFiles) -> Option<ComponentConfig> {
    files.get(KUBEADM_FLAGS)?;
    let read =
        |path: &str| Some(String::from_utf8_lossy(files.get(path)?.content.expose()).into_owned());

    let drop_ins = files.keys().filter(|path| is_kubelet_drop_in(path));
    let drop_ins: Vec<_> = drop_ins.filter_map(|path| read(path)).collect();
    let unit = KUBELET_UNIT_TEXT.to_owned() + &drop_ins.join("\n");
    let variables: Vec<_> = KUBELET_VARIABLE_FILES
        .into_iter()
        .filter_map(read)
        .collect();
    ComponentConfig::from_unit(&unit, &variables, "kubelet")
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_kubelet_has_the_flags_of_kubeadm_and_of_the_operator() {
        let list_flags = |path: &str, text: &str| {
            let files = [
                (KUBEADM_FLAGS, "KUBELET_KUBEADM_ARGS=\"--v=2\"\n"),
                (path, text),
            ];
            let files = files.map(|(path, text)| {
                let content = Secret::new(text.as_bytes().to_vec());
                (
                    path.to_owned(),
                    ArchivedFile {
                        content,
                        mode: 0o600,
                    },
                )
            });
            let flags = read_kubelet(&files.into())
                .expect("a kubelet")
                .flags
                .into_iter();
            flags
                .map(|(name, value)| format!("{name}={value}"))
                .collect::<Vec<_>>()
        };

        let variable = "KUBELET_EXTRA_ARGS=--max-pods=50";
        assert_eq!(
            list_flags("/etc/default/kubelet", variable),
            ["v=2", "max-pods=50"]
        );
        let drop_in = format!("{KUBELET_DROP_INS}20-own.conf");
        let text = format!("[Service]\nEnvironment={variable}");
        assert_eq!(list_flags(&drop_in, &text), ["v=2", "max-pods=50"]);
    }
}
