//! The files that an installer gives each node for the network add-on. A node without them joins,
//! but its pods get no network.
//!
//! They are known by their names and contents, because the add-on writes into the same directories:
//! its tokens, and the node's own name and leases. None of that may reach another node.

use super::node_files::SiblingCertificate;
use super::withheld_files::remove_credentials;
use kopsrun_backup::find_certificates::HostFile;
use kopsrun_cluster::RemoteHost;
use kopsrun_cluster::machine::layout::{CNI_SETTINGS, ETCD_CLIENTS};
use kopsrun_cluster::pki::reissue::IssuedCertificate;
use kopsrun_safe_types::secret::Secret;
use kopsrun_step_engine::{OperationError, host_files};
use serde_json::Value;
use std::collections::BTreeMap;

/// The directory of the rules that keep NetworkManager away from the add-on's interfaces.
pub const NETWORK_MANAGER: &str = "/etc/NetworkManager/conf.d";
/// The plugins of the CNI project that give a pod its interface. An add-on's own settings name its own plugin.
const PLAIN_PLUGINS: [&str; 6] = ["bridge", "host-device", "ipvlan", "macvlan", "ptp", "vlan"];
/// The plugins whose settings have addresses that belong to one node.
const LOCAL_ADDRESS_PLUGINS: [&str; 2] = ["host-local", "static"];
/// kube-router adds the node's subnet to this file.
const KUBE_ROUTER: &str = "/etc/cni/net.d/10-kuberouter.conflist";
/// The settings that kubespray writes, in its roles `network_plugin` and `kubernetes/preinstall`.
const SETTINGS: [&str; 6] = [
    "/etc/cni/net.d/000-cilium-portmap.conflist",
    "/etc/cni/net.d/10-weave.conflist",
    KUBE_ROUTER,
    "/var/lib/kube-router/kubeconfig",
    constcat::concat!(NETWORK_MANAGER, "/calico.conf"),
    constcat::concat!(NETWORK_MANAGER, "/k8s.conf"),
];
const AUTHORITY: &str = "ca_cert.crt";
const CERTIFICATE: &str = "cert.crt";
/// It is never read, because each node gets its own.
const KEY: &str = "key.pem";

/// Returns true for the files of [`read_network_files`]. An installer leaves them behind when it no
/// longer needs them, so only the older nodes of a cluster may have one.
pub fn is_network_file(path: &str) -> bool {
    is_known_by_name(path) || find_cni_extension(path).is_some()
}

fn is_known_by_name(path: &str) -> bool {
    SETTINGS.contains(&path)
        || path.rsplit_once('/').is_some_and(|(directory, name)| {
            ETCD_CLIENTS.contains(&directory) && [AUTHORITY, CERTIFICATE].contains(&name)
        })
}

/// Returns the extension of a file that lies directly in [`CNI_SETTINGS`].
fn find_cni_extension(path: &str) -> Option<&str> {
    let (directory, name) = path.rsplit_once('/')?;
    (directory == CNI_SETTINGS).then_some(name.rsplit_once('.')?.1)
}

/// Returns true for a file that a container runtime reads as a network.
pub(super) fn is_network(path: &str) -> bool {
    matches!(find_cni_extension(path), Some("conf" | "conflist" | "json"))
}

/// Returns true for a file that an installer has written, and that suits every node.
fn is_shared(path: &str, content: &[u8]) -> bool {
    if !is_network(path) {
        return matches!(find_cni_extension(path), Some("template" | "tmpl" | "tpl"));
    }
    let network: Value = serde_json::from_slice(content).unwrap_or_default();
    let first = network.pointer("/plugins/0").unwrap_or(&network);
    let is_one_of =
        |plugin: &Value, names: &[&str]| names.iter().any(|name| plugin["type"] == *name);
    is_one_of(first, &PLAIN_PLUGINS) && !is_one_of(&first["ipam"], &LOCAL_ADDRESS_PLUGINS)
}

/// What a node has for its network add-on.
pub(super) struct NetworkFiles {
    /// Those that a new node gets, as the installer wrote them.
    pub(super) files: BTreeMap<String, HostFile>,
    /// Those in [`CNI_SETTINGS`] whose writer their names don't show, except for networks and credentials.
    pub(super) unknown: BTreeMap<String, HostFile>,
    /// The path of the network that its pods use: the first by name.
    pub(super) pod_network: Option<String>,
}

pub(super) async fn read_network_files(
    remote: &RemoteHost,
) -> Result<NetworkFiles, OperationError> {
    let certificates: Vec<String> = ETCD_CLIENTS
        .iter()
        .flat_map(|directory| [AUTHORITY, CERTIFICATE].map(|name| format!("{directory}/{name}")))
        .collect();
    let paths: Vec<&str> = certificates
        .iter()
        .map(String::as_str)
        .chain(SETTINGS)
        .filter(|path| !path.starts_with(CNI_SETTINGS))
        .chain([CNI_SETTINGS])
        .collect();

    let mut files = host_files::files(remote, &paths).await?;
    let pod_network = files.keys().find(|path| is_network(path)).cloned();
    let mut unknown: BTreeMap<_, _> = files
        .extract_if(.., |path, _| !is_known_by_name(path))
        .collect();
    remove_credentials(&mut unknown);
    files.extend(unknown.extract_if(.., |path, file| is_shared(path, file.bytes.expose())));
    unknown.retain(|path, _| !is_network(path));

    if let Some(file) = files.get_mut(KUBE_ROUTER) {
        let text = remove_subnets(file.bytes.expose()).map_err(|why| {
            OperationError::new(format!(
                "{}: {KUBE_ROUTER} is not valid JSON: {why}",
                remote.name
            ))
        })?;
        file.bytes = Secret::new(text);
    }
    Ok(NetworkFiles {
        files,
        unknown,
        pod_network,
    })
}

fn remove_subnets(list: &[u8]) -> serde_json::Result<Vec<u8>> {
    let mut list: Value = serde_json::from_slice(list)?;
    let plugins = list.get_mut("plugins").and_then(Value::as_array_mut);
    for plugin in plugins.into_iter().flatten() {
        if let Some(Value::Object(addresses)) = plugin.get_mut("ipam") {
            addresses.retain(|key, _| key != "subnet" && key != "ranges");
        }
    }
    serde_json::to_vec_pretty(&list)
}

/// Takes the add-on's client certificates for etcd out of `files`, and returns their siblings. The
/// caller must say where the key of their CA is.
///
/// # Errors
/// A certificate can't be read, or the CA beside it has not signed it.
pub fn take_etcd_clients(
    files: &mut BTreeMap<String, HostFile>,
) -> Result<Vec<SiblingCertificate>, String> {
    let mut siblings = Vec::new();
    for directory in ETCD_CLIENTS {
        let path = format!("{directory}/{CERTIFICATE}");
        let Some(file) = files.remove(&path) else {
            continue;
        };
        let of = IssuedCertificate::read(file.bytes.expose())
            .ok_or_else(|| format!("{path} has no certificate"))?;

        let trusted = files.get(&format!("{directory}/{AUTHORITY}"));
        let trusted = trusted.map(|file| IssuedCertificate::read_all(file.bytes.expose()));
        let authority = trusted.into_iter().flatten().find(|ca| of.signed_by(ca));
        let [_, owner, group] = file.rights();
        siblings.push(SiblingCertificate {
            authority: authority
                .ok_or_else(|| format!("{path} is not signed by {AUTHORITY} beside it"))?,
            authority_key: String::new(),
            signer: None,
            chain: Vec::new(),
            hosts: Vec::new(),
            rights: file.rights(),
            key: format!("{directory}/{KEY}"),
            key_rights: ["0640".to_owned(), owner, group],
            path,
            of,
        });
    }
    Ok(siblings)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::rewrite_settings::{HostSubstitution, NodeNames};
    use crate::template::machine_identity::rewrite_file;
    use serde_json::json;

    #[test]
    fn only_an_installers_settings_without_a_subnet_are_shared() {
        let is_copied = |name: &str, plugin: &str, addresses: &str| {
            let list = json!({ "plugins": [{ "type": plugin, "ipam": { "type": addresses } }] });
            is_shared(
                &format!("{CNI_SETTINGS}/{name}"),
                list.to_string().as_bytes(),
            )
        };

        assert!(is_copied("10-pods.conflist", "macvlan", "whereabouts"));
        assert!(is_copied(
            "calico.conflist.template",
            "calico",
            "calico-ipam"
        ));
        assert!(!is_copied("10-calico.conflist", "calico", "calico-ipam"));
        assert!(!is_copied("10-pods.conflist", "macvlan", "host-local"));
        assert!(!is_copied("whereabouts.d/whereabouts.conf", "bridge", ""));
    }

    #[test]
    fn kube_routers_list_loses_the_nodes_subnet() {
        let make_list = |ipam| json!({ "plugins": [{ "ipam": ipam }, { "type": "portmap" }] });
        let own = make_list(json!({ "type": "host-local", "subnet": "10.233.65.0/24" }));

        let shared = remove_subnets(own.to_string().as_bytes()).expect("JSON");

        let shared: Value = serde_json::from_slice(&shared).expect("JSON");
        assert_eq!(shared, make_list(json!({ "type": "host-local" })));
    }

    #[test]
    fn calicos_template_gets_the_new_name_and_keeps_its_etcd() {
        let make_template = |name: &str| {
            format!(
                "\"nodename\": \"{name}\",\n\"etcd_endpoints\": \"https://10.0.0.1:2379,https://10.0.0.3:2379\",\n"
            )
        };
        let [from, to] = [1, 2].map(|number| NodeNames {
            name: format!("node{number}"),
            address: format!("10.0.0.{number}"),
            second_address: String::new(),
        });

        let copy = rewrite_file(
            &make_template("node1"),
            &HostSubstitution { from, to },
            None,
        );

        assert_eq!(
            (copy.text, copy.leftovers),
            (make_template("node2"), Vec::new())
        );
    }
}
