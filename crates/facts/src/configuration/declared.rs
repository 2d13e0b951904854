//! The settings that the inventory declares in addition to kubeadm's three documents: patches,
//! files, and the encryption of Secrets.

use kopsrun_backup::clean_path;
use kopsrun_cluster::machine::ComponentKind;
use kopsrun_cluster::machine::layout::{
    self, ENCRYPTION_DIR, KUBEADM_PATCHES, KUBEADM_PKI, MANIFESTS,
};
use kopsrun_safe_types::secret::Secret;
use kopsrun_step_engine::OperationError;
use kopsrun_step_engine::cluster_site::ClusterSite;
use kopsrun_step_engine::variables::{self, KUBELET_CONFIGURATION, Variable};
use serde_json::{Value as Json, json};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

pub const FILES: &str = variables::KUBE_CONTROL_PLANE_FILES.name();
pub(crate) const PATCHES: &str = variables::KUBEADM_PATCHES.name();
pub const ENCRYPT: &str = variables::KUBE_ENCRYPT_SECRET_DATA.name();
/// kubeadm's name for the kubelet as the target of a patch.
const KUBELET_TARGET: &str = "kubeletconfiguration";
/// The prefixes of the file names that kubeadm uses in its certificate directory.
const PKI_NAMES: [&str; 8] = [
    "apiserver.",
    "apiserver-etcd-client.",
    "apiserver-kubelet-client.",
    "ca.",
    "etcd/",
    "front-proxy-ca.",
    "front-proxy-client.",
    "sa.",
];
const KUBECONFIGS: [&str; 3] = [
    layout::CONTROLLER_MANAGER_KUBECONFIG,
    layout::KUBELET_KUBECONFIG,
    layout::SCHEDULER_KUBECONFIG,
];
/// <https://kubernetes.io/docs/concepts/scheduling-eviction/node-pressure-eviction/#eviction-signals>
const EVICTION_SIGNALS: [&str; 9] = [
    "allocatableMemory.available",
    "containerfs.available",
    "containerfs.inodesFree",
    "imagefs.available",
    "imagefs.inodesFree",
    "memory.available",
    "nodefs.available",
    "nodefs.inodesFree",
    "pid.available",
];
/// The size limit of a declared file. Larger files are skipped when a host's files are read.
const MAX_FILE_BYTES: usize = 512 << 10;

/// A file for the control-plane components of a node.
#[derive(Clone)]
pub struct DeclaredFile {
    pub path: String,
    pub content: Secret<Vec<u8>>,
}

/// The texts of kubeadm's patch files, keyed by path. kubeadm applies them in the order of their
/// paths.
pub type PatchFiles = BTreeMap<String, String>;

/// The patches and files that the inventory declares for one node.
#[derive(Clone, Default)]
pub struct DeclaredNodeFiles {
    pub patches: PatchFiles,
    pub files: Vec<DeclaredFile>,
}

fn patch_target(kind: ComponentKind) -> &'static str {
    match kind {
        ComponentKind::Kubelet => KUBELET_TARGET,
        other => other.program(),
    }
}

/// Returns the patches of one component.
pub fn select_patches(all: &PatchFiles, kind: ComponentKind) -> PatchFiles {
    let prefix = format!("{KUBEADM_PATCHES}/{}", patch_target(kind));
    let mut selected = all.clone();
    selected.retain(|path, _| path.starts_with(&prefix));
    selected
}

fn read_list(
    site: &ClusterSite,
    host: &str,
    name: Variable<Json>,
) -> Result<Vec<Json>, OperationError> {
    match site.variable(host, name)?.unwrap_or_default() {
        Json::Null => Ok(Vec::new()),
        Json::Array(list) => Ok(list),
        _ => Err(OperationError::new(format!(
            "{host}: `{name}` must be a list"
        ))),
    }
}

fn check_keys(entry: &Json, known: &[&str]) -> Result<(), OperationError> {
    let expected = known.join(", ");
    let entries = entry.as_object();
    let entries =
        entries.ok_or_else(|| OperationError::new(format!("expected the keys {expected}")))?;
    match entries.keys().find(|key| !known.contains(&key.as_str())) {
        Some(key) => Err(
            OperationError::new(format!("unknown key '{key}'; expected {expected}"))
                .suggest(key, known),
        ),
        None => Ok(()),
    }
}

/// Returns the path and text of the patch file for one entry in kubespray's format.
fn parse_patch(index: usize, entry: &Json) -> Result<(String, String), OperationError> {
    check_keys(entry, &["target", "type", "patch"])?;

    let mut targets = ComponentKind::CONTROL_PLANE.map(patch_target).to_vec();
    targets.push(KUBELET_TARGET);
    let target = entry["target"].as_str().unwrap_or_default();
    if !targets.contains(&target) {
        let why = format!("the target must be one of {}", targets.join(", "));
        return Err(OperationError::new(why).suggest(target, &targets));
    }

    let kind = entry["type"].as_str().unwrap_or("strategic");
    match (kind, &entry["patch"]) {
        ("strategic" | "merge", Json::Object(_)) => {}
        ("json", Json::Array(_)) if target != KUBELET_TARGET => {}
        _ => {
            return Err(OperationError::new(
                "expected a mapping with the type strategic or merge, or for a static pod a list with the type json",
            ));
        }
    }

    let path = format!("{KUBEADM_PATCHES}/{target}{:03}+{kind}.json", index + 1);
    Ok((path, format!("{}\n", entry["patch"])))
}

/// Returns true if `path` is one of kubeadm's own keys, certificates or kubeconfigs. With another
/// CA or service account key, an API server would work for its own node and for nobody else.
fn is_of_kubeadm(path: &str) -> bool {
    let name = path
        .strip_prefix(KUBEADM_PKI)
        .and_then(|rest| rest.strip_prefix('/'));
    name.is_some_and(|name| PKI_NAMES.iter().any(|start| name.starts_with(start)))
        || KUBECONFIGS.contains(&path)
}

/// Refuses unknown eviction signals. kubeadm accepts any name, but the kubelet then fails to start.
fn check_eviction_signals(kubelet: &Json) -> Result<(), OperationError> {
    let lists = kubelet.as_object().into_iter().flatten();
    for (name, signals) in
        lists.filter(|(name, value)| name.starts_with("eviction") && value.is_object())
    {
        check_keys(signals, &EVICTION_SIGNALS).map_err(|why| OperationError {
            message: format!("`{KUBELET_CONFIGURATION}`: {name}: {why}"),
            ..why
        })?;
    }
    Ok(())
}

/// Parses one entry of `kube_control_plane_files`. Its keys are those of Ansible's `copy`.
fn parse_file(
    entry: &Json,
    resolve_path: impl Fn(&str) -> PathBuf,
) -> Result<DeclaredFile, OperationError> {
    check_keys(entry, &["dest", "src", "content"])?;

    let dest = entry["dest"].as_str().filter(|dest| dest.starts_with('/'));
    let path = dest.and_then(|dest| clean_path("/", dest));
    let path = path.ok_or_else(|| OperationError::new("`dest` must be an absolute path"))?;
    let mut taken = [MANIFESTS, KUBEADM_PATCHES, ENCRYPTION_DIR].into_iter();
    if let Some(taken) = taken.find(|taken| Path::new(&path).starts_with(taken)) {
        return Err(OperationError::new(format!(
            "`dest` must be outside {taken}"
        )));
    }
    if is_of_kubeadm(&path) {
        return Err(OperationError::new(format!(
            "{path} is one of the cluster's own keys, certificates and kubeconfigs"
        ))
        .hint("give the file another `dest`, and name that in the flag"));
    }

    let content = match (&entry["src"], &entry["content"]) {
        (Json::String(src), Json::Null) => std::fs::read(resolve_path(src)).map_err(|error| {
            OperationError::new(format!("{src} can't be read: {error}"))
                .hint("name a file on the controller; a relative path begins at the inventory's directory")
        })?,
        (Json::Null, Json::String(text)) => text.clone().into_bytes(),
        (Json::Null, document @ Json::Object(_)) => format!("{document:#}\n").into_bytes(),
        _ => return Err(OperationError::new("expected either `src` or `content`")),
    };

    if content.len() > MAX_FILE_BYTES {
        let why = format!("the file has more than {} KiB", MAX_FILE_BYTES >> 10);
        return Err(OperationError::new(why));
    }
    let content = Secret::new(content);
    Ok(DeclaredFile { path, content })
}

impl DeclaredNodeFiles {
    /// Reads the patches and files that the inventory declares for `host`.
    ///
    /// A `kubelet_configuration` that differs from `shared_kubelet`, the control plane's, becomes a
    /// patch, because `kubeadm upgrade` keeps no other per-node setting.
    ///
    /// # Errors
    /// Fails if a variable has the wrong form, or if a file can't be read.
    pub fn read(
        site: &ClusterSite,
        host: &str,
        is_control_plane: bool,
        shared_kubelet: &Json,
    ) -> Result<Self, OperationError> {
        let locate = |name: &'static str, index: usize| {
            move |why: OperationError| OperationError {
                message: format!("{host}: item {} of `{name}`: {why}", index + 1),
                ..why
            }
        };
        let mut found = Self::default();

        let kubelet = site
            .variable(host, KUBELET_CONFIGURATION)?
            .unwrap_or_default();
        check_eviction_signals(&kubelet)?;
        match kubelet {
            value if value.is_null() || value == json!({}) || value == *shared_kubelet => {}
            value if value.is_object() => {
                let path = format!("{KUBEADM_PATCHES}/{KUBELET_TARGET}000+merge.json");
                found.patches.insert(path, format!("{value}\n"));
            }
            _ => {
                return Err(OperationError::new(format!(
                    "{host}: `{KUBELET_CONFIGURATION}` must be a mapping"
                )));
            }
        }

        for (index, entry) in read_list(site, host, variables::KUBEADM_PATCHES)?
            .iter()
            .enumerate()
        {
            let (path, text) = parse_patch(index, entry).map_err(locate(PATCHES, index))?;
            found.patches.insert(path, text);
        }
        if !is_control_plane {
            found.patches = select_patches(&found.patches, ComponentKind::Kubelet);
            return Ok(found);
        }

        for (index, entry) in read_list(site, host, variables::KUBE_CONTROL_PLANE_FILES)?
            .iter()
            .enumerate()
        {
            let mut file = parse_file(entry, |src| site.resolve_path(host, src));
            if let Ok(new) = &file
                && found.files.iter().any(|other| other.path == new.path)
            {
                file = Err(OperationError::new("an earlier item has the same `dest`"));
            }
            found.files.push(file.map_err(locate(FILES, index))?);
        }
        Ok(found)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use kopsrun_step_engine::host_variables::HostVariables;
    use kopsrun_step_engine::test_cluster::TestCluster;
    use std::sync::Arc;

    fn explain<T>(result: Result<T, OperationError>) -> String {
        let why = result.err().expect("an error");
        why.to_line()
    }

    #[test]
    fn misspelt_eviction_signal_gets_a_suggestion() {
        let check = |signal: &str| {
            check_eviction_signals(
                &json!({ "evictionHard": { signal: "1" }, "evictionMaxPodGracePeriod": 1 }),
            )
        };
        assert!(check("memory.available").is_ok());
        assert!(explain(check("memory.availble")).contains("did you mean memory.available"));
    }

    #[test]
    fn patch_gets_a_file_name_that_kubeadm_reads() {
        let patch = json!({ "target": "kube-scheduler", "patch": { "spec": {} } });
        let (path, _) = parse_patch(1, &patch).expect("a patch");
        assert!(path.ends_with("/kube-scheduler002+strategic.json"));

        for (entry, expected) in [
            (
                json!({ "target": "kube-apiservr" }),
                "did you mean kube-apiserver",
            ),
            (json!({ "targt": "etcd" }), "did you mean target"),
            (
                json!({ "name": "etcd" }),
                "unknown key 'name'; expected target, type, patch",
            ),
            (json!("etcd"), "expected the keys target, type, patch"),
            (
                json!({ "target": KUBELET_TARGET, "type": "json", "patch": [] }),
                "expected a mapping",
            ),
        ] {
            let text = explain(parse_patch(0, &entry));
            assert!(text.contains(expected), "{text}");
        }
    }

    #[test]
    fn file_that_would_be_a_static_pod_is_refused() {
        for (entry, expected) in [
            (
                json!({ "dest": "/etc/kubernetes/a/../manifests/a", "content": "" }),
                "must be outside",
            ),
            (
                json!({ "dest": "/etc/kubernetes/pki/ca.key", "content": "" }),
                "own keys",
            ),
            (json!({ "dest": "a", "content": "" }), "absolute"),
            (
                json!({ "dest": "/a", "src": "a", "content": "" }),
                "expected either `src` or `content`",
            ),
            (
                json!({ "dest": "/a", "src": "missing" }),
                "missing can't be read: No such file",
            ),
        ] {
            let text = explain(parse_file(&entry, |src| {
                Path::new("/nonexistent").join(src)
            }));
            assert!(text.contains(expected), "{text}");
        }
    }

    #[test]
    fn two_files_with_one_destination_are_refused() {
        let mut cluster = TestCluster::new();
        let site = &mut cluster.cx.site;
        site.variables = HostVariables::new(Arc::new(|_, name| {
            let files = ["/a", "/b", "/b/../a"].map(|dest| json!({ "dest": dest, "content": "" }));
            Ok((name == FILES).then(|| json!(files)))
        }));

        assert_eq!(
            explain(DeclaredNodeFiles::read(site, "node1", true, &Json::Null)),
            "node1: item 3 of `kube_control_plane_files`: an earlier item has the same `dest`"
        );
    }
}
