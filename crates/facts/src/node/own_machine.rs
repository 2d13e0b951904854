//! Checks that a node and its inventory host are the same machine. kopsrun addresses the node by
//! its name, but the machine by the address in the inventory.

use super::{internal_addresses, name};
use kopsrun_cluster::kube::{Node, is_on, machine_id};
use kopsrun_step_engine::OperationError;

/// The node to which a machine belongs, relative to the node that is expected on it.
#[derive(Debug, PartialEq, Eq)]
pub enum MachineOwner<'a> {
    Own,
    OtherNode(&'a str),
    /// The machine has the node's address, but another machine ID.
    Successor,
    Unknown,
}

impl MachineOwner<'_> {
    /// Refuses if the machine at the address of `host` is that of another node than `own`.
    pub fn refuse_other_node(&self, own: &Node, host: &str) -> Result<(), OperationError> {
        let Self::OtherNode(other) = self else {
            return Ok(());
        };
        Err(refuse_address(
            own,
            host,
            &format!("the machine of the node {other}"),
        ))
    }
}

/// Finds the node of the machine with this `id` and these `addresses`. Cloned machines share their
/// ID, so the addresses decide among them.
pub fn find_owner<'a>(
    own: &Node,
    nodes: &'a [Node],
    id: &str,
    addresses: &[String],
) -> MachineOwner<'a> {
    let has_address = |node: &Node| has_any_address(node, addresses);
    if has_id_and_address(own, id, addresses) {
        return MachineOwner::Own;
    }
    let mut others = nodes.iter().filter(|node| name(node) != name(own));
    match others
        .find(|node| machine_id(node).use_to_refuse_or_wait() == Some(id) && has_address(node))
    {
        Some(other) => MachineOwner::OtherNode(name(other)),
        None if is_on(own, id) => MachineOwner::Own,
        None if has_address(own) => MachineOwner::Successor,
        None => MachineOwner::Unknown,
    }
}

/// Returns true if the machine ID alone shows that the machine is that of the node `own`.
pub fn is_only_node_on(own: &Node, nodes: &[Node], id: &str) -> bool {
    is_on(own, id) && nodes.iter().filter(|node| is_on(node, id)).count() == 1
}

/// Returns true if a machine with this `id` and these `addresses` is certainly that of the node
/// `own`. False is not conclusive without a comparison with the other nodes.
pub fn has_id_and_address(own: &Node, id: &str, addresses: &[String]) -> bool {
    is_on(own, id) && has_any_address(own, addresses)
}

fn has_any_address(node: &Node, addresses: &[String]) -> bool {
    internal_addresses(node)
        .use_with_cross_check()
        .any(|reported| addresses.iter().any(|address| address == reported))
}

/// Builds the refusal of a host whose address leads to `whose` machine.
pub fn refuse_address(own: &Node, host: &str, whose: &str) -> OperationError {
    let address = internal_addresses(own)
        .use_for_display()
        .next()
        .unwrap_or("no address");
    OperationError::new(format!(
        "the inventory's address of {host} leads to {whose}"
    ))
    .hint(format!(
        "correct `ansible_host` of {host} in the inventory; the node {} reports {address}",
        name(own)
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_objects::make_node;
    use k8s_openapi::api::core::v1::{NodeAddress, NodeSystemInfo};

    fn owner(ids: [&str; 2], id: &str, address: &str) -> String {
        let nodes = [("a", ids[0]), ("b", ids[1])].map(|(name, id)| {
            let mut node = make_node(name, serde_json::json!({}));
            let status = node.status.get_or_insert_default();
            status.node_info = Some(NodeSystemInfo {
                machine_id: id.to_owned(),
                ..Default::default()
            });
            status.addresses = Some(vec![NodeAddress {
                address: format!("at-{name}"),
                type_: "InternalIP".to_owned(),
            }]);
            node
        });
        format!(
            "{:?}",
            find_owner(&nodes[0], &nodes, id, &[address.to_owned()])
        )
    }

    #[test]
    fn swapped_addresses_are_found_also_among_clones() {
        assert_eq!(owner(["1", "2"], "1", "at-a"), "Own");
        assert_eq!(owner(["1", "2"], "2", "at-b"), r#"OtherNode("b")"#);
        assert_eq!(owner(["1", "1"], "1", "at-a"), "Own");
        assert_eq!(owner(["1", "1"], "1", "at-b"), r#"OtherNode("b")"#);
        assert_eq!(owner(["1", "1"], "1", "behind-nat"), "Own");
        assert_eq!(owner(["1", "2"], "3", "at-a"), "Successor");
        assert_eq!(owner(["1", "2"], "3", "elsewhere"), "Unknown");
    }
}
