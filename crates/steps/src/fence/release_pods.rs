//! Releases the pods and volumes of a machine that is powered off, so that other nodes can run them.

use super::PAUSE;
use crate::taints::retaint;
use futures::future::try_join_all;
use kopsrun_cluster::kube::{KubeClient, NodeTaint, Pod};
use kopsrun_facts::connections::RunConnections;
use kopsrun_facts::fence::OUT_OF_SERVICE;
use kopsrun_facts::workloads::{is_bound_to_node, pod_label};
use kopsrun_journal::EventSink;
use kopsrun_step_engine::step::StepDefinition;
use kopsrun_step_engine::wording::{count_of, list_some};
use kopsrun_step_engine::{OperationError, RunContext};
use std::time::Duration;

const EFFECT: &str = "NoExecute";
const VALUE: &str = "nodeshutdown";
/// The time that a CSI driver may take to detach volumes. Before 1.26, Kubernetes ignores the taint, and
/// asks the driver only after six minutes.
const DETACH_LIMIT: Duration = Duration::from_mins(9);

pub struct FencedNode {
    pub cx: RunContext,
    pub name: String,
}

pub(super) fn step(node: &str) -> StepDefinition<FencedNode> {
    StepDefinition::once("out-of-service", run)
        .title(format!("Release the pods of {node}"))
        .sentence("set the out-of-service taint, delete the pods that don't tolerate it, and wait for volumes to detach")
}

/// Sets the out-of-service taint on the node.
pub async fn set_out_of_service(kube: &KubeClient, node: &str) -> Result<(), OperationError> {
    let taint = NodeTaint {
        key: OUT_OF_SERVICE.to_owned(),
        value: VALUE.to_owned(),
        effect: EFFECT.to_owned(),
    };
    let change = |now: &[NodeTaint]| {
        let mut all = now.to_vec();
        all.retain(|other| other.key != OUT_OF_SERVICE || *other == taint);
        if !now.contains(&taint) {
            all.push(taint.clone());
        }
        Ok(all)
    };
    retaint(kube, node, change).await.map(drop)
}

/// Removes every out-of-service taint from the node.
pub async fn clear_out_of_service(kube: &KubeClient, node: &str) -> Result<(), OperationError> {
    let change = |now: &[NodeTaint]| {
        let mut all = now.to_vec();
        all.retain(|taint| taint.key != OUT_OF_SERVICE);
        Ok(all)
    };
    retaint(kube, node, change).await.map(drop)
}

fn tolerates_taint(pod: &Pod) -> bool {
    let fits = |text: &Option<String>, wanted| {
        text.as_deref()
            .is_none_or(|text| text.is_empty() || text == wanted)
    };
    let mut tolerations = pod
        .spec
        .iter()
        .flat_map(|spec| spec.tolerations.iter().flatten());
    tolerations.any(|toleration| {
        fits(&toleration.key, OUT_OF_SERVICE)
            && fits(&toleration.effect, EFFECT)
            && (toleration.operator.as_deref() == Some("Exists")
                || toleration.value.as_deref() == Some(VALUE))
    })
}

async fn run(FencedNode { cx, name }: &FencedNode) -> Result<String, OperationError> {
    let kube = cx.kube().await?;
    let pods = kube.pods_on(name, "").await?.use_for_this_object_only();
    set_out_of_service(kube, name).await?;

    let movable = pods.iter().filter(|pod| !is_bound_to_node(pod));
    let (staying, leaving): (Vec<&Pod>, Vec<&Pod>) =
        movable.partition(|pod| tolerates_taint(pod) && pod.metadata.deletion_timestamp.is_none());
    // Kubernetes would delete them too, but only once the node is NotReady, and then every 20 s.
    try_join_all(leaving.iter().map(|pod| kube.force_delete_pod(pod))).await?;

    // If some pods stay, don't wait: it is unknown which of the attached volumes are theirs.
    let probe = async || {
        let left = kube.attached_volumes(name).await?;
        Ok((left.is_empty() || !staying.is_empty())
            .then_some(())
            .ok_or_else(|| list_some(left)))
    };
    let on_timeout = |left| {
        OperationError::new(format!(
            "{name} is off and tainted, but these volumes are still attached: {left}"
        ))
        .hint("check the log of the CSI attacher, and: kubectl describe volumeattachment")
    };
    cx.wait()
        .until("volumes to detach", PAUSE, DETACH_LIMIT, probe, on_timeout)
        .await?;
    if !staying.is_empty() {
        cx.warn(
            None,
            format!(
                "these pods tolerate the taint, and stay on {name} with their volumes: {}",
                list_some(staying.into_iter().map(pod_label))
            ),
        );
    }

    // Don't wait for finalizers: anybody who may create a pod could otherwise delay the fencing.
    let mut held = kube.pods_on(name, "").await?.use_for_this_object_only();
    held.retain(|pod| {
        leaving
            .iter()
            .any(|old| old.metadata.uid == pod.metadata.uid)
    });
    if !held.is_empty() {
        cx.warn(
            None,
            format!(
                "finalizers still hold these pods, so a StatefulSet can't replace them yet: {}",
                list_some(held.iter().map(pod_label))
            ),
        );
    }

    Ok(format!(
        "{} deleted",
        count_of(leaving.len().saturating_sub(held.len()), "pod")
    ))
}
