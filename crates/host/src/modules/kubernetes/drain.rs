//! `k8s_drain`: a node that takes no more pods, or gives those that it has away.

use super::client::{self, KubeConnection, KubectlCommand};
use super::node::{DrainOptions, NodeBefore};
use crate::spec::join;
use crate::{ArgKind, ArgSpec, Module, ModuleContext, ModuleFailure, ModuleOutcome, ModuleSpec};
use serde::Deserialize;

#[derive(Deserialize)]
pub struct DrainModuleArgs {
    name: String,
    state: String,
    #[serde(default)]
    delete_options: DrainOptions,
    pod_selectors: Option<Vec<String>>,
    #[serde(flatten)]
    connection: KubeConnection,
}

impl Module for DrainModuleArgs {
    const SPEC: ModuleSpec = ModuleSpec::new(
        "k8s_drain",
        "Cordons, drains and uncordons a node with the host's kubectl. Returns result. Tested with Kubernetes 1.34.",
        &join::<4, 17, 21>(
            [
                ArgSpec::new("name", ArgKind::Str, "Name of the node.").required(),
                ArgSpec::new("state", ArgKind::Str, "The operation to perform.")
                    .choices(&["cordon", "drain", "uncordon"])
                    .default("drain"),
                ArgSpec::new(
                    "delete_options",
                    ArgKind::Dict,
                    "Drain options: delete_emptydir_data, disable_eviction, force, ignore_daemonsets, terminate_grace_period, wait_timeout (seconds). wait_sleep has no effect.",
                ),
                ArgSpec::new(
                    "pod_selectors",
                    ArgKind::List,
                    "Drain only pods with these labels.",
                )
                .aliases(&["label_selectors"]),
            ],
            client::ARGS,
        ),
    );

    fn run(self, cx: &ModuleContext) -> Result<ModuleOutcome, ModuleFailure> {
        let kubectl = KubectlCommand::new(cx, &self.connection)?;
        let node = NodeBefore::find(cx, &kubectl, &self.name)?
            .ok_or_else(|| ModuleFailure::new(format!("Node {} not found.", self.name)))?;
        let (changed, said) = match self.state.as_str() {
            "cordon" => {
                let changed = node.cordon(true)?;
                (
                    changed,
                    if changed {
                        "marked unschedulable"
                    } else {
                        "already marked unschedulable"
                    },
                )
            }
            "uncordon" => {
                let changed = node.cordon(false)?;
                (
                    changed,
                    if changed {
                        "marked schedulable"
                    } else {
                        "already marked schedulable"
                    },
                )
            }
            _ => {
                let selectors = self.pod_selectors.as_deref().unwrap_or_default();
                let changed = node.drain(&self.delete_options, selectors)?;
                (
                    changed,
                    if changed {
                        "drained"
                    } else {
                        "already drained"
                    },
                )
            }
        };
        Ok(ModuleOutcome::changed(changed).with("result", format!("node {} {said}.", self.name)))
    }
}
