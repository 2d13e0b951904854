//! The steps that wait until the old machine is known to be dead. They are in the plan only if
//! another machine has the node's address, but Kubernetes has not marked the node unreachable yet.
//!
//! The old kubelet's Lease ends after 40 s. From then on the new machine may be prepared. The mark
//! comes up to a minute later if the dead machine had the leading controller manager. The cluster
//! is changed only after it, because the driver's baseline must not count the dead node as Ready.

use jiff::Timestamp;
use kopsrun_cluster::kube::{Lease, Node, is_unreachable};
use kopsrun_facts::connections::RunConnections;
use kopsrun_facts::node::internal_addresses;
use kopsrun_step_engine::hint::suggest_command;
use kopsrun_step_engine::shown_plan::{WAIT_FOR_LEASE, WAIT_FOR_UNREACHABLE};
use kopsrun_step_engine::step::StepDefinition;
use kopsrun_step_engine::{
    OperationError, PlanEffects, PlanPart, RunContext, SharedStep, StepCheck,
};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The time limit for Kubernetes to notice that a kubelet is gone.
const NOT_READY_LIMIT: Duration = Duration::from_secs(120);
const PAUSE: Duration = Duration::from_millis(500);

struct AwaitedNode {
    cx: RunContext,
    name: String,
}

fn bind_step(step: StepDefinition<AwaitedNode>, cx: &RunContext, node: &str) -> SharedStep {
    step.bind_context(&Arc::new(AwaitedNode {
        cx: cx.clone(),
        name: node.to_owned(),
    }))
}

/// Plans the first wait of the run. The driver reports its failure as a refusal.
pub(super) fn plan_lease_wait(cx: &RunContext, node: &str) -> PlanPart {
    let step = StepDefinition::once(WAIT_FOR_LEASE, wait_for_lease)
        .title(format!("Wait until the Lease of {node} ends"))
        .sentence(format!(
            "the old kubelet of {node} reported recently; if it keeps reporting, stop before any change"
        ));

    PlanPart::from_first_wait(bind_step(step, cx, node)).with_effects(PlanEffects {
        dead_nodes: vec![node.to_owned()],
        ..PlanEffects::default()
    })
}

pub(super) fn plan_unreachable_wait(cx: &RunContext, node: &str) -> PlanPart {
    let step = StepDefinition::new(
        WAIT_FOR_UNREACHABLE,
        check_unreachable,
        wait_for_unreachable,
    )
    .title(format!("Wait until {node} is marked unreachable"))
    .sentence("the cluster is changed only after Kubernetes has noticed the loss");
    PlanPart::from_steps([bind_step(step, cx, node)])
}

impl AwaitedNode {
    async fn is_unreachable(&self) -> Result<bool, OperationError> {
        let node = self.cx.kube().await?.node(&self.name).await?;
        Ok(node.as_ref().is_none_or(is_unreachable))
    }
}

/// Helps to find the old machine. A kubelet with `--node-ip` reports that address even after the
/// machine has moved, so the text doesn't claim that the machine is there.
fn describe_old_machine(node: &Node) -> String {
    let address = internal_addresses(node).use_for_display().next();
    format!(
        "the old machine is still running, and its kubelet reports {}: power it off",
        address.unwrap_or("no address")
    )
}

/// Returns true if the Lease has ended. `unchanged` is the time for which this run has seen it stay
/// the same.
///
/// The Lease has the time of the old machine's clock, which may be wrong. So its age counts only
/// once a renewal was missed: a kubelet renews after a quarter of the duration.
fn has_ended(lease: &Lease, unchanged: Duration, now: Timestamp) -> bool {
    let spec = lease.spec.clone().unwrap_or_default();
    let (Some(renewed), Some(seconds)) = (spec.renew_time, spec.lease_duration_seconds) else {
        return false;
    };
    let duration = Duration::from_secs(seconds.unsigned_abs().into());
    let age = Duration::try_from(now.duration_since(renewed.0)).unwrap_or_default();
    unchanged > duration || age > duration && unchanged > duration / 3
}

async fn wait_for_lease(node: &AwaitedNode) -> Result<String, OperationError> {
    let kube = node.cx.kube().await?;
    let mut wait = node.cx.wait().begin("the old kubelet's Lease to end");
    let mut last_seen = None;
    let mut since = Instant::now();
    // Empty until a renewal shows that the old kubelet is alive.
    let mut old_machine = String::new();

    while let Some(old_node) = kube.node(&node.name).await?
        && !is_unreachable(&old_node)
    {
        // While no API server answers, a living kubelet can't renew either. So the count begins again.
        let lease = kube.lease("kube-node-lease", &node.name).await;
        let lease = lease.unwrap_or_default();
        if lease != last_seen {
            if lease.is_some() && last_seen.is_some() {
                old_machine = describe_old_machine(&old_node);
            }
            last_seen = lease;
            since = Instant::now();
        }
        if let Some(lease) = &last_seen
            && has_ended(lease, since.elapsed(), Timestamp::now())
        {
            break;
        }

        if wait.duration() > NOT_READY_LIMIT {
            let why = format!(
                "the kubelet of {} still reports to the cluster, but not from the machine that the inventory leads to",
                node.name
            );
            return Err(OperationError::new(why).hint(describe_old_machine(&old_node)));
        }
        wait.pause(PAUSE, &old_machine).await?;
    }
    Ok("the old kubelet no longer reports".to_owned())
}

async fn check_unreachable(node: &AwaitedNode) -> Result<StepCheck, OperationError> {
    Ok(StepCheck::done_if(node.is_unreachable().await?, ""))
}

async fn wait_for_unreachable(node: &AwaitedNode) -> Result<(), OperationError> {
    let probe = async || {
        let is_marked = node.is_unreachable().await?;
        Ok(is_marked.then_some(()).ok_or_else(String::new))
    };
    let on_timeout = |_| {
        OperationError::new(format!(
            "Kubernetes has not marked {} unreachable",
            node.name
        ))
        .hint("if the old machine has started again at another address, power it off")
        .hint(suggest_command(
            "otherwise check the controller manager",
            "kopsrun doctor",
        ))
    };

    let what = "the old node to become unreachable";
    let wait = node.cx.wait();
    wait.until(what, PAUSE, NOT_READY_LIMIT, probe, on_timeout)
        .await
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_wrong_clock_does_not_end_the_lease_of_a_living_kubelet() {
        let spec =
            json!({ "renewTime": "2027-01-01T00:00:00.000000Z", "leaseDurationSeconds": 40 });
        let lease = serde_json::from_value(json!({ "spec": spec })).expect("a Lease");
        let has_ended_at = |now: &str, unchanged| {
            let now = now.parse().expect("a time");
            has_ended(&lease, Duration::from_secs(unchanged), now)
        };

        assert!(!has_ended_at("2027-01-01T05:00:00Z", 11));
        assert!(has_ended_at("2027-01-01T00:00:41Z", 14));
        assert!(!has_ended_at("2027-01-01T00:00:39Z", 30));
        assert!(has_ended_at("2026-12-31T00:00:00Z", 41));
    }
}
