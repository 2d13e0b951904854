//! What several steps need.

use super::RemoveContext;
use crate::engine::tagged_playbook::{StepFileRun, vars};
use crate::engine::{StepCheck, StepFailure};
use crate::node;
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
        let services = self.services();
        let told = vars([
            ("node_leaves", json!(services)),
            ("node_leaves_pods", json!(services[1..])),
        ]);
        self.parts().run(&self.host, part, told).await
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
        if self.remote.is_some() {
            for part in ["stop", "start", "end", "reset"] {
                self.parts().check(&self.host, part, IndexMap::new())?;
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

/// Before an undo. An earlier run, or somebody else, may have requested the deletion: the node would take pods and vanish with them.
pub(super) fn require_no_deletion(node: &Node) -> Result<(), StepFailure> {
    match node.metadata.deletion_timestamp {
        Some(_) => Err(finalizer_failure(node::name(node), &finalizers(node))),
        None => Ok(()),
    }
}

pub(super) fn finalizers(node: &Node) -> String {
    let all = node.metadata.finalizers.as_deref();
    all.unwrap_or_default().join(", ")
}

pub(super) fn finalizer_failure(node: &str, finalizers: &str) -> StepFailure {
    StepFailure::new(format!(
        "the deletion of {node} can't be undone and is waiting for finalizers: {finalizers}"
    ))
    .hint("check the log of the Kubernetes controller that owns them")
    .hint(format!(
        r#"if that controller no longer exists: kubectl patch node {node} -p '{{"metadata":{{"finalizers":null}}}}'"#
    ))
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
