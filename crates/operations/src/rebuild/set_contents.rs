//! Selects all that a rebuild needs from a backup set, or explains why the set cannot be used.

use super::configuration::{RecordedCluster, StaticPod};
use super::seed_files;
use kopsrun_backup::manifest::SnapshotManifest;
use kopsrun_backup::{BackupSet, ComponentConfig, ControlPlaneArchive};
use kopsrun_cluster::ReleaseVersion;
use kopsrun_cluster::etcd::etcd_settings::{MANIFESTS_ASIDE, host_of};
use kopsrun_cluster::machine::layout::{KUBEADM_PKI, MANIFESTS};
use kopsrun_facts::certs::credential_file::PemBlock;
use kopsrun_state::{ClusterState, PlanChecks, PlanResult};
use kopsrun_step_engine::OperationError;
use kopsrun_step_engine::hint::suggest_command;
use kopsrun_tools::backup::unpacked_set::{ArchivedFiles, UnpackedSet, parse_mapping};
use serde_json::Value as Json;
use std::sync::Arc;

pub(super) struct SetContents {
    pub(super) set: BackupSet,
    pub(super) snapshot_manifest: SnapshotManifest,
    /// The control-plane node whose files all new ones get.
    pub(super) source_node: String,
    pub(super) unpacked: Arc<UnpackedSet>,
    pub(super) cluster: RecordedCluster,
    /// Notes to show in the plan.
    pub(super) notes: Vec<String>,
}

impl SetContents {
    /// Refuses if the set `name` can't be used. `control_plane_hosts` are the control-plane nodes
    /// of the inventory. They are used if the set records no roles.
    pub(super) fn decide(
        name: &str,
        control_plane_hosts: &[String],
        state: &ClusterState,
    ) -> PlanResult<Self> {
        let set = state.backup_set(name)?;
        let snapshot_manifest = require_snapshot(set)?;
        let source = choose_source(set, control_plane_hosts)?;
        let unpacked = state.unpacked_set(name, &source.node)?;
        let cluster = describe_cluster(set, snapshot_manifest, unpacked)?;
        if let Some(why) = cluster.unsupported_layout() {
            return Err(refuse_layout(set, why).into());
        }

        let archives = set.manifest.control_planes(control_plane_hosts);
        PlanChecks::default()
            .and(&seed_files::require_keys(source, state.now()))
            .and(&seed_files::require_same_keys(source, &archives))
            .finish()?;

        let mut notes = seed_files::describe_omissions(&set.manifest, source, &archives, &cluster);
        notes.extend(unpacked.damaged_archives.iter().cloned());
        if unpacked.software.is_empty() {
            notes.push("the backup set records no packages or hashes, so the new machines can't be compared with the old ones".to_owned());
        }
        Ok(Self {
            set: set.clone(),
            snapshot_manifest: snapshot_manifest.clone(),
            source_node: source.node.clone(),
            unpacked: Arc::clone(unpacked),
            cluster,
            notes,
        })
    }

    /// Returns the key hashes of the Kubernetes CAs in the set. The first is that of the signing CA.
    pub(super) fn list_authorities(&self) -> Vec<String> {
        let file = self.unpacked.files.get(&format!("{KUBEADM_PKI}/ca.crt"));
        let blocks = file.map(|file| PemBlock::parse_all(file.content.expose()));
        blocks.iter().flatten().map(PemBlock::key_hash).collect()
    }
}

/// Returns the directory on the host in which the old stacked etcd had its data. The manifest
/// comes first, because kubeadm's configuration doesn't show edits of it.
pub(super) fn find_data_dir(files: &ArchivedFiles, cluster: &RecordedCluster) -> Option<String> {
    let in_manifest = find_manifest(files, "etcd").and_then(|text| {
        let pod = ComponentConfig::from_pod(str::from_utf8(text).ok()?, "etcd")?;
        let variable = pod.environment.get("ETCD_DATA_DIR").map(String::as_str);
        pod.host_path(pod.flag("data-dir").or(variable)?)
    });
    let declared = cluster.configuration["etcd"]["local"]["dataDir"].as_str();
    in_manifest.or(declared.map(str::to_owned))
}

/// Refuses a set that lacks the snapshot or the archives of the nodes.
fn require_snapshot(set: &BackupSet) -> Result<&SnapshotManifest, OperationError> {
    match &set.manifest.snapshot {
        Some(snapshot) if !set.manifest.nodes.is_empty() => Ok(snapshot),
        _ => Err(OperationError::new(format!(
            "a rebuild needs an etcd snapshot and the nodes' keys, but {} has only one of them",
            set.manifest.set
        ))
        .hint(suggest_command(
            "choose a set whose name begins with `cluster-`",
            "kopsrun backup list",
        ))),
    }
}

/// Describes the old cluster. Refuses if kubeadm's configuration or the version is unknown.
fn describe_cluster(
    set: &BackupSet,
    snapshot_manifest: &SnapshotManifest,
    unpacked: &UnpackedSet,
) -> Result<RecordedCluster, OperationError> {
    let [configuration, kubelet, proxy] = unpacked.documents.clone();
    let configuration = configuration
        .ok_or_else(|| refuse_layout(set, "it has no readable ConfigMap kubeadm-config"))?;
    let [api_server, manager, scheduler, etcd] = [
        "kube-apiserver",
        "kube-controller-manager",
        "kube-scheduler",
        "etcd",
    ]
    .map(|name| read_static_pod(&unpacked.files, name));

    let command = &unpacked.command;
    let image = command.image.as_deref();
    let version = image.and_then(ReleaseVersion::parse_image);
    let version = version.or(configuration["kubernetesVersion"]
        .as_str()
        .and_then(ReleaseVersion::parse));

    let members = snapshot_manifest.members.iter();
    Ok(RecordedCluster {
        version: version.ok_or_else(|| refuse_layout(set, "its Kubernetes version is unknown"))?,
        addresses: members
            .flat_map(|member| &member.peer_urls)
            .map(|url| host_of(url).to_owned())
            .chain(command.flag("advertise-address").map(str::to_owned))
            .collect(),
        configuration,
        kubelet,
        proxy,
        command: command.clone(),
        api_server: api_server?,
        manager: manager?,
        scheduler: scheduler?,
        etcd: etcd?,
        archived_paths: unpacked.files.keys().cloned().collect(),
    })
}

fn refuse_layout(set: &BackupSet, why: &str) -> OperationError {
    let name = &set.manifest.set;
    OperationError::new(format!(
        "a rebuild needs a cluster in kubeadm's layout, and {name} is not from one: {why}"
    ))
    .hint(
        suggest_command("get the old CAs and keys", "kopsrun backup fetch")
            .value(&name)
            .words("--output-dir DIR"),
    )
    .hint("set the machines up with the tool that made the cluster, and with these keys")
    .hint(suggest_command("then bring the data back", "kopsrun restore etcd").value(&name))
}

/// Chooses the control-plane node whose files are restored. It must have run the API server as a
/// static pod. A node with all keys is preferred.
fn choose_source<'a>(
    set: &'a BackupSet,
    control_plane_hosts: &[String],
) -> Result<ControlPlaneArchive<'a>, OperationError> {
    let control_plane_hosts = set.manifest.control_planes(control_plane_hosts).into_iter();
    control_plane_hosts
        .filter(|node| node.has_static_pod("kube-apiserver"))
        .min_by_key(|node| seed_files::missing_key(node).is_some())
        .ok_or_else(|| {
            refuse_layout(
                set,
                "no control-plane node in it has the API server as a static pod",
            )
        })
}

fn find_manifest<'a>(files: &'a ArchivedFiles, name: &str) -> Option<&'a [u8]> {
    let file = [MANIFESTS, MANIFESTS_ASIDE].map(|dir| files.get(&format!("{dir}/{name}.yaml")));
    let file = file.into_iter().flatten().next()?;
    Some(file.content.expose().as_slice())
}

/// Reads the manifest of a static pod. The result holds `null` if the archive has no such manifest.
fn read_static_pod(files: &ArchivedFiles, name: &str) -> Result<StaticPod, OperationError> {
    let Some(text) = find_manifest(files, name) else {
        return Ok(StaticPod(Json::Null));
    };
    parse_mapping(text, &format!("the manifest of {name}")).map(StaticPod)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rebuild::configuration::tests::recorded_cluster;
    use kopsrun_facts::test_objects::make_backup_set;
    use kopsrun_safe_types::secret::Secret;
    use kopsrun_tools::backup::unpacked_set::ArchivedFile;

    #[test]
    fn a_set_with_only_a_snapshot_rebuilds_nothing() {
        assert!(require_snapshot(&make_backup_set(&["node1"], &[])).is_ok());

        let why = require_snapshot(&make_backup_set(&[], &[])).expect_err("no keys");
        assert!(
            why.message
                .contains("the nodes' keys, but cluster-1 has only one of them"),
            "{why}"
        );
    }

    #[test]
    fn the_api_server_must_have_been_a_static_pod() {
        let pod = make_backup_set(
            &["node1"],
            &["/etc/kubernetes/manifests/kube-apiserver.yaml"],
        );
        assert!(choose_source(&pod, &[]).is_ok());

        let unit = make_backup_set(&["node1"], &["/etc/systemd/system/kube-apiserver.service"]);
        let why = choose_source(&unit, &[]).expect_err("a unit");
        let expected = "needs a cluster in kubeadm's layout, and cluster-1 is not from one: no control-plane node";
        assert!(why.message.contains(expected), "{why}");
    }

    #[test]
    fn the_data_directory_is_the_hosts_path_of_the_flag() {
        let manifest = "spec:
  containers:
  - name: etcd
    command: [etcd, --data-dir=/inside/own]
    volumeMounts: [{name: data, mountPath: /inside}]
  volumes: [{name: data, hostPath: {path: /mnt/disk}}]
";
        let file = ArchivedFile {
            content: Secret::new(manifest.as_bytes().to_vec()),
            mode: 0o600,
        };
        let files = ArchivedFiles::from([(format!("{MANIFESTS}/etcd.yaml"), file)]);
        let find = |files: &ArchivedFiles| find_data_dir(files, &recorded_cluster());

        assert_eq!(find(&files).as_deref(), Some("/mnt/disk/own"));
        assert_eq!(find(&ArchivedFiles::new()).as_deref(), Some("/data/etcd"));
    }

    #[test]
    fn a_broken_manifest_in_the_set_is_refused() {
        let read = |text: &str| {
            let file = ArchivedFile {
                content: Secret::new(text.as_bytes().to_vec()),
                mode: 0o600,
            };
            let files = ArchivedFiles::from([(format!("{MANIFESTS}/kube-scheduler.yaml"), file)]);
            read_static_pod(&files, "kube-scheduler").map(drop)
        };

        assert!(read("kind: Pod").is_ok());
        assert_eq!(
            read("kin").expect_err("truncated").message,
            "the manifest of kube-scheduler in the backup set is not a YAML mapping"
        );
    }
}
