//! Collects the facts about the machines that become nodes, and applies the rules of `plan` to them.

use super::join_context::NewNode;
use super::machine_plan::MachinePlan;
use super::plan::{self, AddFacts, MachineFacts};
use super::{JoinRequest, endpoint_access, node_names};
use crate::inspect_new_machine;
use crate::inspect_new_machine::is_of_another_cluster;
use crate::labels_taints::NodeMarks;
use crate::provisioner::NodeProvisioner;
use kopsrun_cluster::kube::{Node, is_on, is_ready, machine_id};
use kopsrun_facts::node::{self, kubeconfig};
use kopsrun_facts::template::template_node::TemplateNode;
use kopsrun_facts::urls::url_host;
use kopsrun_state::{ClusterHost, ClusterState, PlanOutcome, PlanResult, collect_all};
use kopsrun_step_engine::OperationError;
use kopsrun_step_engine::cluster_site::ClusterSite;
use kopsrun_step_engine::hint::suggest_command;
use std::sync::atomic::AtomicBool;

/// The input that the checks of all new machines share.
pub(super) struct NewMachines<'a> {
    pub(super) site: &'a ClusterSite,
    pub(super) request: JoinRequest<'a>,
    pub(super) template: &'a TemplateNode,
    pub(super) provisioner: &'a NodeProvisioner,
    /// The labels and taints that each node gets besides those of the inventory.
    pub(super) marks: &'a NodeMarks,
    pub(super) state: &'a ClusterState,
}

impl NewMachines<'_> {
    /// Returns the new nodes, and the plan's note on how they are set up. A machine whose host key
    /// is unconfirmed can't be read, so it gives no node.
    pub(super) fn check_all(&self) -> PlanResult<(Vec<NewNode>, String)> {
        let request = self.request;
        let hosts: &[String] = if request.is_unconfirmed {
            &[]
        } else {
            request.hosts
        };
        // A machine that can't be read is refused below, together with all other unsuitable ones.
        let described = hosts
            .iter()
            .map(|host| self.describe(self.state.host(host)).attempt());
        let described = collect_all(described)?;

        let mut new_nodes = Vec::new();
        let mut machines = Vec::new();
        for (host, machine) in hosts.iter().zip(described) {
            let facts = machine.map(|(new_node, facts)| {
                new_nodes.push(new_node);
                facts
            });
            machines.push((host.as_str(), facts));
        }

        let how = plan::plan(&AddFacts {
            nodes: self.state.nodes()?,
            template: &self.template.host,
            template_swaps: self.template.swaps,
            provisioner: self.provisioner,
            machines,
        })?;
        Ok((new_nodes, how))
    }

    fn describe(&self, host: ClusterHost<'_>) -> PlanResult<(NewNode, MachineFacts)> {
        let template = self.template;
        let nodes = self.state.nodes()?;
        let inspection = host.inspection();
        let host_entries = endpoint_access::find_missing_entries(template, host, self.state);
        let identity =
            node_names::of_new_machine(self.site, host, template, self.provisioner, self.state);
        let marks = self.marks.clone().with_inventory(self.site, host.name);

        let inspection = inspection?;
        let new_node = NewNode {
            host: host.name.to_owned(),
            host_entries: host_entries?,
            identity: identity?,
            inspection: inspection.clone(),
            plan: MachinePlan::default(),
            is_prepared: AtomicBool::default(),
            // If the labels or taints are invalid, the plan refuses the machine.
            marks: marks.clone().unwrap_or_default(),
        };
        refuse_other_node(&new_node, nodes)?;

        let no_api = self.find_api_obstacle(host, &new_node);
        let wrong_hostname = match self.provisioner {
            NodeProvisioner::Binaries => {
                let checked = node_names::check_hostname(&new_node, template, self.state);
                checked.attempt()?.err()
            }
            _ => None,
        };

        let namesake = self.state.find_node(self.site, nodes, host.name);
        let facts = MachineFacts {
            name: new_node.identity.name.clone(),
            inspection: inspection.clone(),
            is_of_another_cluster: is_of_another_cluster(inspection, &template.kubeconfig),
            name_is_in_use: namesake.is_some_and(|node| {
                !is_on(node, &inspection.id) && is_ready(node) && !self.leaves_first(host, node)
            }),
            no_api: no_api?,
            wrong_setting: marks.err().or(wrong_hostname),
        };
        Ok((new_node, facts))
    }

    /// Returns true if `node` is replaced under the same name, so that it is deleted before the join.
    /// It may still count as Ready, because Kubernetes needs a while to notice a dead machine.
    fn leaves_first(&self, host: ClusterHost<'_>, node: &Node) -> bool {
        self.request.replaces.is_some_and(|before| {
            before.node == host.name && node.metadata.uid.as_ref() == Some(&before.uid)
        })
    }

    /// Returns why the machine can't reach the API server that its kubelet will use, if it can't.
    fn find_api_obstacle(
        &self,
        host: ClusterHost<'_>,
        new_node: &NewNode,
    ) -> PlanResult<Option<String>> {
        let Some(mut server) = kubeconfig::value(&self.template.kubeconfig, "server") else {
            return Ok(None);
        };
        for (name, address) in &new_node.host_entries {
            let address = url_host(&address.to_string());
            server = server.replace(&format!("//{name}:"), &format!("//{address}:"));
        }
        inspect_new_machine::find_api_obstacle(host, &server)
    }
}

/// Refuses a machine that is another node already. Otherwise it would get the advice for a cloned
/// disk, which would reset a healthy node.
fn refuse_other_node(new_node: &NewNode, nodes: &[Node]) -> Result<(), OperationError> {
    let own = &new_node.identity;
    let is_this_machine = |other: &&Node| {
        machine_id(other).use_with_cross_check() == Some(&new_node.inspection.id)
            && node::name(other) != own.name
            && node::internal_addresses(other)
                .use_to_refuse_or_wait()
                .any(|address| address == own.address)
    };
    let Some(other) = nodes.iter().find(is_this_machine).map(node::name) else {
        return Ok(());
    };

    let host = &new_node.host;
    Err(OperationError::new(format!(
        "{} is the address of the node {other}",
        own.address
    ))
    .hint(format!("correct the address of {host} in the inventory"))
    .hint(
        suggest_command(
            "if that is right, the node reports a false one",
            "kopsrun remove-node",
        )
        .value(&other),
    ))
}
