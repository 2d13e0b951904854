//! The step that restarts the kubelets and kube-proxy, whose caches are from before the restore.

use crate::restore_etcd::restore_context::RestoreContext;
use futures::future::join_all;
use kopsrun_facts::node;
use kopsrun_journal::MessageLevel;
use kopsrun_step_engine::OperationError;
use kopsrun_step_engine::groups;
use kopsrun_step_engine::step::StepDefinition;
use kopsrun_step_engine::wording::count_of;
use kopsrun_steps::supervise;

pub(super) fn step() -> StepDefinition<RestoreContext> {
    StepDefinition::once("kubelets", run)
        .title("Restart kubelet and kube-proxy on all nodes")
        .sentence("restart kubelet and kube-proxy, whose caches are from before the restore; pods keep running")
}

/// Restarts the kubelets, which still watch from a revision of the old cluster and don't notice
/// that it is gone. Without a restart, all nodes would be Ready, but new pods would wait forever.
async fn run(restore: &RestoreContext) -> Result<String, OperationError> {
    if let Ok(Some(kube)) = restore.open_kube().await {
        restore.pods.read_objects_early(&restore.cx, kube).await;
    }

    let mut names = groups::control_planes_and_workers(&restore.cx.site);
    names.extend(restore.hosts.iter().map(|host| host.name.clone()));

    let restart = names
        .iter()
        .map(|name| supervise::restart_kubelet(&restore.cx, name));

    let mut count = 0;
    for (name, restarted) in names.iter().zip(join_all(restart).await) {
        match restarted {
            Ok(restarted) => count += usize::from(restarted),
            // One broken node must not prevent the remaining steps, such as the new backup.
            Err(why) => restore.note(
                MessageLevel::Warning,
                format!(
                    "{name}: kubelet or kube-proxy was not restarted ({}). The node may miss new pods and Services. Restart kube-proxy (or delete its pod), then: systemctl restart kubelet",
                    why.message
                ),
            ),
        }
    }

    let unlisted = nodes_outside_inventory(restore).await;
    if !unlisted.is_empty() {
        restore.note(
            MessageLevel::Warning,
            format!(
                "restart kubelet and kube-proxy yourself on these nodes, which are not in the inventory: {}",
                unlisted.join(", ")
            ),
        );
    }
    Ok(format!("restarted on {}", count_of(count, "node")))
}

/// Returns the names of the nodes that are not in the inventory, such as those of an autoscaler.
async fn nodes_outside_inventory(restore: &RestoreContext) -> Vec<String> {
    let Ok(Some(kube)) = restore.open_kube().await else {
        return Vec::new();
    };
    let nodes = kube.nodes().await.unwrap_or_default();
    let unlisted = node::list_unlisted(&restore.cx.site, &nodes);
    unlisted
        .into_iter()
        .map(|object| node::name(object).to_owned())
        .collect()
}
