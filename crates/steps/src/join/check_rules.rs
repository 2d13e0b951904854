//! Applies the rules of `machine_rules` to the machines that join.

use super::join_context::{JoinContext, NewNode};
use crate::create::prepare::MachinePreparation;
use crate::inspect_new_machine::describe_for_rules;
use crate::machine_rules;
use crate::provisioner::NodeProvisioner;
use kopsrun_cluster::ReleaseVersion;
use kopsrun_cluster::kube::{Node, system_info};
use kopsrun_state::{ClusterState, PlanResult, collect_all};
use kopsrun_step_engine::OperationError;
use kopsrun_step_engine::variables;
use std::collections::BTreeMap;

impl JoinContext {
    /// Checks the new machines, and returns notes for the plan. `packages` is set if kopsrun
    /// installs its own packages.
    ///
    /// # Errors
    /// A machine can't get its packages, or its kubelet wouldn't start.
    pub(super) fn check_rules(
        &self,
        template: &Node,
        packages: Option<&MachinePreparation>,
        state: &ClusterState,
    ) -> PlanResult<Vec<String>> {
        let installed = match packages {
            Some(packages) => packages.check_sources(state)?,
            None => BTreeMap::new(),
        };
        let Some(version) = ReleaseVersion::parse(&self.version) else {
            let note = "the template's version is not understood, so the kernel, cgroups and containerd are NOT checked";
            return Ok(vec![note.to_owned()]);
        };

        let info = system_info(template).use_to_refuse_or_wait();
        let copied = info.and_then(|info| {
            ReleaseVersion::parse(
                info.container_runtime_version
                    .strip_prefix("containerd://")?,
            )
        });

        let machines = self.new_nodes.iter().map(|new_node| {
            // Each release of a distribution has its own version of containerd.
            let package = new_node.plan.packages.missing.get("containerd");
            let containerd = if packages.is_some() {
                installed.get(&new_node.host).copied()
            } else if package.is_some_and(|package| package.is_of_distribution) {
                state.host(&new_node.host).find_containerd(&self.cx.site)?
            } else {
                copied
            };
            let allows_cgroup_v1 = self.allows_cgroup_v1(new_node)?;
            Ok(describe_for_rules(
                &new_node.inspection,
                &new_node.host,
                version,
                containerd,
                allows_cgroup_v1,
            ))
        });

        Ok(machine_rules::apply(&collect_all(machines)?, version)?)
    }

    /// Returns true if the new kubelet, which gets the template's settings, may run with cgroup v1.
    fn allows_cgroup_v1(&self, new_node: &NewNode) -> Result<bool, OperationError> {
        let ignored = self
            .cx
            .site
            .variable(&new_node.host, variables::KUBEADM_IGNORE_PREFLIGHT_ERRORS)?;
        // A control-plane node joins without kubeadm's checks.
        let is_checked = self.provisioner == NodeProvisioner::Kubeadm && !self.is_control_plane;
        let ignored = ignored.unwrap_or_default().to_string();
        Ok(self.peer.summary.accepts_cgroup_v1
            && (!is_checked || machine_rules::ignores_cgroup_check(&ignored)))
    }
}
