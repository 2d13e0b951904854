//! Checks that the role label and the taint of each node fit the groups of its host.

use super::FindingSeverity::Warning;
use super::{ClusterCheckup, DoctorFinding, FindingCheck};
use kopsrun_cluster::kube::Node;
use kopsrun_facts::node;
use kopsrun_step_engine::groups;
use kopsrun_step_engine::hint::suggest_command;
use kopsrun_steps::labels_taints::NodeMarks;

impl ClusterCheckup<'_> {
    pub(super) fn check_roles(&self, nodes: &[Node]) -> Vec<DoctorFinding> {
        let site = self.site;
        let control_plane_hosts = groups::control_plane_hosts(site);
        let mut findings = Vec::new();
        // An inventory without that group has a finding of its own.
        if control_plane_hosts.is_empty() {
            return findings;
        }

        for host in groups::control_planes_and_workers(site) {
            let Some(own) = self.state.find_node(site, nodes, &host) else {
                continue;
            };
            if control_plane_hosts.contains(&host) {
                let missing = NodeMarks::find_missing_role(site, nodes, &host);
                findings.extend(describe_missing_role(&host, &missing));
            } else if node::has_control_plane_label(own) {
                let message =
                    "it has the control-plane label, but the inventory lists it as a worker";
                let finding = FindingCheck::Node.on_host(&host, Warning, message);
                findings.push(finding.advise(
                    "remove the label from the node, or add the host to the group kube_control_plane",
                ));
            }
        }
        findings
    }
}

fn describe_missing_role(host: &str, missing: &NodeMarks) -> Vec<DoctorFinding> {
    let labels = missing.labels.iter().map(|(key, value)| {
        let message = "it lacks the role label of the other control-plane nodes";
        let advice = suggest_command("set it", "kopsrun node label").value(host);
        FindingCheck::Node
            .on_host(host, Warning, message)
            .advise(advice.value(&format!("{key}={value}")))
    });
    let taints = missing.taints.iter().map(|taint| {
        let message =
            "it lacks the taint of the other control-plane nodes, so any pod may run on it";
        let advice = suggest_command("set it", "kopsrun node taint").value(host);
        FindingCheck::Node
            .on_host(host, Warning, message)
            .advise(advice.value(&taint.to_string()))
    });
    labels.chain(taints).collect()
}
