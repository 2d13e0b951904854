//! Records what a rebuild needs in a backup set: the versions, packages and hashes of each node,
//! kubeadm's configuration, and the manifests of add-ons.
//!
//! These files are stored in the nodes' archives, below a directory that no node has. So they are
//! encrypted with the archives, which matters because a manifest may contain a Secret.

use super::kubelet_files;
use futures::future::join_all;
use kopsrun_backup::AddedFiles;
use kopsrun_cluster::RemoteHost;
use kopsrun_cluster::kube::KubeClient;
use kopsrun_cluster::machine::layout::KUBESPRAY_PKI;
use kopsrun_facts::copy_binary::SHA256;
use kopsrun_facts::host::has_path;
use kopsrun_facts::node;
use kopsrun_facts::settings;
use kopsrun_facts::spec::ClusterSpec;
use kopsrun_facts::template::node_system::{NodeSystem, SystemQuery};
use kopsrun_journal::EventSink;
use kopsrun_safe_types::foreign::FileName;
use kopsrun_step_engine::OperationError;
use kopsrun_step_engine::cluster_site::ClusterSite;
use kopsrun_step_engine::groups;
use serde::{Deserialize, Serialize};
use serde_json::Value as Json;
use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

pub(crate) const NODE_FILE: &str = "/kopsrun/node.json";
/// Only the archives of control-plane nodes have this file and [`MANIFEST_DIR`].
pub(crate) const CLUSTER_FILE: &str = "/kopsrun/cluster.json";
pub const MANIFEST_DIR: &str = "/kopsrun/manifests/";
/// The text for [`NodeSystem::parse`]. Only the archives of kubespray's control-plane nodes have it.
pub const SYSTEM_FILE: &str = "/kopsrun/system.txt";
/// The programs that kubespray installs without packages.
const LOOSE_PROGRAMS: &str =
    "kubelet kubeadm kubectl crictl containerd containerd-shim-runc-v2 runc crun ctr nerdctl";

/// kubeadm's ConfigMaps in kube-system, each with the key of its document.
pub const CONFIG_MAPS: [(&str, &str); 3] = [
    settings::CLUSTER_CONFIGURATION,
    settings::KUBELET_CONFIGURATION,
    settings::PROXY_CONFIGURATION,
];
/// The time limit for the API server. A backup matters most when the cluster is unhealthy.
const API_LIMIT: Duration = Duration::from_secs(20);

const IS_KUBEADM_NODE: &str = "[ -e /var/lib/kubelet/kubeadm-flags.env ] || exit 0";
const READ_NODE: &str = r#"echo "system os $(. /etc/os-release; echo "$PRETTY_NAME")"
echo "system kernel $(uname -r)"
echo "system architecture $(uname -m)"
p='kubeadm kubelet kubectl kubernetes-cni cri-tools containerd containerd.io cri-o runc'
dpkg-query -W -f 'package ${Package} ${Version}\n' $p 2>/dev/null || rpm -q --qf 'package %{NAME} %{VERSION}-%{RELEASE}\n' $p 2>/dev/null
for n in kubeadm kubelet containerd crio runc; do f=$(command -v $n) && echo "program $n $(sha256 "$f")"; done
exit 0"#;

/// The software of one machine.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct InstalledSoftware {
    /// The values of `os`, `kernel` and `architecture`.
    pub system: BTreeMap<String, String>,
    /// The version of each package.
    pub packages: BTreeMap<String, String>,
    /// The SHA-256 hash of each program.
    pub programs: BTreeMap<String, String>,
}

/// Facts that only the API server can provide, because ConfigMaps may be encrypted in the snapshot.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct ClusterSoftware {
    /// The documents of [`CONFIG_MAPS`], by the ConfigMap's name.
    pub(crate) configuration: BTreeMap<String, String>,
    /// The digest of each image that ran in kube-system.
    pub(crate) images: BTreeMap<String, String>,
}

impl InstalledSoftware {
    pub async fn read_from_host(remote: &RemoteHost) -> Result<Self, OperationError> {
        Self::read_if(remote, ":").await
    }

    async fn read_if(remote: &RemoteHost, condition: &str) -> Result<Self, OperationError> {
        let script = format!("{condition}\n{SHA256}\n{READ_NODE}");
        Ok(Self::parse(&remote.script(&script).await?))
    }

    pub fn parse(text: &str) -> Self {
        let mut found = Self::default();
        for line in text.lines().map(str::trim) {
            let words: Vec<_> = line.splitn(3, ' ').collect();
            let (map, name, value) = match words[..] {
                // rpm's message for a missing package also begins with `package`.
                [_, _, "is not installed"] => continue,
                ["system", name, value] => (&mut found.system, name, value),
                ["package", name, value] => (&mut found.packages, name, value),
                ["program", name, value] => (&mut found.programs, name, value),
                _ => continue,
            };
            map.insert(name.to_owned(), value.to_owned());
        }
        found
    }
}

/// Returns the files to add to the archives of these hosts. A host that kubeadm has not set up gets
/// none. A failure causes a warning, and never stops the backup.
pub(crate) async fn collect_files(
    site: &ClusterSite,
    remotes: &[&RemoteHost],
    ask_api: bool,
    sink: &dyn EventSink,
) -> AddedFiles {
    let warn = |what: &str, why: &str| {
        sink.warn(None, format!("the backup set doesn't record {what}: {why}"));
    };

    let mut files = AddedFiles::new();
    let nodes = groups::control_planes_and_workers(site);
    let remotes: Vec<_> = remotes
        .iter()
        .filter(|remote| nodes.contains(&remote.name))
        .collect();
    let read = remotes.iter().map(async |remote| {
        let software = InstalledSoftware::read_if(remote, IS_KUBEADM_NODE);
        tokio::join!(software, kubelet_files::read_named_files(remote))
    });
    for (remote, (software, named)) in remotes.iter().zip(join_all(read).await) {
        let host = &remote.name;
        match software {
            Ok(software) if software == InstalledSoftware::default() => continue,
            Ok(software) => {
                files.insert(host.clone(), vec![json_file(NODE_FILE, &software)]);
            }
            Err(why) => {
                warn(&format!("the packages of {host}"), &why.message);
                continue;
            }
        }
        match named {
            Ok(named) => files.entry(host.clone()).or_default().extend(named),
            Err(why) => warn(&format!("the kubelet's own files of {host}"), &why.message),
        }
    }

    let control_plane_hosts = groups::control_plane_hosts(site);
    if !control_plane_hosts
        .iter()
        .any(|host| files.contains_key(host))
    {
        return files;
    }

    for remote in &remotes {
        let host = &remote.name;
        if !control_plane_hosts.contains(host) || !files.contains_key(host) {
            continue;
        }
        match read_system(remote).await {
            Ok(file) => files.entry(host.clone()).or_default().extend(file),
            Err(why) => warn(&format!("the programs of {host}"), &why.message),
        }
    }

    let mut shared = Vec::new();
    if ask_api {
        match tokio::time::timeout(API_LIMIT, read_cluster(site)).await {
            Ok(Ok(cluster)) => shared.push(json_file(CLUSTER_FILE, &cluster)),
            Ok(Err(why)) => warn("the images that run", &why.message),
            Err(_) => warn("the images that run", "no API server answers in time"),
        }
    }

    for (index, path) in ClusterSpec::read(site)
        .iter()
        .flat_map(ClusterSpec::manifests)
        .enumerate()
    {
        match std::fs::read(path) {
            Ok(content) => shared.push((manifest_path(index, path), content)),
            Err(error) => warn(&path.display().to_string(), &error.to_string()),
        }
    }

    for host in control_plane_hosts {
        if let Some(host_files) = files.get_mut(&host) {
            host_files.extend(shared.iter().cloned());
        }
    }
    files
}

/// Returns [`SYSTEM_FILE`] with its content, or `None` if kubespray has not set up the host.
async fn read_system(remote: &RemoteHost) -> Result<Option<(String, Vec<u8>)>, OperationError> {
    if !has_path(remote, KUBESPRAY_PKI).await? {
        return Ok(None);
    }
    let query = SystemQuery {
        programs: ["/opt/cni/bin".to_owned()].into(),
        commands: LOOSE_PROGRAMS.split(' ').map(str::to_owned).collect(),
        ..SystemQuery::default()
    };
    let text = NodeSystem::read_text(remote, &query).await?;
    Ok(Some((SYSTEM_FILE.to_owned(), text.into_bytes())))
}

/// Returns a manifest's path in the archive. It is numbered because the order matters, and because
/// two directories may have files of the same name.
fn manifest_path(index: usize, path: &Path) -> String {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    format!("{MANIFEST_DIR}{index:02}-{}", FileName::made_of(&name))
}

fn json_file(path: &str, content: &impl Serialize) -> (String, Vec<u8>) {
    let content = serde_json::to_vec_pretty(content).unwrap_or_default();
    (path.to_owned(), content)
}

async fn read_cluster(site: &ClusterSite) -> Result<ClusterSoftware, OperationError> {
    let kube = node::open(site).await?;
    let mut configuration = BTreeMap::new();
    for (name, key) in CONFIG_MAPS {
        let map = settings::find_config_map(&kube, "kube-system", name).await?;
        let document = map.and_then(|map| map.data?.remove(key));
        configuration.extend(document.map(|text| (name.to_owned(), text)));
    }
    Ok(ClusterSoftware {
        configuration,
        images: read_images(&kube).await?,
    })
}

/// Returns the digest of each image that runs in kube-system.
pub async fn read_images(kube: &KubeClient) -> Result<BTreeMap<String, String>, OperationError> {
    let digest = |container: &Json| {
        // An imported image has only the id of its configuration, which can't be compared with a
        // registry's digest.
        let (_, digest) = container["imageID"].as_str()?.split_once('@')?;
        Some((container["image"].as_str()?.to_owned(), digest.to_owned()))
    };
    let mut images = BTreeMap::new();
    let mut add = |pod: Json| {
        images.extend(settings::items(&pod["status"]["containerStatuses"]).filter_map(digest));
    };
    kube.for_each_object("/api/v1/namespaces/kube-system/pods", |pod| {
        add(pod.trust_as_admin_written());
    })
    .await?;
    Ok(images)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_is_installed_is_recorded() {
        let found = InstalledSoftware::parse(
            "system os Debian GNU/Linux 12\npackage kubelet 1.35.1-1.1\npackage cri-o is not installed\npackage runc \nprogram runc ab\n",
        );
        assert_eq!(found.system["os"], "Debian GNU/Linux 12");
        assert_eq!(found.packages.keys().collect::<Vec<_>>(), ["kubelet"]);
        assert_eq!(found.programs["runc"], "ab");
    }
}
