//! Handles keepalived or kube-vip on a node that leaves. Another node must hold the virtual IP
//! first, and the leaving node must never take it again.

use super::STEP_FILE;
use kopsrun_cluster::machine::layout::KEEPALIVED_CONFIG;
use kopsrun_facts::api_route::NodeRoute;
use kopsrun_facts::api_route::virtual_ip::{may_hold_address, runs_keepalived};
use kopsrun_facts::host::{has_path, list_addresses};
use kopsrun_state::{ClusterHost, PlanResult};
use kopsrun_step_engine::step::StepDefinition;
use kopsrun_step_engine::tagged_playbook::vars;
use kopsrun_step_engine::{OperationError, RunContext, SharedStep, StepCheck};
use std::sync::Arc;
use std::time::Duration;

const PAUSE: Duration = Duration::from_secs(1);
/// The time limit of a failover. kube-vip's lease lasts 15 s, VRRP takes 4 s.
const FAILOVER_LIMIT: Duration = Duration::from_secs(30);

pub(super) struct AddressHandOver {
    pub(super) leaving: String,
    /// The nodes that reach the API at an address that is not a control-plane node's own.
    pub(super) clients: Vec<NodeRoute>,
    pub(super) cx: RunContext,
}

/// Returns the handover of the virtual IP. Returns `None` if no node uses such an address, or if
/// `leaving` is unreachable or has neither keepalived nor kube-vip.
pub(super) fn plan_handover(
    cx: &RunContext,
    leaving: ClusterHost<'_>,
    mut clients: Vec<NodeRoute>,
) -> PlanResult<Option<Arc<AddressHandOver>>> {
    clients.retain(|route| route.is_external(&cx.site));
    if clients.is_empty()
        || leaving.why_unreachable()?.is_some()
        || !leaving.has_virtual_ip_setup()?
    {
        return Ok(None);
    }
    Ok(Some(Arc::new(AddressHandOver {
        cx: cx.clone(),
        leaving: leaving.name.to_owned(),
        clients,
    })))
}

pub(super) fn step(handover: &Arc<AddressHandOver>) -> SharedStep {
    StepDefinition::new("virtual-address", check, run)
        .title(format!("Move the virtual IP off {}", handover.leaving))
        .sentence("stop keepalived or kube-vip on it, and wait until another node takes over")
        .undo(undo)
        .bind_context(handover)
}

/// Checks that the leaving node no longer has the virtual IP, and that all clients reach an API
/// server. The inner error says which of the two is not true yet.
async fn is_moved(handover: &AddressHandOver) -> Result<Result<(), String>, OperationError> {
    let site = &handover.cx.site;
    let own = list_addresses(&site.host(&handover.leaving).await?).await?;
    for route in &handover.clients {
        if let Some(address) = route.targets.iter().find(|address| own.contains(address)) {
            return Ok(Err(format!("it still has {address}")));
        }
        if !route.answers(site).await {
            return Ok(Err(format!("{} can't reach an API server", route.host)));
        }
    }
    Ok(Ok(()))
}

async fn check(handover: &AddressHandOver) -> Result<StepCheck, OperationError> {
    let leaving = handover.cx.site.host(&handover.leaving).await?;
    let is_done = !may_hold_address(&leaving).await? && is_moved(handover).await?.is_ok();
    Ok(StepCheck::done_if(
        is_done,
        "another node has the virtual IP",
    ))
}

pub(super) async fn stop(cx: &RunContext, host: &str) -> Result<(), OperationError> {
    cx.step_file(STEP_FILE)
        .run(host, "stop-vip", vars([]))
        .await
}

async fn run(handover: &AddressHandOver) -> Result<(), OperationError> {
    stop(&handover.cx, &handover.leaving).await?;
    let on_timeout = |why| {
        OperationError::new(format!(
            "no node took over the virtual IP from {}: {why}",
            handover.leaving
        ))
        .hint("set up keepalived or kube-vip on another control-plane node")
        .hint("kopsrun only stops keepalived.service and the kube-vip static pod: stop any other setup by hand")
    };
    handover
        .cx
        .wait()
        .until(
            "another node to take the virtual IP",
            PAUSE,
            FAILOVER_LIMIT,
            || is_moved(handover),
            on_timeout,
        )
        .await
}

async fn undo(handover: &AddressHandOver) -> Result<String, OperationError> {
    let step_file = handover.cx.step_file(STEP_FILE);
    step_file
        .run(&handover.leaving, "start-vip", vars([]))
        .await?;
    Ok(format!(
        "{} can hold the virtual IP again",
        handover.leaving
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

    async fn check(&self) -> Result<StepCheck, OperationError> {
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

    async fn run(&self) -> Result<(), OperationError> {
        let step_file = self.cx.step_file(STEP_FILE);
        step_file
            .run(&self.host, "start-keepalived", vars([]))
            .await
    }
}
