//! Discovers the machines of a cluster through one of its control-plane nodes.

use super::etcd_status::read_etcd_status;
use futures::future::join_all;
use kopsrun_cluster::EtcdMember;
use kopsrun_cluster::etcd::etcd_settings::host_of;
use kopsrun_cluster::kube::{KubeClient, Node, machine_id};
use kopsrun_facts::node;
use kopsrun_language::inventory::import::{ImportedInventory, ImportedMachine};
use kopsrun_step_engine::OperationError;
use kopsrun_step_engine::cluster_site::ClusterSite;
use std::collections::BTreeSet;

/// The API path of the ConfigMap with kubeadm's settings, which `join` and `upgrade` need.
const KUBEADM_CONFIG: &str = "/api/v1/namespaces/kube-system/configmaps/kubeadm-config";

/// Reads the nodes from `kube`, and the etcd members through the hosts that `site` has in the group `etcd`.
/// `site_of` gives access to further machines. It is called only if a worker seems to be an etcd member.
pub async fn discover(
    site: &ClusterSite,
    kube: &KubeClient,
    site_of: impl FnOnce(&[ImportedMachine]) -> Option<ClusterSite>,
) -> Result<ImportedInventory, OperationError> {
    let all = kube.nodes().await?;
    let mut draft = ImportedInventory::default();
    let members = match read_etcd_status(site).await {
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

    let claims = list_claims(&all, &members);
    let confirmed = confirm_claims(&claims, &all, site_of).await;
    draft.machines = assign_members(&all, &members, &confirmed);

    for (node, at) in claims.iter().filter(|claim| !confirmed.contains(claim)) {
        draft.notes.push(format!(
            "The worker {node} has the name or address of the etcd member at {at}. A login there did not confirm that, so they are two hosts here. If they are one machine, merge them."
        ));
    }
    if !all.iter().any(node::has_control_plane_label) && all.iter().any(node::is_control_plane) {
        draft.notes.push("The control-plane nodes were recognised by their taints, which a node can give itself: check that group.".to_owned());
    }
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

/// A worker's name, and the address of the etcd member that it seems to be.
type MemberClaim<'a> = (&'a str, &'a str);

/// Returns the test for control-plane nodes. A kubelet can register with any taint, but not with
/// the control-plane label (NodeRestriction), so taints count only if no node has the label.
fn choose_control_plane_test(all: &[Node]) -> fn(&Node) -> bool {
    if all.iter().any(node::has_control_plane_label) {
        node::has_control_plane_label
    } else {
        node::is_control_plane
    }
}

/// Returns the workers that have the name or an address of an etcd member.
fn list_claims<'a>(all: &'a [Node], members: &'a [EtcdMember]) -> Vec<MemberClaim<'a>> {
    let is_control_plane = choose_control_plane_test(all);
    let mut claims = Vec::new();
    for worker in all
        .iter()
        .filter(|node| !is_control_plane(node) && is_plain(node::name(node)))
    {
        let name = node::name(worker);
        claims.extend(members.iter().find_map(|member| {
            let at = address(member).filter(|at| is_plain(at))?;
            (member.name == name
                || node::addresses(worker)
                    .use_with_cross_check()
                    .any(|own| own == at))
            .then_some((name, at))
        }));
    }
    claims
}

/// Returns the claims that the machine at the member's address confirms by its machine ID. That
/// address comes from etcd, not from the worker.
async fn confirm_claims<'a>(
    claims: &[MemberClaim<'a>],
    all: &[Node],
    site_of: impl FnOnce(&[ImportedMachine]) -> Option<ClusterSite>,
) -> Vec<MemberClaim<'a>> {
    if claims.is_empty() {
        return Vec::new();
    }
    let machines: Vec<_> = claims
        .iter()
        .map(|(name, at)| ImportedMachine::new(name, at, None))
        .collect();
    let Some(site) = &site_of(&machines) else {
        return Vec::new();
    };

    let asked = claims.iter().map(|&(name, at)| async move {
        let id = node::read_kubelet_machine_id(&site.host(name).await.ok()?)
            .await
            .ok()??;
        // A worker can also report another node's machine ID.
        let nodes_there = all
            .iter()
            .filter(|node| machine_id(node).use_with_cross_check() == Some(&id));
        nodes_there.map(node::name).eq([name]).then_some((name, at))
    });
    join_all(asked).await.into_iter().flatten().collect()
}

/// Returns a machine for every node, and for each etcd member that is not on a control-plane node.
pub fn machines(all: &[Node], members: &[EtcdMember]) -> Vec<ImportedMachine> {
    assign_members(all, members, &[])
}

fn assign_members(
    all: &[Node],
    members: &[EtcdMember],
    confirmed: &[MemberClaim<'_>],
) -> Vec<ImportedMachine> {
    let mut machines = Vec::new();
    let mut left: Vec<&EtcdMember> = members.iter().collect();
    let contested = contested_addresses(all);
    let runs_control_plane = choose_control_plane_test(all);

    for node in all {
        let name = node::name(node);
        let is_control_plane = runs_control_plane(node);
        let is_of_other_member = |at: &str| {
            !is_control_plane
                && !confirmed.contains(&(name, at))
                && members.iter().any(|member| address(member) == Some(at))
        };
        let is_own = |at: &&str| is_plain(at) && !contested.contains(at) && !is_of_other_member(at);
        let addresses: Vec<&str> = node::addresses(node)
            .use_with_cross_check()
            .filter(is_own)
            .collect();

        let before = left.len();
        left.retain(|member| {
            let at = address(member).unwrap_or_default();
            let is_here = is_control_plane && (addresses.contains(&at) || member.name == name);
            !is_here && !confirmed.contains(&(name, at))
        });
        machines.push(ImportedMachine {
            plane: is_control_plane,
            etcd: left.len() < before,
            worker: !is_control_plane,
            ..ImportedMachine::new(name, addresses.first().copied().unwrap_or(name), None)
        });
    }

    machines.extend(left.into_iter().filter_map(|member| {
        let at = address(member).filter(|at| is_plain(at))?;
        let is_free =
            |name: &&str| is_plain(name) && all.iter().all(|node| node::name(node) != *name);
        let name = Some(member.name.as_str()).filter(is_free);
        Some(ImportedMachine {
            etcd: true,
            ..ImportedMachine::new(name.unwrap_or(at), at, None)
        })
    }));

    // This drops no real node: an API server accepts only plain names.
    machines.retain(|machine| is_plain(&machine.name));
    machines
}

/// Returns the addresses that several nodes report. A node writes its addresses itself, so such an
/// address is trusted for none of them.
fn contested_addresses(all: &[Node]) -> BTreeSet<&str> {
    let mut seen = BTreeSet::new();
    let reported = all.iter().flat_map(|node| {
        node::addresses(node)
            .use_with_cross_check()
            .collect::<BTreeSet<_>>()
    });
    reported
        .filter(|at| is_plain(at) && !seen.insert(*at))
        .collect()
}

/// Returns true if the text has the form of a host name or an IP address. A node writes its
/// addresses itself, and in an inventory `{{ … }}` would run on the controller.
pub(crate) fn is_plain(text: &str) -> bool {
    let allowed = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '-' | '_' | ':');
    !text.is_empty() && !text.starts_with('-') && text.chars().all(allowed)
}

/// Returns the host of the member's first peer URL, at which the other members reach it.
fn address(member: &EtcdMember) -> Option<&str> {
    member.peer_urls.first().map(|url| host_of(url))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    /// Proves docs/security.md: "A host's addresses never become trusted inventory text".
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
            let addresses: Vec<_> = addresses
                .iter()
                .map(|at| json!({ "type": "InternalIP", "address": at }))
                .collect();
            let status = json!({ "addresses": addresses });
            serde_json::from_value(json!({ "metadata": { "name": "aa" }, "status": status }))
                .expect("a node")
        };
        for claimed in [
            &["10.0.0.3", "10.0.0.1"][..],
            &["10.0.0.1"],
            &["10.0.0.9"],
            &["10.0.0.3", "10.0.0.9"],
        ] {
            let found = machines(&[claiming(claimed), nodes[0].clone()], &members);
            let in_group: Vec<_> = found
                .iter()
                .filter(|m| m.etcd)
                .map(|m| m.name.as_str())
                .collect();
            assert!(
                in_group.len() == 2 && !in_group.contains(&"aa"),
                "{claimed:?}: {in_group:?}"
            );
        }

        // A worker gains no role from a member's name or the control-plane taint, unless the
        // member's machine confirms the claim.
        let mut namesake = node("b", "10.0.0.3", json!({}));
        let taint =
            json!({ "key": "node-role.kubernetes.io/control-plane", "effect": "NoSchedule" });
        namesake.spec = serde_json::from_value(json!({ "taints": [taint] })).expect("a spec");
        let nodes = [namesake, nodes[0].clone()];
        let found = machines(&nodes, &members);
        assert!(
            !found[0].etcd && !found[0].plane && found[2].name == "10.0.0.9",
            "{found:?}"
        );
        let found = assign_members(&nodes, &members, &list_claims(&nodes, &members));
        assert!(found[0].etcd && found.len() == 2, "{found:?}");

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
