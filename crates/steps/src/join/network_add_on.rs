//! Plans the files and certificates that a new node gets for the network add-on. No I/O.

use super::join_context::JoinContext;
use constcat::concat;
use kopsrun_backup::find_certificates::HostFile;
use kopsrun_cluster::machine::layout::{KUBEADM_ETCD_PKI, KUBESPRAY_ETCD_PKI};
use kopsrun_facts::node::rewrite_settings::HostSubstitution;
use kopsrun_facts::template::machine_identity::rewrite_file;
use kopsrun_facts::template::network_files::{is_network_file, take_etcd_clients};
use kopsrun_facts::template::node_files::NodeFile;
use kopsrun_facts::template::template_node::TemplateNode;
use kopsrun_state::{ClusterState, PlanOutcome, PlanResult};
use kopsrun_step_engine::{OperationError, groups};
use std::collections::BTreeMap;

const ETCD_AUTHORITY_KEYS: [&str; 2] = [
    concat!(KUBESPRAY_ETCD_PKI, "/ca-key.pem"),
    concat!(KUBEADM_ETCD_PKI, "/ca.key"),
];

/// Returns the unknown files of the template that the witness has too, apart from their names and
/// addresses. Any other difference may be a node's own subnet.
fn list_common_files(template: &TemplateNode, witness: &TemplateNode) -> Vec<(String, HostFile)> {
    let names = HostSubstitution {
        from: template.identity.clone(),
        to: witness.identity.clone(),
    };
    let is_common = |(path, file): &(String, HostFile)| {
        let own = rewrite_file(&String::from_utf8_lossy(file.bytes.expose()), &names, None);
        let other = witness.unknown_network_files.get(path);
        other.is_some_and(|other| other.bytes.expose() == own.text.as_bytes())
    };
    let files = template.unknown_network_files.clone().into_iter();
    files.filter(is_common).collect()
}

impl JoinContext {
    /// Removes from the template's `files` those of the add-on that must not be copied, and returns
    /// the certificates to issue in their place.
    pub(super) fn plan_network_files(
        &self,
        files: &mut BTreeMap<String, HostFile>,
        state: &ClusterState,
    ) -> PlanResult<Vec<NodeFile>> {
        // A file that the witness lacks is left over or planted.
        if let Some(witness) = &self.witness {
            files.retain(|path, _| !is_network_file(path) || witness.files.contains_key(path));
            files.extend(list_common_files(&self.peer, witness));
        }

        let clients = take_etcd_clients(files);
        let clients =
            clients.map_err(|why| OperationError::new(format!("{}: {why}", self.peer.host)))?;
        let mut siblings = Vec::new();
        for mut client in clients {
            let (host, key) = self.find_etcd_signer(&client.path, state)?;
            client.signer = Some(host);
            key.clone_into(&mut client.authority_key);
            siblings.push(NodeFile::Sibling(Box::new(client)));
        }
        Ok(siblings)
    }

    /// Returns an etcd host with the key of etcd's CA, and the path of that key.
    fn find_etcd_signer(
        &self,
        certificate: &str,
        state: &ClusterState,
    ) -> PlanResult<(String, &'static str)> {
        let mut hosts = groups::etcd_hosts(&self.cx.site);
        hosts.retain(|host| self.new_nodes.iter().all(|new| new.host != *host));
        for host in hosts {
            for key in ETCD_AUTHORITY_KEYS {
                if matches!(state.host(&host).has_path(key).attempt()?, Ok(true)) {
                    return Ok((host, key));
                }
            }
        }

        Err(OperationError::new(format!(
            "the network add-on needs its own {certificate} on each node, and no reachable etcd host has the key of etcd's CA"
        ))
        .hint(format!("put that key on an etcd host, as {}", ETCD_AUTHORITY_KEYS.join(" or ")))
        .into())
    }
}
