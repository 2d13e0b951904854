//! Finds the node name and addresses of a new machine. The name may differ from the inventory's.

use super::join_context::NewNode;
use crate::provisioner::NodeProvisioner;
use kopsrun_cluster::kube::Node;
use kopsrun_facts::node;
use kopsrun_facts::node::rewrite_settings::NodeNames;
use kopsrun_facts::node::rewrite_settings::is_of_other_family;
use kopsrun_facts::template::template_node::TemplateNode;
use kopsrun_state::{ClusterHost, ClusterState, PlanResult};
use kopsrun_step_engine::OperationError;
use kopsrun_step_engine::cluster_site::ClusterSite;
use kopsrun_step_engine::hint::quote_value;
use std::net::IpAddr;

/// Returns the node name and addresses of a new machine, chosen by the same rules as for `peer`.
pub(super) fn of_new_machine(
    site: &ClusterSite,
    machine: ClusterHost<'_>,
    peer: &TemplateNode,
    provisioner: &NodeProvisioner,
    state: &ClusterState,
) -> PlanResult<NodeNames> {
    let host = machine.name;
    let all = state.nodes()?;
    let address = node::address(site, host).ok_or_else(|| {
        OperationError::new("its IP address is unknown")
            .hint("set `ip` or `ansible_host` in the inventory")
    })?;
    // kubespray chooses the address itself.
    if !matches!(provisioner, NodeProvisioner::Kubespray(_)) {
        check_network(&peer.identity, address_by_same_rule(site, host, peer))?;
    }

    let of_peer = &peer.identity.second_address;
    let mut second_address = String::new();
    if peer.summary.has_second_address {
        let known = site.addresses(host);
        second_address = known.all().find(|other| is_of_other_family(other, &address)).map(str::to_owned)
            .ok_or_else(|| {
                OperationError::new(format!(
                    "the cluster is dual-stack ({} also has {of_peer}), but this host's second address is unknown",
                    peer.identity.name
                ))
                .hint("set `ip6` in the inventory")
            })?;
    }

    let name = match state.find_node(site, all, host) {
        Some(node) => node::name(node).to_owned(),
        // The peer's Node is named after its hostname, not its inventory name. Follow that rule.
        None if peer.identity.name != peer.host
            && state.host(&peer.host).hostname()? == peer.identity.name =>
        {
            name_by_hostname(site, machine, all)?
        }
        // A kubelet registers in lower case, whatever its flag says.
        None => host.to_lowercase(),
    };
    Ok(NodeNames {
        name,
        address,
        second_address,
    })
}

/// Returns the peer's address from the same variable that gave `host` its address. Returns `None`
/// if the operator has set the host's cluster address explicitly.
fn address_by_same_rule(site: &ClusterSite, host: &str, peer: &TemplateNode) -> Option<String> {
    let own = site.addresses(host);
    let address = own.in_cluster();
    if address == own.ip || address == own.ip6 {
        return None;
    }

    let of_peer = site.addresses(&peer.host);
    // `kind` is an index into `by_kind`. If several variables hold the address, the last one counts.
    let kind = own
        .by_kind()
        .iter()
        .rposition(|candidate| *candidate == address.as_deref());
    let same_kind = kind.and_then(|kind| of_peer.by_kind()[kind]);
    let same_kind = same_kind.filter(|text| text.parse::<IpAddr>().is_ok());
    // The peer may lack that variable, or have a DNS name in it.
    same_kind
        .map(str::to_owned)
        .or_else(|| of_peer.in_cluster())
}

/// Refuses if `listed` is not a real address of the peer. A rule that gives the peer a wrong
/// address is wrong for the new machine too.
fn check_network(peer: &NodeNames, listed: Option<String>) -> Result<(), OperationError> {
    match listed.filter(|listed| *listed != peer.address && *listed != peer.second_address) {
        Some(listed) => Err(OperationError::new(format!(
            "its address in the cluster is unknown: {} has {} there, but {listed} in the inventory",
            peer.name, peer.address
        ))
        .hint("set `ip` in the inventory")),
        None => Ok(()),
    }
}

/// Refuses a hostname that differs from the node name, if kubelets take their node name from the
/// hostname. The copied settings can't set another name then.
pub(super) fn check_hostname(
    new_node: &NewNode,
    peer: &TemplateNode,
    state: &ClusterState,
) -> PlanResult<()> {
    if peer.summary.overrides_hostname {
        return Ok(());
    }

    let of_peer = state.host(&peer.host).hostname();
    let own = state.host(&new_node.host).hostname()?;
    let name = &new_node.identity.name;
    if of_peer? == peer.identity.name && own != name {
        Err(OperationError::new(format!(
            "its kubelet would register under the hostname {own:?} instead of {name}"
        ))
        .hint(format!(
            "on the machine: hostnamectl set-hostname {}",
            quote_value(name)
        ))
        .into())
    } else {
        Ok(())
    }
}

/// Returns the machine's hostname as its node name. The machine gets a certificate for that name,
/// so a name of another node or host is refused.
fn name_by_hostname(
    site: &ClusterSite,
    machine: ClusterHost<'_>,
    all: &[Node],
) -> PlanResult<String> {
    let name = machine.hostname()?;
    let is_plain = name.starts_with(|c: char| c.is_ascii_alphanumeric())
        && name
            .chars()
            .all(|c| c.is_ascii_alphanumeric() || ".-".contains(c));
    let is_taken = all.iter().any(|node| node::name(node) == name)
        || name != machine.name && site.inventory.has_host(name);
    if is_plain && !is_taken {
        Ok(name.to_owned())
    } else {
        Err(OperationError::new(format!(
        "this cluster names nodes by hostname, but the hostname {name:?} is invalid or already in use"
    ))
    .hint("on the machine: hostnamectl set-hostname NAME")
    .into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use kopsrun_state::PlantedState;
    use kopsrun_step_engine::test_cluster::TestCluster;

    #[test]
    fn a_public_address_is_not_taken_for_that_in_the_cluster() {
        let node: Node = serde_json::from_value(serde_json::json!({ "status": { "addresses": [
            { "type": "ExternalIP", "address": "1.1.1.4" },
            { "type": "InternalIP", "address": "10.0.0.4" },
        ] } }))
        .expect("a node");
        let peer = kopsrun_facts::node::rewrite_settings::read_node_names(&node);
        assert_eq!(peer.address, "10.0.0.4");
        assert!(check_network(&peer, Some("10.0.0.4".to_owned())).is_ok());
        assert!(check_network(&peer, Some("1.1.1.4".to_owned())).is_err());
    }

    #[test]
    fn a_new_machine_needs_an_ip_address() {
        let cluster = TestCluster::with_inventory("[kube_node]\nnode4 ansible_host=node4.corp\n");
        let site = &cluster.cx.site;
        let peer = TemplateNode::default();
        let mut state = PlantedState::new(&cluster.cx);
        state.plant_json(&["nodes"], serde_json::json!([]));

        let text = state.refusal(|state| {
            of_new_machine(
                site,
                state.host("node4"),
                &peer,
                &NodeProvisioner::Kubeadm,
                state,
            )
            .map(drop)
        });

        assert!(text.contains("its IP address is unknown"), "{text}");
    }
}
