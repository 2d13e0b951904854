//! `--restart-pods`: each node is drained, so that every program reads the CAs again.

use super::context::RotateContext;
use http::Method;
use kopsrun_cluster::kube::Pod;
use kopsrun_cluster::machine::ComponentKind;
use kopsrun_facts::certs::rotation::{is_older_pod, read_root_change};
use kopsrun_facts::connections::RunConnections;
use kopsrun_state::{ClusterState, PlanResult};
use kopsrun_step_engine::{OperationError, PlanPart};
use kopsrun_steps::readiness::ReadinessConditions;
use kopsrun_steps::rolling::{
    self, ChangeResult, NodeChange, RollingContext, RollingTarget, steps,
};
use serde_json::json;
use std::sync::Arc;
use std::time::Duration;

const COMMAND: &str = "restart-pods";

struct PodRestart;

async fn list_older_pods(
    rollout: &RollingContext,
    target: &RollingTarget,
) -> Result<Vec<Pod>, OperationError> {
    let kube = rollout.cx.kube().await?;
    let change = read_root_change(kube).await?;
    let mut pods = kube
        .pods_on(&target.name, &rollout.options.drain.selector)
        .await?
        .use_for_this_object_only();
    pods.retain(|pod| is_older_pod(pod, change));
    Ok(pods)
}

impl NodeChange for PodRestart {
    fn is_applied<'a>(
        &'a self,
        rollout: &'a RollingContext,
        target: &'a RollingTarget,
    ) -> ChangeResult<'a, bool> {
        Box::pin(async { Ok(list_older_pods(rollout, target).await?.is_empty()) })
    }

    /// Deletes the older pods that the drain has left, which are those of DaemonSets.
    fn apply<'a>(
        &'a self,
        rollout: &'a RollingContext,
        target: &'a RollingTarget,
    ) -> ChangeResult<'a, ()> {
        Box::pin(async {
            for pod in list_older_pods(rollout, target).await? {
                let namespace = pod.metadata.namespace.unwrap_or_default();
                let name = pod.metadata.name.unwrap_or_default();
                let path = format!("/api/v1/namespaces/{namespace}/pods/{name}");
                let body = json!({ "preconditions": { "uid": pod.metadata.uid } });
                rollout
                    .cx
                    .kube()
                    .await?
                    .send(
                        &format!("delete the pod {namespace}/{name}"),
                        Method::DELETE,
                        &path,
                        &body,
                    )
                    .await?;
            }

            let probe = async || {
                let is_done = self.is_applied(rollout, target).await?;
                Ok(if is_done { Ok(()) } else { Err(String::new()) })
            };
            let on_timeout =
                |_| OperationError::new(format!("pods of DaemonSets on {} don't end", target.name));
            let pause = Duration::from_secs(1);
            let limit = rollout.options.ready_timeout.0;
            rollout
                .cx
                .wait()
                .until(
                    "the pods of DaemonSets to end",
                    pause,
                    limit,
                    probe,
                    on_timeout,
                )
                .await
        })
    }

    fn list_restarts(&self, _: &str) -> Option<Vec<ComponentKind>> {
        Some(Vec::new())
    }
}

/// Plans one drain for each node. These steps share one client, which the first of them opens. It
/// stays valid, because they run either before any certificate changes or after all have changed.
pub(super) fn plan_restarts(
    rotation: &RotateContext,
    state: &ClusterState,
) -> PlanResult<PlanPart> {
    let targets: Vec<_> = rotation
        .nodes
        .iter()
        .map(|(host, name)| RollingTarget {
            name: name.clone(),
            host: host.clone(),
            is_node: true,
            is_control_plane: rotation.identify_host(host).roles.control_plane,
            ready: ReadinessConditions::default(),
        })
        .collect();
    let options = rotation.options.rolling.clone();
    let all: Vec<_> = targets.iter().collect();
    let mut notes = rolling::survey_pods(&all, &options.drain, state)?;
    notes.extend(options.check_hooks(COMMAND, &targets, &rotation.cx.site, state)?);

    let rollout = Arc::new(RollingContext {
        command: COMMAND,
        step_suffix: String::new(),
        cx: rotation.cx.with_new_clients(),
        options,
        change: Arc::new(PodRestart),
        progress: Arc::default(),
    });
    let step = |target: RollingTarget| {
        let title = format!("Restart the pods on {}", target.name);
        steps::wave::step(
            &rollout,
            vec![target],
            title,
            "delete the pods of DaemonSets",
        )
    };
    Ok(PlanPart::new(
        notes,
        targets.into_iter().map(step).collect(),
    ))
}
