//! One file a step. Machines are prepared all at once; then one node joins and shows that it works, then the rest.

mod join;
mod prepare_machine;
mod prove_machine;
mod start_kubelet;

use super::JoinParts;
use super::join_context::{JoinContext, NewNode};
use crate::engine::driver::PlanPart;
use std::sync::Arc;

pub(super) fn parts(work: &Arc<JoinContext>, hosts: &[String], notes: Vec<String>) -> JoinParts {
    let count = hosts.len();
    let join = |id: &str, range| join::step(id, hosts, (Arc::clone(work), range));
    let first = hosts
        .first()
        .map(|host| join(&format!("join-{host}"), 0..1));
    let others = (count > 1).then(|| join("join-others", 1..count));
    let kubelet = (work.plane && work.peer.etcd_pod).then(|| start_kubelet::step(work, hosts));
    JoinParts {
        machine: PlanPart::new(notes, vec![prepare_machine::step(work, hosts)]),
        kubelet: PlanPart::default().ends_with(kubelet),
        node: PlanPart::default().ends_with(first).ends_with(others),
    }
}

fn names(new_nodes: &[NewNode]) -> String {
    let names: Vec<&str> = new_nodes.iter().map(|n| n.who.name.as_str()).collect();
    names.join(", ")
}
