//! Handles keepalived or kube-vip on a node that leaves. Another node must hold the virtual IP
//! first, and the leaving node must never take it again.

use super::STEP_FILE;
use crate::engine::step::StepDefinition;
use crate::engine::tagged_playbook::vars;
use crate::engine::{RunContext, SharedStep, StepCheck, StepFailure};
use crate::facts::api_route::NodeRoute;
use crate::facts::host::{has_path, list_addresses, list_matching};
use kopsrun_cluster::RemoteHost;
use kopsrun_cluster::machine::layout::{KEEPALIVED_CONFIG, KUBE_DIR, MANIFESTS};
use std::sync::Arc;
use std::time::Duration;

/// The polling interval and the timeout of a failover. kube-vip's lease lasts 15 s, VRRP takes 4 s.
const FAILOVER: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(30));

pub(super) struct AddressHandOver {
    pub(super) leaving: RemoteHost,
    /// The nodes that reach the API at an address that is not a control-plane node's own.
    pub(super) clients: Vec<NodeRoute>,
    pub(super) cx: RunContext,
}

/// Returns the handover of the virtual IP. Returns `None` if no node uses such an address, or if
/// `leaving` is unreachable or has neither keepalived nor kube-vip.
pub(super) async fn observe(
    cx: &RunContext,
    leaving: &str,
    mut clients: Vec<NodeRoute>,
) -> Result<Option<Arc<AddressHandOver>>, StepFailure> {
    clients.retain(|route| route.is_external(&cx.site));
    if clients.is_empty() {
        return Ok(None);
    }
    let Ok(remote) = cx.site.host(leaving).await else {
        return Ok(None);
    };
    if !may_hold_address(&remote).await? && !is_set_up(&remote).await? {
        return Ok(None);
    }
    Ok(Some(Arc::new(AddressHandOver {
        cx: cx.clone(),
        leaving: remote,
        clients,
    })))
}

pub(super) fn step(handover: &Arc<AddressHandOver>) -> SharedStep {
    StepDefinition::new("virtual-address", check, run)
        .title(format!("Move the virtual IP off {}", handover.leaving.name))
        .sentence("stop keepalived or kube-vip on it, and wait until another node takes over")
        .undo(undo)
        .bind_context(handover)
}

async fn runs_keepalived(remote: &RemoteHost) -> Result<bool, StepFailure> {
    let state = remote
        .query(&["systemctl", "is-active", "keepalived"])
        .await?;
    Ok(state.is_success)
}

/// Returns true if keepalived is running or kube-vip has a static pod manifest.
async fn may_hold_address(remote: &RemoteHost) -> Result<bool, StepFailure> {
    Ok(runs_keepalived(remote).await?
        || !list_matching(remote, MANIFESTS, "kube-vip.y*ml")
            .await?
            .is_empty())
}

/// Returns true if keepalived or kube-vip is configured, even if an earlier run has stopped it.
async fn is_set_up(remote: &RemoteHost) -> Result<bool, StepFailure> {
    Ok(has_path(remote, KEEPALIVED_CONFIG).await?
        || !list_matching(remote, KUBE_DIR, "kube-vip.y*ml.stopped")
            .await?
            .is_empty())
}

/// Checks that the leaving node no longer has the virtual IP, and that all clients reach an API
/// server. The inner error says which of the two is not true yet.
async fn is_moved(handover: &AddressHandOver) -> Result<Result<(), String>, StepFailure> {
    let own = list_addresses(&handover.leaving).await?;
    for route in &handover.clients {
        if let Some(address) = route.targets.iter().find(|address| own.contains(address)) {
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
    let is_done = !may_hold_address(&handover.leaving).await? && is_moved(handover).await?.is_ok();
    Ok(StepCheck::done_if(
        is_done,
        "another node has the virtual IP",
    ))
}

pub(super) async fn stop(cx: &RunContext, host: &str) -> Result<(), StepFailure> {
    cx.step_file(STEP_FILE)
        .run(host, "stop-vip", vars([]))
        .await
}

async fn run(handover: &AddressHandOver) -> Result<(), StepFailure> {
    stop(&handover.cx, &handover.leaving.name).await?;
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
    let step_file = handover.cx.step_file(STEP_FILE);
    step_file
        .run(&handover.leaving.name, "start-vip", vars([]))
        .await?;
    Ok(format!(
        "{} can hold the virtual IP again",
        handover.leaving.name
    ))
}

/// A new control-plane node in a cluster whose other control-plane nodes run keepalived.
pub(super) struct NewHolder {
    pub(super) cx: RunContext,
    pub(super) host: String,
}

impl NewHolder {
    /// Builds the step that starts keepalived. It comes last, when the node has an API server and
    /// its peers send it their VRRP advertisements.
    pub(super) fn step(holder: &Arc<Self>) -> SharedStep {
        StepDefinition::new("start-keepalived", Self::check, Self::run)
            .title(format!("Start keepalived on {}", holder.host))
            .sentence("so that it can hold the virtual IP, as the other control-plane nodes do")
            .bind_context(holder)
    }

    async fn check(&self) -> Result<StepCheck, StepFailure> {
        let remote = self.cx.site.host(&self.host).await?;
        // kubespray doesn't install keepalived, and a hook may do so only after this step.
        if !has_path(&remote, KEEPALIVED_CONFIG).await? {
            return Ok(StepCheck::Done(format!(
                "nothing to start: {} has no {KEEPALIVED_CONFIG}, so it can't hold the virtual IP until you set keepalived up there",
                self.host
            )));
        }
        Ok(StepCheck::done_if(
            runs_keepalived(&remote).await?,
            "keepalived runs",
        ))
    }

    async fn run(&self) -> Result<(), StepFailure> {
        let step_file = self.cx.step_file(STEP_FILE);
        step_file
            .run(&self.host, "start-keepalived", vars([]))
            .await
    }
}
