//! Selects the files of an old control-plane node that all new ones get: CAs, keys, and other files
//! that the control-plane pods had mounted.

use super::configuration::{RecordedCluster, StaticPod};
use super::set_contents::SetContents;
use jiff::Timestamp;
use kopsrun_backup::ControlPlaneArchive;
use kopsrun_backup::find_certificates::BEFORE;
use kopsrun_backup::fingerprint::{history_path, parse_history};
use kopsrun_backup::manifest::{NodeArchive, SetManifest};
use kopsrun_cluster::etcd::etcd_settings::MANIFESTS_ASIDE;
use kopsrun_cluster::machine::layout::{KUBE_DIR, KUBEADM_PKI, MANIFESTS};
use kopsrun_facts::backup_catalog::uses_external_etcd;
use kopsrun_facts::certs::credential_file::PemBlock;
use kopsrun_facts::spec::ClusterSpec;
use kopsrun_safe_types::foreign::HostPath;
use kopsrun_safe_types::secret::Secret;
use kopsrun_state::{ClusterState, PlanResult, collect_all};
use kopsrun_step_engine::OperationError;
use kopsrun_step_engine::hint::suggest_command;
use kopsrun_steps::create::SeedFile;

/// The CA files and service account keys that a rebuild needs, relative to [`KUBEADM_PKI`].
const KEYS: &str =
    "ca.crt ca.key sa.key sa.pub front-proxy-ca.crt front-proxy-ca.key etcd/ca.crt etcd/ca.key";
/// The leaf certificates that kubeadm issues for each machine, relative to [`KUBEADM_PKI`] and
/// without `.crt` or `.key`.
const LEAVES: &str = "apiserver apiserver-kubelet-client apiserver-etcd-client front-proxy-client etcd/server etcd/peer etcd/healthcheck-client";
/// The kubeconfigs that kubeadm writes for each machine in /etc/kubernetes, without `.conf`.
const KUBECONFIGS: &str = "admin super-admin controller-manager scheduler kubelet";
/// Flags of the API server that name a path which the API server writes itself.
const OUTPUT_FLAGS: [&str; 2] = ["audit-log-path", "cert-dir"];

/// Returns the rest of `path` after `dir`, with its leading slash. Returns `None` if `path` is
/// outside `dir`.
fn relative_path<'a>(path: &'a str, dir: &str) -> Option<&'a str> {
    let rest = path.strip_prefix(dir.trim_end_matches('/'))?;
    (rest.is_empty() || rest.starts_with('/')).then_some(rest)
}

/// Returns true if the file is specific to one machine, so that other machines must not get it.
fn belongs_to_machine(path: &str) -> bool {
    let stem = path.rsplit_once('.').map_or(path, |(stem, _)| stem);
    let is_one_of =
        |dir: &str, names: &str| names.split(' ').any(|name| stem == format!("{dir}/{name}"));
    path.contains(BEFORE)
        || is_one_of(KUBEADM_PKI, LEAVES)
        || is_one_of(KUBE_DIR, KUBECONFIGS)
        || [MANIFESTS, MANIFESTS_ASIDE, "/var/lib/kubelet", "/kopsrun"]
            .iter()
            .any(|dir| relative_path(path, dir).is_some())
}

/// Returns true if all new control-plane nodes get this file. A pod sees only its mounts of the
/// host, so the mounts cover every file that a flag names, directly or through another file.
fn is_shared(path: &str, cluster: &RecordedCluster) -> bool {
    let pods = [&cluster.api_server, &cluster.manager, &cluster.scheduler].into_iter();
    let is_mounted = pods.flat_map(StaticPod::mounts).any(|mount| {
        let dir = mount["hostPath"].as_str();
        dir.is_some_and(|dir| relative_path(path, dir).is_some())
    });
    let is_needed = is_mounted || relative_path(path, KUBEADM_PKI).is_some();
    // kubeadm issues no client certificate for an external etcd.
    is_needed && !belongs_to_machine(path) || cluster.list_etcd_files().contains(&path)
}

/// Returns a CA file without the other CAs that its rotation history lists. A set taken during a
/// rotation has two CAs in one file, but only the key of the first.
///
/// Returns `None` if the file stays unchanged, because it has no history or no PEM block.
fn keep_signing_authority(contents: &SetContents, path: &str) -> Option<Secret<Vec<u8>>> {
    let history = parse_history(
        contents
            .unpacked
            .files
            .get(&history_path(path))?
            .content
            .expose(),
    );
    let all = PemBlock::parse_all(contents.unpacked.files.get(path)?.content.expose());
    let (first, others) = all.split_first()?;
    let others = others
        .iter()
        .filter(|block| !history.contains(&block.key_hash()));
    Some(Secret::new(
        PemBlock::format_all([first].into_iter().chain(others))
            .expose()
            .clone()
            .into_bytes(),
    ))
}

/// Returns the shared files of the set, and an empty file for each missing output file.
pub(super) fn select_files(contents: &SetContents) -> Vec<SeedFile> {
    let files = contents.unpacked.files.iter();
    let shared = files.filter(|(path, _)| is_shared(path, &contents.cluster));
    let seeds = shared.filter_map(|(path, file)| {
        Some(SeedFile {
            path: HostPath::new(path)?,
            content: keep_signing_authority(contents, path).unwrap_or_else(|| file.content.clone()),
            mode: file.mode,
        })
    });

    let outputs = output_files(&contents.cluster).into_iter();
    let outputs = outputs.filter(|path| !contents.unpacked.files.contains_key(path.as_str()));
    let outputs = outputs.map(|path| SeedFile {
        path,
        content: Secret::new(Vec::new()),
        mode: 0o600,
    });

    seeds.chain(outputs).collect()
}

/// Returns the mounted files that the API server writes, such as an audit log. The kubelet does not
/// create the parent directory of a `FileOrCreate` mount, and never starts the pod without it.
fn output_files(cluster: &RecordedCluster) -> Vec<HostPath> {
    let mounts = cluster.api_server.mounts();
    let written = mounts.iter().filter(|mount| {
        mount["readOnly"] != true
            && matches!(mount["pathType"].as_str(), Some("File" | "FileOrCreate"))
    });
    written
        .filter_map(|mount| HostPath::new(mount["hostPath"].as_str()?))
        .collect()
}

/// Returns the paths of those [`KEYS`] that the node's control plane needs.
fn list_keys(node: &NodeArchive) -> Vec<String> {
    let is_stacked = !uses_external_etcd(node);
    let names = KEYS.split(' ');
    let names = names.filter(|name| is_stacked || !name.starts_with("etcd/"));
    names.map(|name| format!("{KUBEADM_PKI}/{name}")).collect()
}

/// Returns the path of the first file of [`KEYS`] that the archive lacks, or `None` if it has all.
pub(super) fn missing_key(node: &NodeArchive) -> Option<String> {
    let mut paths = list_keys(node).into_iter();
    paths.find(|path| node.file(path).is_none_or(|file| file.sha256.is_empty()))
}

/// Refuses if the control-plane nodes have different keys, because the right one is then unknown.
/// CA certificates are compared by public key: one may have been renewed on a single node.
pub(super) fn require_same_keys(
    source: ControlPlaneArchive<'_>,
    control_plane_hosts: &[ControlPlaneArchive<'_>],
) -> Result<(), OperationError> {
    let key = |node: &NodeArchive, path: &str| {
        let file = node.file(path).filter(|file| !file.sha256.is_empty())?;
        let certified = file.certificate.as_ref().map(|ca| &ca.spki_sha256);
        Some(certified.unwrap_or(&file.sha256).clone())
    };

    for path in list_keys(&source) {
        let ours = key(&source, &path);
        let mut others = control_plane_hosts
            .iter()
            .filter(|other| key(other, &path).is_some());
        if let Some(other) = others.find(|other| key(other, &path) != ours) {
            return Err(OperationError::new(format!(
                "the control-plane nodes {} and {} have different keys in {path}",
                source.node, other.node
            ))
            .hint(suggest_command(
                "choose a set from before they differed",
                "kopsrun backup list",
            )));
        }
    }
    Ok(())
}

/// Returns a note for the plan if files are written outside /etc/kubernetes. A mount can point
/// anywhere, also at files that root executes.
pub(super) fn describe_outside(files: &[SeedFile]) -> Vec<String> {
    let paths = files.iter().map(|file| file.path.as_str());
    let outside: Vec<_> = paths
        .filter(|path| relative_path(path, KUBE_DIR).is_none())
        .collect();
    if outside.is_empty() {
        return Vec::new();
    }
    vec![format!(
        "these files are written outside {KUBE_DIR}: {}",
        outside.join(", ")
    )]
}

/// Refuses if a CA or key is missing, or a CA has expired. kubeadm would silently replace a missing
/// key with a new one, which nothing of the old cluster trusts.
pub(super) fn require_keys(
    node: ControlPlaneArchive<'_>,
    now: Timestamp,
) -> Result<(), OperationError> {
    if let Some(path) = missing_key(&node) {
        return Err(OperationError::new(format!(
            "no control-plane node in the backup set has all CAs and keys: {} lacks {path}",
            node.node
        ))
        .hint(suggest_command(
            "with an external CA, set the machines up with kubeadm, then",
            "kopsrun restore etcd SET",
        )));
    }

    let files = KEYS
        .split(' ')
        .filter_map(|name| node.file(&format!("{KUBEADM_PKI}/{name}")));
    for file in files {
        if file
            .certificate
            .as_ref()
            .is_some_and(|ca| ca.not_after < now)
        {
            return Err(OperationError::new(format!(
                "the CA {} in the backup set has expired",
                file.path
            ))
            .hint(suggest_command(
                "check the controller's clock, or choose a newer set",
                "kopsrun backup list",
            )));
        }
    }
    Ok(())
}

/// Returns the API server's flags that name an input file, each with the file's path on the host.
fn named_files(cluster: &RecordedCluster) -> Vec<(&str, String)> {
    let mounts = cluster.api_server.mounts();
    let on_host = |path: &str| {
        let places = mounts.iter().filter_map(|mount| {
            let rest = relative_path(path, mount["mountPath"].as_str()?)?;
            let dir = mount["hostPath"].as_str()?.trim_end_matches('/');
            Some((rest.len(), format!("{dir}{rest}")))
        });
        places.min().map(|(_, path)| path)
    };

    let flags = cluster.own_flags().into_iter();
    flags
        .filter(|(flag, _)| !OUTPUT_FLAGS.contains(flag))
        .filter_map(|(flag, value)| Some((flag, on_host(value)?)))
        .collect()
}

/// Refuses if a file that a flag of the API server names is neither in the set nor on all new
/// control-plane machines. Older sets may lack such files, and then the operator must supply them.
pub(super) fn require_named_files(
    spec: &ClusterSpec,
    contents: &SetContents,
    state: &ClusterState,
) -> PlanResult<()> {
    let mut named = named_files(&contents.cluster);
    named.retain(|(_, path)| !contents.unpacked.files.contains_key(path));

    let hosts = &spec.control_plane_hosts;
    let checks = named.iter().map(|(flag, path)| {
        let answers = collect_all(hosts.iter().map(|host| state.host(host).has_path(path)))?;
        let Some((host, _)) = hosts.iter().zip(answers).find(|(_, has_file)| !has_file) else {
            return Ok(());
        };
        Err(OperationError::new(format!(
            "the API server needs {path} for --{flag}, but neither the backup set nor {host} has it"
        ))
        .hint("copy the file to all new control-plane machines, then run this command again")
        .into())
    });
    collect_all(checks).map(drop)
}

/// Returns notes about what the old control-plane nodes had and the new ones do not get.
pub(super) fn describe_omissions(
    manifest: &SetManifest,
    source: ControlPlaneArchive<'_>,
    control_plane_hosts: &[ControlPlaneArchive<'_>],
    cluster: &RecordedCluster,
) -> Vec<String> {
    let usual = [
        "etcd",
        "kube-apiserver",
        "kube-controller-manager",
        "kube-scheduler",
    ];
    let mut notes: Vec<_> = manifest.gaps.iter().map(ToString::to_string).collect();

    for file in source.files.iter().filter(|file| !file.sha256.is_empty()) {
        let pod = relative_path(&file.path, MANIFESTS).and_then(|name| name.strip_suffix(".yaml"));
        if pod.is_some_and(|pod| !usual.contains(&pod.trim_start_matches('/'))) {
            notes.push(format!(
                "the static pod {} is not restored; to get its manifest: kopsrun backup fetch {} --output-dir DIR",
                file.path, manifest.set
            ));
        }

        let differs = |other: &&ControlPlaneArchive<'_>| {
            missing_key(other).is_none()
                && other
                    .file(&file.path)
                    .is_some_and(|other| other.sha256 != file.sha256)
        };
        if let Some(other) = control_plane_hosts.iter().find(differs)
            && is_shared(&file.path, cluster)
        {
            notes.push(format!(
                "{} differed between {} and {}: the first is used",
                file.path, source.node, other.node
            ));
        }
    }
    notes
}

#[cfg(test)]
mod tests {
    use super::super::configuration::tests::recorded_cluster;
    use super::*;
    use kopsrun_backup::{BackupSet, PlainFile};
    use kopsrun_facts::test_objects::make_backup_set;
    use kopsrun_state::PlantedState;
    use kopsrun_step_engine::test_cluster::TestCluster;
    use kopsrun_tools::backup::unpacked_set::UnpackedSet;
    use serde_json::json;
    use std::collections::BTreeMap;
    use std::sync::Arc;

    #[test]
    fn keys_and_mounted_files_are_shared_and_nothing_else() {
        let cluster = recorded_cluster();
        for path in [
            "/etc/kubernetes/pki/etcd/ca.key",
            "/etc/kubernetes/pki/oidc.crt",
            "/srv/enc/keys.yaml",
        ] {
            assert!(is_shared(path, &cluster), "{path}");
        }
        for path in [
            "/etc/kubernetes/pki/apiserver.key",
            "/etc/kubernetes/pki/etcd/peer.crt",
            "/etc/kubernetes/pki/ca.crt.before-1",
            "/etc/kubernetes/admin.conf",
            "/srv/encore",
            "/root/.ssh/authorized_keys",
        ] {
            assert!(!is_shared(path, &cluster), "{path}");
        }
    }

    #[test]
    fn flags_name_files_through_the_mounts() {
        assert_eq!(
            named_files(&recorded_cluster()),
            [(
                "encryption-provider-config",
                "/srv/enc/keys.yaml".to_owned()
            )]
        );
    }

    /// Returns a set in which node1 and node2 have the same CAs and keys. The first file is `ca.crt`.
    fn make_set_with_keys() -> BackupSet {
        let paths: Vec<_> = KEYS
            .split(' ')
            .map(|name| format!("{KUBEADM_PKI}/{name}"))
            .collect();
        let paths: Vec<_> = paths.iter().map(String::as_str).collect();
        make_backup_set(&["node1", "node2"], &paths)
    }

    #[test]
    fn the_nodes_must_agree_on_the_keys() {
        let check = |set: &BackupSet| {
            let archives = set.manifest.control_planes(&[]);
            require_same_keys(archives[0], &archives)
        };
        let mut set = make_set_with_keys();
        assert!(check(&set).is_ok());

        set.manifest.nodes[1].files[0].sha256 = "bb".to_owned();
        assert_eq!(
            check(&set).expect_err("two CAs").message,
            "the control-plane nodes node1 and node2 have different keys in /etc/kubernetes/pki/ca.crt"
        );
    }

    #[test]
    fn no_cluster_is_rebuilt_with_an_expired_ca() {
        let ca = json!({ "subject": "CN=ca", "issuer": "CN=ca", "not_after": "2027-01-01T00:00:00Z", "spki_sha256": "aa" });
        let mut set = make_set_with_keys();
        set.manifest.nodes[0].files[0].certificate =
            Some(serde_json::from_value(ca).expect("a CA"));
        let node = set.manifest.control_planes(&[])[0];
        let check = |now: &str| require_keys(node, now.parse().expect("a time"));

        assert!(check("2026-12-31T00:00:00Z").is_ok());
        assert_eq!(
            check("2027-01-02T00:00:00Z").expect_err("expired").message,
            "the CA /etc/kubernetes/pki/ca.crt in the backup set has expired"
        );
    }

    #[test]
    fn a_file_that_the_set_lacks_must_be_on_every_new_machine() {
        let cluster = TestCluster::new();
        let set = make_set_with_keys();
        let unpacked = UnpackedSet {
            kubelet_files: Default::default(),
            snapshot: PlainFile::create(&cluster.cx.site.backups)
                .expect("a file")
                .0,
            files: BTreeMap::new(),
            command: recorded_cluster().command,
            documents: [None, None, None],
            software: BTreeMap::new(),
            images: BTreeMap::new(),
            kubelets: BTreeMap::new(),
            kubelet_configurations: BTreeMap::new(),
            damaged_archives: Vec::new(),
        };
        let contents = SetContents {
            snapshot_manifest: set.manifest.snapshot.clone().expect("a snapshot"),
            set,
            source_node: "node1".to_owned(),
            unpacked: Arc::new(unpacked),
            cluster: recorded_cluster(),
            notes: Vec::new(),
        };

        let paths = vec!["/srv/enc/keys.yaml".to_owned()];
        let key = format!("{paths:?}");
        let mut state = PlantedState::new(&cluster.cx);
        state.plant(
            &["hosts", "cp1", "missing_paths", &key],
            Vec::<String>::new(),
        );
        state.plant(&["hosts", "cp2", "missing_paths", &key], paths);

        let spec = ClusterSpec::from_variables(&json!({})).expect("a spec");
        let text = state.refusal(|state| require_named_files(&spec, &contents, state));
        let expected = "needs /srv/enc/keys.yaml for --encryption-provider-config, but neither the backup set nor cp2 has it";
        assert!(text.contains(expected), "{text}");
    }
}
