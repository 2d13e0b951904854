//! `kopsrun node unfence`: powers the machine on, and removes the out-of-service taint from its
//! node once the kubelet is back.

use super::fence_node::find_node;
use crate::Operation;
use kopsrun_cluster::kube::{Node, is_ready};
use kopsrun_facts::connections::RunConnections;
use kopsrun_facts::etcd::host_members;
use kopsrun_facts::fence::{HostPower, has_device, is_out_of_service};
use kopsrun_facts::node;
use kopsrun_state::{ClusterState, PlanOutcome, PlanResult};
use kopsrun_step_engine::hint::suggest_command;
use kopsrun_step_engine::report::{OperationReport, OperationStop};
use kopsrun_step_engine::step::StepDefinition;
use kopsrun_step_engine::{
    OperationError, OperationPlan, PlanPart, RunContext, StepCheck, StepsEnd, groups,
};
use kopsrun_steps::fence::release_pods::{FencedNode, clear_out_of_service};
use kopsrun_steps::fence::{PowerTarget, switch_power};
use kopsrun_steps::lock_cluster;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;

/// The time limit for the node to become Ready. A server's firmware alone may take ten minutes.
const BOOT_LIMIT: Duration = Duration::from_mins(20);
const PAUSE: Duration = Duration::from_secs(1);

/// Options of `node unfence`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct UnfenceOptions {
    /// The host, as the inventory names it.
    pub node: String,
}

struct PowerOnContext {
    cx: RunContext,
    host: String,
    node: Option<Node>,
}

pub(crate) struct UnfenceFindings {
    /// The power device, or `None` if the host has no `fence` variable and was powered on by hand.
    power: Option<Arc<PowerOnContext>>,
    /// The node of the host, or `None` if it has none.
    node: Option<Arc<FencedNode>>,
}

impl Operation for UnfenceOptions {
    type Facts = UnfenceFindings;

    const CAN_RESUME: bool = false;
    const CHANGES_HOSTS: bool = false;
    const WATCHES_KUBERNETES: bool = false;

    fn command(&self) -> &'static str {
        "node unfence"
    }

    /// Releases the lock again before the boot, which takes long: another node may have to be fenced
    /// meanwhile. So the lock only shows that no run is removing this node right now.
    async fn prepare(&self, cx: &RunContext) -> Result<(), OperationStop> {
        lock_cluster(cx).await?;
        cx.unlock_cluster().await;
        Ok(())
    }

    fn decide(&self, cx: &RunContext, state: &ClusterState) -> PlanResult<Self::Facts> {
        let site = &cx.site;
        let host = &self.node;
        let node = find_node(site, host, state)?;

        let belongs = if groups::is_member(site, host) {
            host_members::find_member(site, state.etcd()?, host).is_some()
        } else {
            node.is_some()
        };
        if !belongs {
            return Err(OperationError::new(format!(
                "{host} is no longer a part of the cluster, and would start with its old data"
            ))
            .hint(
                suggest_command("reinstall its machine, then", "kopsrun replace-node")
                    .value(&host)
                    .words("--accept-new-host-key")
                    .value(&host),
            )
            .into());
        }

        let mut power = None;
        if has_device(site, host) {
            state.host(host).fence_device(node.as_ref())?;
            power = Some(Arc::new(PowerOnContext {
                cx: cx.clone(),
                host: host.clone(),
                node: node.clone(),
            }));
        } else {
            let hint = format!("{host} has no variable `fence`, so power it on by hand first");
            let reachable = state.host(host).require_reachable();
            reachable.map_refusals(|why| why.hint(&hint))?;
        }

        let node = node.map(|node| {
            Arc::new(FencedNode {
                cx: cx.clone(),
                name: node::name(&node).to_owned(),
            })
        });
        Ok(UnfenceFindings { power, node })
    }

    fn lock_controller(
        &self,
        _: &RunContext,
    ) -> Result<Vec<kopsrun_journal::FileLock>, OperationStop> {
        Ok(Vec::new())
    }

    fn plan(
        &self,
        _: &RunContext,
        UnfenceFindings { power, node }: &Self::Facts,
    ) -> Result<OperationPlan, OperationStop> {
        let host = &self.node;
        let power_on = StepDefinition::once("power-on", power_on)
            .title(format!("Power on {host}"))
            .sentence("switch the power on, and wait until the device reports it");
        let untaint = StepDefinition::new("in-service", check_in_service, return_to_service)
            .title(format!("Put {host} back into service"))
            .sentence("wait until its kubelet reports Ready, then remove the out-of-service taint");
        let steps =
            PlanPart::from_steps(power.as_ref().map(|context| power_on.bind_context(context)))
                .ends_with(node.as_ref().map(|context| untaint.bind_context(context)));
        Ok(OperationPlan::new(format!("Unfence {host}"), steps))
    }

    async fn report(
        &self,
        _: &RunContext,
        facts: &Self::Facts,
        ended: StepsEnd,
    ) -> Result<OperationReport, OperationStop> {
        let state = if facts.node.is_some() {
            "Ready, without the out-of-service taint"
        } else {
            "powered on"
        };
        Ok(ended
            .into_report_without_resume(OperationReport::done(format!("{} is {state}", self.node))))
    }
}

async fn power_on(
    PowerOnContext { cx, host, node }: &PowerOnContext,
) -> Result<String, OperationError> {
    let power = HostPower::require(&cx.site, host, node.as_ref())?;
    switch_power(cx, &power, PowerTarget::On).await?;
    Ok(format!("{} reports on", power.device_name()))
}

async fn check_in_service(node: &FencedNode) -> Result<StepCheck, OperationError> {
    let current = node.cx.kube().await?.node(&node.name).await?;
    Ok(StepCheck::done_if(
        current.is_some_and(|current| is_ready(&current) && !is_out_of_service(&current)),
        "",
    ))
}

async fn return_to_service(FencedNode { cx, name }: &FencedNode) -> Result<(), OperationError> {
    let kube = cx.kube().await?;
    // A node stays Ready for most of a minute after its machine has stopped. Only a new heartbeat
    // shows that it is back.
    let before = kube.heartbeat(name).await?;
    let probe = async || {
        let is_back = kube
            .heartbeat(name)
            .await
            .is_ok_and(|current| current != before)
            && kube.node(name).await?.as_ref().is_some_and(is_ready);
        Ok(if is_back { Ok(()) } else { Err(String::new()) })
    };
    let on_timeout = |_| {
        OperationError::new(format!("{name} is not Ready, so it keeps its taint"))
            .hint("look at the machine's console and its network")
    };
    cx.wait()
        .until(
            &format!("the kubelet of {name}"),
            PAUSE,
            BOOT_LIMIT,
            probe,
            on_timeout,
        )
        .await?;
    clear_out_of_service(kube, name).await
}
