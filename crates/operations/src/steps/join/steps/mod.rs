//! One file a step. Machines are prepared all at once; then one node joins and shows that it works, then the rest.

mod join;
mod prepare_machine;
mod prove_machine;
mod start_kubelet;

use super::join_context::{JoinContext, NewNode};
use crate::engine::PlanPart;
use crate::steps::order::NodeParts;
use std::sync::Arc;

pub(super) fn parts(
    node_join: &Arc<JoinContext>,
    hosts: &[String],
    notes: Vec<String>,
) -> NodeParts {
    let count = hosts.len();
    let join = |id: &str, range| join::step(id, hosts, (Arc::clone(node_join), range));
    let first = hosts
        .first()
        .map(|host| join(&format!("join-{host}"), 0..1));
    let others = (count > 1).then(|| join("join-others", 1..count));
    let kubelet =
        (node_join.plane && node_join.peer.etcd_pod).then(|| start_kubelet::step(node_join, hosts));
    NodeParts {
        prepare: PlanPart::new(notes, vec![prepare_machine::step(node_join, hosts)]),
        start_kubelet: PlanPart::from_steps(kubelet),
        admit: PlanPart::from_steps(first.into_iter().chain(others)),
        ..NodeParts::default()
    }
}

fn names(new_nodes: &[NewNode]) -> String {
    let names: Vec<&str> = new_nodes.iter().map(|n| n.who.name.as_str()).collect();
    names.join(", ")
}
