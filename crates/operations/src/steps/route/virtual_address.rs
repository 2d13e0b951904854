//! keepalived or kube-vip on a node that leaves: another node has to carry the virtual address first, and this one must never take
//! it again.

use crate::engine::step::StepDefinition;
use crate::engine::{RunContext, SharedStep, StepCheck, StepFailure};
use crate::facts::api_route::NodeRoute;
use constcat::concat;
use kopsrun_cluster::RemoteHost;
use kopsrun_cluster::machine::layout::KUBE_DIR;
use std::sync::Arc;
use std::time::Duration;

/// kube-vip's manifest lies one folder higher while it is stopped.
const FIND: &str = concat!(
    "kube_dir=",
    KUBE_DIR,
    "\n",
    "ls /etc/keepalived/keepalived.conf $kube_dir/manifests/kube-vip.y*ml $kube_dir/kube-vip.y*ml.stopped 2>/dev/null; exit 0"
);
const RUNS: &str = concat!(
    "kube_dir=",
    KUBE_DIR,
    "\n",
    "ls $kube_dir/manifests/kube-vip.y*ml 2>/dev/null; ! systemctl is-active -q keepalived || echo keepalived; exit 0"
);
pub(crate) const STOP: &str = concat!(
    "kube_dir=",
    KUBE_DIR,
    "\n",
    r#"set -e; cd $kube_dir
! systemctl is-active -q keepalived || { : >keepalived.stopped; systemctl disable -q --now keepalived; }
for f in manifests/kube-vip.y*ml; do [ ! -e "$f" ] || mv -T "$f" "${f#*/}.stopped"; done"#
);
const START: &str = concat!(
    "kube_dir=",
    KUBE_DIR,
    "\n",
    r#"set -e; cd $kube_dir
[ ! -e keepalived.stopped ] || { systemctl enable -q --now keepalived; rm keepalived.stopped; }
for f in kube-vip.y*ml.stopped; do [ ! -e "$f" ] || mv -T "$f" "manifests/${f%.stopped}"; done"#
);
/// Pause and limit. kube-vip's lease lasts 15 s, VRRP takes 4.
const FAILOVER: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(30));

struct AddressHandOver {
    leaving: RemoteHost,
    /// Nodes that ask at an address which is no node's own.
    clients: Vec<NodeRoute>,
    cx: RunContext,
}

/// None: it carries no such address, or is dead.
pub(crate) async fn step(
    cx: &RunContext,
    leaving: &str,
    mut clients: Vec<NodeRoute>,
) -> Result<Option<SharedStep>, StepFailure> {
    clients.retain(|route| route.is_external(&cx.site));
    if clients.is_empty() {
        return Ok(None);
    }
    let Ok(remote) = cx.site.host(leaving).await else {
        return Ok(None);
    };
    if remote.script(FIND).await?.is_empty() {
        return Ok(None);
    }
    let handover = AddressHandOver {
        cx: cx.clone(),
        leaving: remote,
        clients,
    };
    let step = StepDefinition::new("virtual-address", check, run)
        .title(format!("Move the virtual IP off {leaving}"))
        .sentence("stop keepalived or kube-vip on it, and wait until another node takes over")
        .undo(undo);
    Ok(Some(step.bind_context(&Arc::new(handover))))
}

async fn is_moved(handover: &AddressHandOver) -> Result<Result<(), String>, StepFailure> {
    let own = handover.leaving.script("ip -o addr").await?;
    for route in &handover.clients {
        if let Some(address) = route
            .targets
            .iter()
            .find(|address| own.contains(&format!(" {address}/")))
        {
            return Ok(Err(format!("it still has {address}")));
        }
        if !route.answers().await {
            return Ok(Err(format!(
                "{} can't reach an API server",
                route.remote.name
            )));
        }
    }
    Ok(Ok(()))
}

async fn check(handover: &AddressHandOver) -> Result<StepCheck, StepFailure> {
    let is_done =
        handover.leaving.script(RUNS).await?.is_empty() && is_moved(handover).await?.is_ok();
    Ok(StepCheck::done_if(
        is_done,
        "another node has the virtual IP",
    ))
}

async fn run(handover: &AddressHandOver) -> Result<(), StepFailure> {
    handover.leaving.script(STOP).await?;
    let late = |why| {
        StepFailure::new(format!(
            "no node took over the virtual IP from {}: {why}",
            handover.leaving.name
        ))
        .hint("set up keepalived or kube-vip on another control-plane node")
        .hint("kopsrun only stops keepalived.service and the kube-vip static pod: stop any other setup by hand")
    };
    handover
        .cx
        .wait()
        .until(
            "another node to take the virtual IP",
            FAILOVER,
            || is_moved(handover),
            late,
        )
        .await
}

async fn undo(handover: &AddressHandOver) -> Result<String, StepFailure> {
    handover.leaving.script(START).await?;
    Ok(format!(
        "{} can hold the virtual IP again",
        handover.leaving.name
    ))
}
