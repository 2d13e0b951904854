//! Reads the pod sandboxes of a host, their addresses and the mounted volumes, in one round trip.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use kopsrun_cluster::RemoteHost;
use kopsrun_step_engine::OperationError;
use serde_json::Value as Json;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

const SCRIPT: &str = include_str!("host_pods.sh");
/// The volume plugins whose content comes from the API or ends with the pod.
const POD_PLUGINS: [&str; 5] = [
    "configmap",
    "downward-api",
    "empty-dir",
    "projected",
    "secret",
];

/// The place that records which pod addresses are in use.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum AddressBook {
    /// The plugin host-local keeps it in files on the node.
    HostLocal,
    /// Cilium's agent keeps it on the node. Its range need not be the Node's pod CIDR.
    NodeAgent,
    /// Any other plugin may keep it in the restored data, as Calico does.
    Cluster,
}

/// A running sandbox that has its own network. Static pods and host-network pods are left out.
#[derive(Debug, Clone)]
pub struct PodSandbox {
    /// The runtime's id, of 64 hexadecimal digits.
    pub id: String,
    pub pod_uid: String,
    /// The pod's `namespace/name`.
    pub label: String,
    pub addresses: BTreeSet<IpAddr>,
    pub book: AddressBook,
}

#[derive(Debug, Clone)]
pub struct MountedVolume {
    /// The name of the PersistentVolume, or of the volume in the pod's spec. A staged CSI volume
    /// has the SHA-256 of its handle instead.
    pub name: String,
    /// The device or the export that is mounted.
    pub source: String,
    /// The pod in whose directory the volume is mounted, or `None` if it is mounted elsewhere.
    pub pod_uid: Option<String>,
}

#[derive(Debug, Clone, Default)]
pub struct HostPods {
    /// The UIDs of the pods that have a container, without static pods.
    pub running: BTreeSet<String>,
    pub sandboxes: Vec<PodSandbox>,
    /// The addresses of the bridge that the pods are connected to.
    pub bridge: Vec<IpAddr>,
    pub volumes: Vec<MountedVolume>,
}

impl HostPods {
    pub async fn read(remote: &RemoteHost) -> Result<Self, OperationError> {
        Ok(Self::parse(&remote.script(SCRIPT).await?))
    }

    pub(super) fn parse(output: &str) -> Self {
        let list_lines = |kind: &'static str| {
            let lines = output.lines();
            lines.filter_map(move |line| line.strip_prefix(kind))
        };
        let containers: BTreeMap<&str, String> =
            list_lines("cgroup ").filter_map(parse_cgroup).collect();

        // With Multus, a sandbox has two entries: that of Multus, and that of the real plugin.
        let mut sandboxes: Vec<PodSandbox> = list_lines("cni ")
            .filter_map(|entry| parse_sandbox(entry, &containers))
            .collect();
        sandboxes.sort_by_key(|sandbox| (sandbox.id.clone(), sandbox.book));
        sandboxes.dedup_by(|a, b| a.id == b.id);

        Self {
            running: containers.into_values().collect(),
            sandboxes,
            bridge: list_lines("bridge ").filter_map(parse_address).collect(),
            volumes: list_lines("mount ").filter_map(parse_mount).collect(),
        }
    }
}

/// Parses an address with or without a prefix length.
pub(super) fn parse_address(text: &str) -> Option<IpAddr> {
    text.split('/').next()?.trim().parse().ok()
}

/// Returns the id of a container and the UID of its pod. Returns `None` for a static pod, whose UID
/// is a hash without hyphens.
fn parse_cgroup(path: &str) -> Option<(&str, String)> {
    let (parent, name) = path.rsplit_once('/')?;
    let id = name
        .split(|letter: char| !letter.is_ascii_hexdigit())
        .find(|word| word.len() == 64)?;

    // systemd writes the hyphens of the UID as underscores. Some runtimes put the whole slice into
    // the container's own name.
    let own_or_parent = if name.contains("pod") { name } else { parent };
    let (_, rest) = own_or_parent.rsplit_once("pod")?;
    let uid = rest.split(['.', '/']).next()?.replace('_', "-");
    (uid.len() == 36).then_some((id, uid))
}

/// Parses an entry of the CNI cache. Returns `None` if its sandbox doesn't run: entries outlive a
/// reboot.
fn parse_sandbox(entry: &str, containers: &BTreeMap<&str, String>) -> Option<PodSandbox> {
    let entry: Json = serde_json::from_str(entry).ok()?;
    let id = entry["containerId"].as_str()?;
    let pod_uid = containers.get(id)?.clone();
    let read_argument = |key: &str| {
        let mut pairs = entry["cniArgs"].as_array().into_iter().flatten();
        let pair = pairs.find(|pair| pair[0] == key);
        let value = pair.and_then(|pair| pair[1].as_str());
        value.unwrap_or_default().to_owned()
    };

    let config = STANDARD.decode(entry["config"].as_str()?).ok()?;
    let config = String::from_utf8_lossy(&config);
    // flannel's plugin passes the work on to host-local.
    let book = if config.contains("\"host-local\"") || config.contains("\"flannel\"") {
        AddressBook::HostLocal
    } else if config.contains("\"cilium-cni\"") {
        AddressBook::NodeAgent
    } else {
        AddressBook::Cluster
    };

    let addresses = entry["result"]["ips"].as_array()?.iter();
    Some(PodSandbox {
        id: id.to_owned(),
        pod_uid,
        label: format!(
            "{}/{}",
            read_argument("K8S_POD_NAMESPACE"),
            read_argument("K8S_POD_NAME")
        ),
        addresses: addresses
            .filter_map(|one| parse_address(one["address"].as_str()?))
            .collect(),
        book,
    })
}

/// Parses the source and the path of a mount. Returns `None` if it is no volume with lasting data.
fn parse_mount(line: &str) -> Option<MountedVolume> {
    let (source, path) = line.split_once(' ')?;
    let parts: Vec<&str> = path.split('/').collect();
    let (name, pod_uid) = match parts[..] {
        [.., "pods", uid, "volumes", plugin, name]
        | [.., "pods", uid, "volumes", plugin, name, "mount"] => {
            if POD_PLUGINS.contains(&plugin.strip_prefix("kubernetes.io~")?) {
                return None;
            }
            (name, Some(uid))
        }
        [.., name, "globalmount"]
        | [.., "volumeDevices", "publish", name, _]
        | [.., "kubernetes.io~local-volume", "volumeDevices", name, _] => (name, None),
        _ => return None,
    };

    Some(MountedVolume {
        name: name.to_owned(),
        source: source.to_owned(),
        pod_uid: pod_uid.map(str::to_owned),
    })
}
