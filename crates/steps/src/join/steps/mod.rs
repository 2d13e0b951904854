//! The steps of a join. All machines are prepared at once. Then one node joins and is verified,
//! and then the others join.

mod join;
mod prepare_machine;
mod prove_machine;
mod start_kubelet;

pub use prepare_machine::send_programs;

use super::JoinFindings;
use super::join_context::NewNode;
use crate::order::NodeParts;
use crate::provisioner::NodeProvisioner;
use crate::route::move_endpoint;
use kopsrun_facts::template::container_runtime::ContainerRuntime;
use kopsrun_step_engine::PlanPart;

impl JoinFindings {
    /// Returns the steps that turn the hosts into nodes. Those in `prepare` add no node yet.
    pub fn plan_parts(&self) -> NodeParts {
        let node_join = &self.context;
        let hosts = &self.hosts;
        let join = |id: &str, range| join::step(id, hosts, node_join, range);
        let first = hosts
            .first()
            .map(|host| join(&format!("join-{host}"), 0..1));
        let others = (hosts.len() > 1).then(|| join("join-others", 1..hosts.len()));
        let runs_etcd = node_join.is_control_plane && node_join.peer.etcd_pod;
        // etcd may run in Docker, its keys are made with openssl, and the operator's own playbook may
        // set up disks or a firewall.
        let mut machines = node_join.new_nodes.iter();
        let prepares_member = runs_etcd
            || node_join.peer.runtime == Some(ContainerRuntime::Docker)
            || machines.any(|new_node| new_node.plan.tools.contains("openssl"))
            || matches!(node_join.provisioner, NodeProvisioner::Own(_));

        NodeParts {
            prepare: PlanPart::from_notes(self.notes.clone())
                .ends_with(self.packages.as_ref().map(|packages| packages.step()))
                .ends_with(Some(prepare_machine::step(node_join, hosts))),
            prepares_member,
            move_endpoint: PlanPart::from_steps(self.endpoint.as_ref().map(move_endpoint::step)),
            start_kubelet: PlanPart::from_steps(
                runs_etcd.then(|| start_kubelet::step(node_join, hosts)),
            ),
            admit: PlanPart::from_steps(first.into_iter().chain(others)),
            ..NodeParts::default()
        }
    }
}

fn names(new_nodes: &[NewNode]) -> String {
    let names: Vec<&str> = new_nodes.iter().map(|n| n.identity.name.as_str()).collect();
    names.join(", ")
}
