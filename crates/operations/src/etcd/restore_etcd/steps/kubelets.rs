//! Kubelets and kube-proxy forget the cluster of before.

use crate::engine::StepFailure;
use crate::engine::step::StepDefinition;
use crate::etcd::restore_etcd::restore_context::RestoreContext;
use crate::node;
use futures::future::join_all;
use kopsrun_journal::MessageLevel;
use std::collections::BTreeSet;

/// kube-proxy would find out by itself, but after an outage it asks only every 30 to 60 s, and until then no new Service works on its
/// node. Its rules stay while it restarts. One that is a pod is started again by its kubelet.
const RESTART: &str = "systemctl is-active -q kubelet || exit 0
failed=0
if systemctl is-active -q kube-proxy; then systemctl restart kube-proxy || failed=1; else pkill --ns 1 --nslist net -x kube-proxy; fi
systemctl restart kubelet && echo yes && exit $failed";

pub(super) fn step() -> StepDefinition<RestoreContext> {
    let sentence = "kube-proxy too: what they know of the cluster is of before the restore; pods go on meanwhile";
    StepDefinition::once("kubelets", run)
        .title("Restart the kubelets of all nodes")
        .sentence(sentence)
}

/// They watch from a revision of the cluster that is gone. Nothing else tells them that: all nodes would be ready, and new pods
/// wait for ever.
async fn run(work: &RestoreContext) -> Result<String, StepFailure> {
    let mut names = node::planes_and_workers(&work.site);
    names.extend(work.hosts.iter().map(|host| host.remote.name.clone()));
    let restart = names.iter().map(async |name| {
        let remote = work.site.host(name).await.map_err(StepFailure::from)?;
        Ok::<_, StepFailure>(remote.script(RESTART).await?.trim() == "yes")
    });
    let mut count = 0;
    for (name, restarted) in names.iter().zip(join_all(restart).await) {
        match restarted {
            Ok(restarted) => count += usize::from(restarted),
            // One broken node mustn't keep the cluster from its members and its backup.
            Err(why) => work.note(
                MessageLevel::Warning,
                format!(
                    "the kubelet of {name} isn't restarted, or its kube-proxy; it may miss new pods and Services until both are (systemctl restart kubelet; the same for kube-proxy, or delete its pod): {}",
                    why.message
                ),
            ),
        }
    }
    let strangers = nodes_outside_inventory(work).await;
    if !strangers.is_empty() {
        work.note(
            MessageLevel::Warning,
            format!(
                "not in the inventory, so restart their kubelets and kube-proxy yourself: {}",
                strangers.join(", ")
            ),
        );
    }
    Ok(format!("{count} restarted"))
}

/// Such as those of an autoscaler.
async fn nodes_outside_inventory(work: &RestoreContext) -> Vec<String> {
    let Ok(Some(kube)) = node::open_if_there(&work.site).await else {
        return Vec::new();
    };
    let nodes = kube.nodes().await.unwrap_or_default();
    let hosts = node::planes_and_workers(&work.site).into_iter();
    let known: BTreeSet<&str> = hosts
        .filter_map(|host| node::find(&work.site, &nodes, &host))
        .map(node::name)
        .collect();
    let all = nodes.iter().map(node::name);
    all.filter(|name| !known.contains(name))
        .map(str::to_owned)
        .collect()
}
