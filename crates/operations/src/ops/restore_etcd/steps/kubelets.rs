//! Kubelets and kube-proxy forget the cluster of before.

use crate::engine::RunContext;
use crate::engine::StepFailure;
use crate::engine::groups;
use crate::engine::step::StepDefinition;
use crate::facts::machine::read_machine;
use crate::facts::node;
use crate::ops::restore_etcd::restore_context::RestoreContext;
use crate::steps::supervise;
use crate::wording::count_of;
use futures::future::join_all;
use kopsrun_cluster::RemoteHost;
use kopsrun_cluster::machine::{ComponentKind, MachineModel, ProcessSignal};
use kopsrun_journal::MessageLevel;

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

/// They watch from a revision of the cluster that is gone. Nothing else tells them that: all nodes would be ready, and new pods
/// wait for ever.
async fn run(restore: &RestoreContext) -> Result<String, StepFailure> {
    let mut names = groups::planes_and_workers(&restore.cx.site);
    names.extend(restore.hosts.iter().map(|host| host.remote.name.clone()));
    let restart = names.iter().map(async |name| {
        let remote = restore
            .cx
            .site
            .host(name)
            .await
            .map_err(StepFailure::from)?;
        let machine = read_machine(&remote).await?;
        let Some(kubelet) = machine.kubelet_unit().filter(|unit| unit.is_active) else {
            return Ok(false);
        };
        // An API server that stops beside a healthy etcd takes its endpoint away, and kube-proxy empties that nftables chain.
        // A new kube-proxy 1.34 doesn't fill a chain that exists, so no pod would reach the API any more.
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
            // One broken node mustn't keep the cluster from its members and its backup.
            Err(why) => restore.note(
                MessageLevel::Warning,
                format!(
                    "{name}: kubelet or kube-proxy was not restarted ({}). The node may miss new pods and Services. Restart kube-proxy (or delete its pod), then: systemctl restart kubelet",
                    why.message
                ),
            ),
        }
    }
    let strangers = nodes_outside_inventory(restore).await;
    if !strangers.is_empty() {
        restore.note(
            MessageLevel::Warning,
            format!(
                "restart kubelet and kube-proxy yourself on these nodes, which are not in the inventory: {}",
                strangers.join(", ")
            ),
        );
    }
    Ok(format!("restarted on {}", count_of(count, "node")))
}

/// kube-proxy would find out by itself, but after an outage it asks only every 30 to 60 s, and until then no new Service works on its
/// node. Its rules stay while it restarts. One that is a pod is started again by its kubelet.
async fn restart_proxy(
    cx: &RunContext,
    remote: &RemoteHost,
    machine: &MachineModel,
) -> Result<(), StepFailure> {
    if let Some(proxy) = machine
        .component(ComponentKind::KubeProxy)
        .filter(|one| one.is_active)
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

/// Such as those of an autoscaler.
async fn nodes_outside_inventory(restore: &RestoreContext) -> Vec<String> {
    let Ok(Some(kube)) = node::open_if_there(&restore.cx.site).await else {
        return Vec::new();
    };
    let nodes = kube.nodes().await.unwrap_or_default();
    let unlisted = node::list_unlisted(&restore.cx.site, &nodes);
    unlisted
        .into_iter()
        .map(|one| node::name(one).to_owned())
        .collect()
}
