//! The step that restarts the kubelets and kube-proxy, whose caches are from before the restore.

use crate::restore_etcd::restore_context::RestoreContext;
use futures::future::join_all;
use kopsrun_cluster::RemoteHost;
use kopsrun_cluster::machine::{ComponentKind, MachineModel, ProcessSignal};
use kopsrun_facts::machine::read_machine;
use kopsrun_facts::node;
use kopsrun_journal::MessageLevel;
use kopsrun_step_engine::OperationError;
use kopsrun_step_engine::RunContext;
use kopsrun_step_engine::groups;
use kopsrun_step_engine::step::StepDefinition;
use kopsrun_step_engine::wording::count_of;
use kopsrun_steps::supervise;

pub(super) fn step(restore: &RestoreContext) -> StepDefinition<RestoreContext> {
    let programs = if restore.is_rollback {
        "kubelet"
    } else {
        "kubelet and kube-proxy"
    };
    StepDefinition::once("kubelets", run)
        .title(format!("Restart {programs} on all nodes"))
        .sentence(format!(
            "restart {programs}, whose caches are from before the restore; pods keep running"
        ))
}

/// Restarts the kubelets, which still watch from a revision of the old cluster and don't notice
/// that it is gone. Without a restart, all nodes would be Ready, but new pods would wait forever.
async fn run(restore: &RestoreContext) -> Result<String, OperationError> {
    let mut names = groups::control_planes_and_workers(&restore.cx.site);
    names.extend(restore.hosts.iter().map(|host| host.name.clone()));

    let restart = names.iter().map(async |name| {
        let remote = restore
            .cx
            .site
            .host(name)
            .await
            .map_err(OperationError::from)?;
        let machine = read_machine(&remote).await?;
        let Some(kubelet) = machine.kubelet_unit().filter(|unit| unit.is_active) else {
            return Ok(false);
        };

        // An API server that stops while etcd is healthy removes its endpoint, and kube-proxy then
        // empties that nftables chain. A restarted kube-proxy 1.34 doesn't fill a chain that
        // already exists, so no pod would reach the API any more.
        let proxy = if restore.is_rollback {
            Ok(())
        } else {
            restart_proxy(&restore.cx, &remote, &machine).await
        };
        remote.control_unit("restart", &kubelet.name).await?;
        proxy.map(|()| true)
    });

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

/// Restarts kube-proxy. It would notice the restore by itself, but after an outage it retries only
/// every 30 to 60 s, and until then no new Service works on its node. Its rules stay in place while
/// it restarts. If it runs as a pod, the kubelet starts it again.
async fn restart_proxy(
    cx: &RunContext,
    remote: &RemoteHost,
    machine: &MachineModel,
) -> Result<(), OperationError> {
    if let Some(proxy) = machine
        .component(ComponentKind::KubeProxy)
        .filter(|proxy| proxy.is_active)
    {
        supervise::restart(cx, remote, std::slice::from_ref(proxy)).await?;
    }
    for process in machine.system_pod_processes(ComponentKind::KubeProxy) {
        remote
            .signal_process(process.pid, ProcessSignal::Term)
            .await?;
    }
    Ok(())
}

/// Returns the names of the nodes that are not in the inventory, such as those of an autoscaler.
async fn nodes_outside_inventory(restore: &RestoreContext) -> Vec<String> {
    let Ok(Some(kube)) = node::open_if_there(&restore.cx.site).await else {
        return Vec::new();
    };
    let nodes = kube.nodes().await.unwrap_or_default();
    let unlisted = node::list_unlisted(&restore.cx.site, &nodes);
    unlisted
        .into_iter()
        .map(|object| node::name(object).to_owned())
        .collect()
}
