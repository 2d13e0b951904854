//! What several steps need.

use super::{RemoveContext, RemoveGoal};
use crate::engine::tagged_playbook::{StepFileRun, vars};
use crate::engine::{StepCheck, StepFailure};
use indexmap::IndexMap;
use kopsrun_cluster::RemoteHost;
use kopsrun_cluster::kube::{Node, is_unreachable};
use serde_json::json;
use std::time::Duration;

/// The name of the step file.
const STEP_FILE: &str = "remove-node.yml";
pub(super) const PAUSE: Duration = Duration::from_secs(1);
/// Services of a control plane. A worker has the first; the others may be static pods.
const PLANE: &[&str] = &[
    "kubelet",
    "kube-apiserver",
    "kube-controller-manager",
    "kube-scheduler",
    "etcd",
];

impl RemoveContext {
    fn parts(&self) -> StepFileRun<'_> {
        StepFileRun {
            site: &self.site,
            run: &self.run,
            file: STEP_FILE,
        }
    }

    /// Run one part of the step file on the machine.
    pub(super) async fn run_playbook_tag(&self, part: &str) -> Result<(), StepFailure> {
        let host = &self.options.node;
        let services = self.services();
        let told = vars([
            ("node_leaves", json!(services)),
            ("node_leaves_pods", json!(services[1..])),
        ]);
        self.parts().run(host, part, told).await
    }

    /// What ends with the node.
    pub(super) fn services(&self) -> &'static [&'static str] {
        match self.plane {
            true => PLANE,
            false => &PLANE[..1],
        }
    }

    /// Find what is wrong with the step file while nothing has been changed yet.
    pub(super) fn check_step_file(&self) -> Result<(), StepFailure> {
        if self.options.goal == RemoveGoal::Remove && self.remote.is_some() {
            for part in ["stop", "start", "end", "reset"] {
                self.parts()
                    .check(&self.options.node, part, IndexMap::new())?;
            }
        }
        Ok(())
    }

    pub(super) async fn node(&self) -> Result<Option<Node>, StepFailure> {
        Ok(self.kube.node(&self.node).await?)
    }

    pub(super) fn machine(&self) -> Result<&RemoteHost, StepFailure> {
        let gone = || StepFailure::new(format!("there is no SSH connection to {}", self.node));
        self.remote.as_ref().ok_or_else(gone)
    }
}

pub(super) fn already_gone() -> StepCheck {
    StepCheck::Done("the node no longer exists".to_owned())
}

/// Looked at again before what can't be taken back: a machine that was off may have been switched on.
pub(super) async fn require_unreachable(work: &RemoveContext) -> Result<(), StepFailure> {
    match work.node().await? {
        Some(node) if !is_unreachable(&node) => Err(StepFailure::new(format!(
            "the kubelet on {} is reporting again, so its machine is not powered off",
            work.node
        ))
        .hint("power it off or fix SSH, then try again; to check it: kopsrun status")),
        _ => Ok(()),
    }
}
