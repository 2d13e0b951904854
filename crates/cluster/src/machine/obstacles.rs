//! Layouts that the model reads, and that the step files can't stop, start or copy.

use super::layout::MANIFESTS;
use super::{ComponentKind, ComponentState, MachineModel};

/// Why operations don't restart a component.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LayoutObstacle {
    /// A sentence about the host, which names the setting or the file.
    pub reason: String,
    pub hint: String,
    /// A new etcd member can't be made from this one either.
    pub spoils_copy: bool,
    /// The component can't be stopped, so it can't be replaced on the same machine either.
    pub prevents_stop: bool,
}

impl MachineModel {
    /// Returns the obstacles to restarting those of these components that are in use.
    pub fn obstacles(&self, kinds: &[ComponentKind]) -> Vec<LayoutObstacle> {
        let components = kinds.iter().filter_map(|kind| self.component(*kind));
        let mut found = Vec::new();
        for one in components.filter(|one| one.is_in_use() || !one.copies.is_empty()) {
            found.extend(self.supervisor_obstacles(one));
        }
        // All static pods share their directory.
        found.dedup();
        found.extend(self.unsupervised_obstacles(kinds));
        found
    }

    /// Processes of the control plane that can be neither stopped nor restarted, because nothing known has started them.
    pub fn unsupervised_obstacles(&self, kinds: &[ComponentKind]) -> Vec<LayoutObstacle> {
        let kinds = kinds
            .iter()
            .filter(|kind| ComponentKind::CONTROL_PLANE.contains(kind));
        let processes = kinds.filter_map(|kind| {
            // A static pod whose manifest is gone is about to end.
            let is_ending = |pid| self.system_pod_processes(*kind).any(|one| one.pid == pid);
            self.unsupervised
                .iter()
                .find(|one| one.program == kind.program() && !is_ending(one.pid))
        });
        processes.map(|process| LayoutObstacle {
            reason: format!("{} runs as process {}, which no systemd unit or known container runtime has started", process.program, process.pid),
            hint: format!("stop {} yourself, and start it again afterwards", process.program),
            spoils_copy: true,
            prevents_stop: true,
        }).collect()
    }

    /// The step files expect the usual names of manifests and Kubernetes units. Only the name of etcd's unit is passed to them.
    pub(crate) fn supervisor_obstacles(&self, component: &ComponentState) -> Vec<LayoutObstacle> {
        let program = component.kind.program();
        let mut found = Vec::new();
        let mut add = |reason, hint, spoils_copy| {
            found.push(LayoutObstacle {
                reason,
                hint,
                spoils_copy,
                prevents_stop: true,
            });
        };
        if let Some(path) = self.unusual_pod_path().filter(|_| component.is_pod()) {
            add(
                format!(
                    "the kubelet's staticPodPath is {path}, and kopsrun moves manifests only in {MANIFESTS}"
                ),
                format!(
                    "copy the manifests to {MANIFESTS}, set staticPodPath or --pod-manifest-path to it, then restart the kubelet"
                ),
                true,
            );
        }
        for copy in &component.copies {
            add(
                format!("the kubelet also reads {copy}, and would run {program} from it"),
                format!("move {copy} out of that directory"),
                false,
            );
        }
        if !component.has_usual_name()
            && (component.is_pod() || component.kind != ComponentKind::Etcd)
        {
            let (own, usual) = (component.supervisor.file_name(), component.usual_name());
            let hint = if component.is_pod() {
                format!("rename {own} to {usual}")
            } else {
                format!(
                    "stop and disable {own}, rename it and its drop-in directory to {usual}, then enable and start that"
                )
            };
            add(
                format!("{program} is started by {own}, and kopsrun stops and starts only {usual}"),
                hint,
                true,
            );
        }
        found
    }
}
