//! Finds layouts that the model can read, but that the step files can't stop, start or copy.

use super::layout::MANIFESTS;
use super::{ComponentKind, ComponentState, MachineModel};
use serde::{Deserialize, Serialize};

/// A reason why operations don't restart a component.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LayoutObstacle {
    /// A sentence about the host, which names the setting or the file.
    pub reason: String,
    pub hint: String,
    /// True if this etcd member also can't be the template for a new member.
    pub spoils_copy: bool,
    /// True if the component can't be stopped, and so can't be replaced on the same machine either.
    pub prevents_stop: bool,
}

impl MachineModel {
    /// Returns the obstacles to restarting those of these components that are in use.
    pub fn obstacles(&self, kinds: &[ComponentKind]) -> Vec<LayoutObstacle> {
        let components = kinds.iter().filter_map(|kind| self.component(*kind));
        let mut obstacles = Vec::new();
        for component in components.filter(|state| state.is_in_use() || !state.copies.is_empty()) {
            obstacles.extend(self.supervisor_obstacles(component));
        }
        // All static pods share their directory, so each reports the same unusual path.
        obstacles.dedup();

        obstacles.extend(self.unsupervised_obstacles(kinds));
        obstacles
    }

    /// Returns an obstacle for each control-plane program whose process can be neither stopped nor
    /// restarted, because no known supervisor has started it.
    pub fn unsupervised_obstacles(&self, kinds: &[ComponentKind]) -> Vec<LayoutObstacle> {
        let kinds = kinds
            .iter()
            .filter(|kind| ComponentKind::CONTROL_PLANE.contains(kind));
        let processes = kinds.filter_map(|kind| {
            // A static pod whose manifest is gone is about to end.
            let is_ending = |pid| {
                self.system_pod_processes(*kind)
                    .any(|process| process.pid == pid)
            };
            self.unsupervised
                .iter()
                .find(|process| process.program == kind.program() && !is_ending(process.pid))
        });
        processes.map(|process| LayoutObstacle {
            reason: format!("{} runs as process {}, which no systemd unit or known container runtime has started", process.program, process.pid),
            hint: format!("stop {} yourself, and start it again afterwards", process.program),
            spoils_copy: true,
            prevents_stop: true,
        }).collect()
    }

    /// Returns the obstacles in the name and location of a component's unit or manifest. The step
    /// files expect the usual names. Only the name of etcd's unit is passed to them.
    pub(crate) fn supervisor_obstacles(&self, component: &ComponentState) -> Vec<LayoutObstacle> {
        let program = component.kind.program();
        let mut obstacles = Vec::new();
        let mut add = |reason, hint, spoils_copy| {
            obstacles.push(LayoutObstacle {
                reason,
                hint,
                spoils_copy,
                prevents_stop: true,
            });
        };

        if component.is_pod()
            && let Some(path) = self.unusual_pod_path()
        {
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
            let own = component.supervisor.file_name();
            let usual = component.usual_name();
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

        obstacles
    }
}
