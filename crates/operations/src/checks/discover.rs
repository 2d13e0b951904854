//! What machines a cluster has, as one host of its control plane knows it.

use crate::engine::StepFailure;
use crate::engine::cluster_site::ClusterSite;
use crate::etcd::status;
use crate::node;
use kopsrun_cluster::EtcdMember;
use kopsrun_cluster::etcd::etcd_settings::host_of;
use kopsrun_cluster::kube::{KubeClient, Node};
use kopsrun_language::inventory::import::{ImportedInventory, ImportedMachine};
use std::collections::BTreeSet;

/// kubeadm keeps its settings there, and needs them for `join` and `upgrade`.
const KUBEADM_CONFIG: &str = "/api/v1/namespaces/kube-system/configmaps/kubeadm-config";

/// Reads the nodes from `kube`, and the etcd members through the hosts that `site` has in the group `etcd`.
pub async fn discover(
    site: &ClusterSite,
    kube: &KubeClient,
) -> Result<ImportedInventory, StepFailure> {
    let all = kube.nodes().await?;
    let mut draft = ImportedInventory::default();
    let members = match status::etcd(site).await {
        Ok(etcd) => etcd
            .view
            .members
            .into_iter()
            .map(|seen| seen.member)
            .collect(),
        Err(why) => {
            draft.notes.push(format!(
                "etcd is unreachable ({}): add its hosts to the group etcd.",
                why.message
            ));
            Vec::new()
        }
    };
    draft.machines = machines(&all, &members);
    for address in contested_addresses(&all) {
        draft.notes.push(format!(
            "Several nodes report the address {address}, so none of them has it here: check their ansible_host."
        ));
    }
    match kube.object(KUBEADM_CONFIG).await {
        Ok(Some(_)) => draft.vars.push(("provisioner", "kubeadm".to_owned())),
        _ => draft.notes.push(
            "The ConfigMap kubeadm-config was not found: set the variable provisioner before an upgrade."
                .to_owned(),
        ),
    }
    Ok(draft)
}

/// Every node, and the etcd members that are no nodes.
pub fn machines(all: &[Node], members: &[EtcdMember]) -> Vec<ImportedMachine> {
    let mut machines = Vec::new();
    let mut left: Vec<&EtcdMember> = members.iter().collect();
    let contested = contested_addresses(all);
    for node in all {
        let is_own = |at: &&str| is_plain(at) && !contested.contains(at);
        let addresses: Vec<&str> = node::addresses(node).filter(is_own).collect();
        let plane = node::is_plane(node);
        let name = node::name(node);
        // A worker can report any address. It counts as a member only at the address by which it will be reached.
        let believed = &addresses[..if plane {
            addresses.len()
        } else {
            addresses.len().min(1)
        }];
        let before = left.len();
        left.retain(|member| {
            let is_here = address(member).is_some_and(|at| believed.contains(&at));
            !is_here && member.name != name
        });
        machines.push(ImportedMachine {
            plane,
            etcd: left.len() < before,
            worker: !plane,
            ..ImportedMachine::new(name, addresses.first().copied().unwrap_or(name), None)
        });
    }
    machines.extend(left.into_iter().filter_map(|member| {
        let at = address(member).filter(|at| is_plain(at))?;
        let name = Some(member.name.as_str()).filter(|name| is_plain(name));
        Some(ImportedMachine {
            etcd: true,
            ..ImportedMachine::new(name.unwrap_or(at), at, None)
        })
    }));
    // No real API server accepts other names.
    machines.retain(|machine| is_plain(&machine.name));
    machines
}

/// A node writes its addresses itself, so one that two nodes report belongs to neither.
fn contested_addresses(all: &[Node]) -> BTreeSet<&str> {
    let mut seen = BTreeSet::new();
    let reported = all
        .iter()
        .flat_map(|node| BTreeSet::from_iter(node::addresses(node)));
    reported
        .filter(|at| is_plain(at) && !seen.insert(*at))
        .collect()
}

/// A host name or an IP address. A node writes its addresses itself, and in an inventory `{{ … }}` would run on the controller.
fn is_plain(text: &str) -> bool {
    let allowed = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '-' | '_' | ':');
    !text.is_empty() && !text.starts_with('-') && text.chars().all(allowed)
}

/// Where the others find it: the host of its peer URL.
fn address(member: &EtcdMember) -> Option<&str> {
    member.peer_urls.first().map(|url| host_of(url))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn members_are_found_on_nodes_and_elsewhere() {
        let node = |name: &str, at: &str, labels| -> Node {
            serde_json::from_value(json!({
                "metadata": { "name": name, "labels": labels },
                "status": { "addresses": [{ "type": "InternalIP", "address": at }] },
            }))
            .expect("a node")
        };
        let member = |name: &str, at: &str| EtcdMember {
            id: 1,
            name: name.to_owned(),
            peer_urls: vec![format!("https://{at}:2380")],
            client_urls: Vec::new(),
            learner: false,
        };
        let nodes = [
            node(
                "cp",
                "10.0.0.1",
                json!({ "node-role.kubernetes.io/control-plane": "" }),
            ),
            node("w", "10.0.0.2", json!({})),
        ];
        let members = [member("a", "10.0.0.1"), member("b", "10.0.0.9")];
        let found = machines(&nodes, &members);
        let shape: Vec<_> = found
            .iter()
            .map(|m| (m.name.as_str(), m.plane, m.etcd, m.worker))
            .collect();
        assert_eq!(
            shape,
            [
                ("cp", true, true, false),
                ("w", false, false, true),
                ("b", false, true, false)
            ]
        );
        let claiming = |addresses: &[&str]| -> Node {
            let addresses = addresses
                .iter()
                .map(|at| json!({ "type": "InternalIP", "address": at }));
            let status = json!({ "addresses": Vec::from_iter(addresses) });
            serde_json::from_value(json!({ "metadata": { "name": "aa" }, "status": status }))
                .expect("a node")
        };
        for claimed in [
            &["10.0.0.3", "10.0.0.1"][..],
            &["10.0.0.1"],
            &["10.0.0.3", "10.0.0.9"],
        ] {
            let found = machines(&[claiming(claimed), nodes[0].clone()], &members);
            let in_group = Vec::from_iter(found.iter().filter(|m| m.etcd).map(|m| m.name.as_str()));
            assert!(
                in_group.len() == 2 && !in_group.contains(&"aa"),
                "{claimed:?}: {in_group:?}"
            );
        }
        for hostile in ["{{ lookup('pipe', 'id') }}", "-oProxyCommand=id"] {
            let found = machines(&[node("w", hostile, json!({}))], &[]);
            assert_eq!(
                found,
                [ImportedMachine {
                    worker: true,
                    ..ImportedMachine::new("w", "w", None)
                }]
            );
        }
    }
}
