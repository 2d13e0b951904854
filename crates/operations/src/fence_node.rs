//! `kopsrun node fence`. `recover` and `heal` run it too.

use crate::Operation;
use kopsrun_cluster::kube::Node;
use kopsrun_facts::node;
use kopsrun_state::{ClusterState, PlanChecks, PlanOutcome, PlanResult};
use kopsrun_step_engine::cluster_site::ClusterSite;
use kopsrun_step_engine::hint::{OperatorHint, suggest_command};
use kopsrun_step_engine::report::{OperationReport, OperationStop};
use kopsrun_step_engine::{OperationError, OperationPlan, PlanPart, RunContext, StepsEnd};
use kopsrun_steps::fence::{self, HostFence, QuorumStatus};
use kopsrun_steps::lock_cluster;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// Options of `node fence`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct FenceOptions {
    /// The host, as the inventory names it.
    pub node: String,
    /// Don't use Kubernetes, because etcd has no quorum.
    pub is_cluster_down: bool,
}

/// Returns the host's node, or `None` if the inventory has no Kubernetes or the host is not a node.
pub(super) fn find_node(
    site: &ClusterSite,
    host: &str,
    state: &ClusterState,
) -> PlanResult<Option<Node>> {
    if !state.has_kubernetes()? {
        return Ok(None);
    }
    let nodes = state.nodes_of_hosts(&[host.to_owned()])?;
    node::refuse_contested(site, &nodes, host)?;
    Ok(node::find(site, &nodes, host).cloned())
}

fn advise_recovery(why: OperationError) -> OperationError {
    why.hint(suggest_command(
        "if the cluster is down",
        "kopsrun recover --plan",
    ))
}

impl Operation for FenceOptions {
    type Facts = Arc<HostFence>;

    /// A resumed run could come days later, when the machine is healthy again.
    const CAN_RESUME: bool = false;
    const CHANGES_HOSTS: bool = false;
    const WATCHES_KUBERNETES: bool = false;

    fn command(&self) -> &'static str {
        "node fence"
    }

    async fn prepare(&self, cx: &RunContext) -> Result<(), OperationStop> {
        if self.is_cluster_down {
            return Ok(());
        }
        // Without a quorum, the lock is the first thing that fails.
        lock_cluster(cx).await.map_err(|stop| match stop {
            OperationStop::Refused(why) => OperationStop::Refused(advise_recovery(why)),
            stop => stop,
        })
    }

    fn decide(&self, cx: &RunContext, state: &ClusterState) -> PlanResult<Self::Facts> {
        let host = state.host(&self.node);
        let mut node = None;
        let mut quorum = Ok(());
        if !self.is_cluster_down {
            node = find_node(&cx.site, host.name, state).map_refusals(advise_recovery)?;
            quorum = fence::check_quorum(cx, host.name, state);
        }
        PlanChecks::default()
            .and(&host.require_fence_settings())
            .and(&fence::require_own_device(&cx.site, host.name))
            .and(&quorum)
            .finish()?;

        let device = host.fence_device(node.as_ref()).attempt()?;
        let device =
            device.map_err(|why| OperationReport::failed(why).hint(self.advise_by_hand()))?;
        let quorum_status = if self.is_cluster_down {
            QuorumStatus::Lost
        } else {
            QuorumStatus::Intact
        };
        Ok(HostFence::new(
            cx,
            host.name,
            node.as_ref(),
            device.clone(),
            quorum_status,
        ))
    }

    fn plan(&self, _: &RunContext, fence: &Self::Facts) -> Result<OperationPlan, OperationStop> {
        Ok(OperationPlan::new(
            format!("Fence {}", self.node),
            PlanPart::from_notes(fence.list_notes()).followed_by(fence.plan_part()),
        ))
    }

    async fn report(
        &self,
        _: &RunContext,
        fence: &Self::Facts,
        ended: StepsEnd,
    ) -> Result<OperationReport, OperationStop> {
        let host = &self.node;
        let state = if fence.has_node() {
            "powered off and tainted as out of service"
        } else {
            "powered off"
        };
        let done = OperationReport::done(format!("{host} is {state}")).hints(
            (!self.is_cluster_down)
                .then(|| suggest_command("to bring it back", "kopsrun node unfence").value(&host)),
        );
        let is_on = ended
            .failure
            .as_ref()
            .is_some_and(|(step, _)| step == "power-off");
        Ok(ended
            .into_report_without_resume(done)
            .hints(is_on.then(|| self.advise_by_hand())))
    }
}

impl FenceOptions {
    fn advise_by_hand(&self) -> OperatorHint {
        let host = &self.node;
        let purpose = format!("{host} is NOT fenced; if you power it off by hand, then");
        if self.is_cluster_down {
            return suggest_command(purpose, "kopsrun recover --fenced").value(host);
        }
        suggest_command(purpose, "kopsrun node taint")
            .value(host)
            .words("node.kubernetes.io/out-of-service=nodeshutdown:NoExecute")
    }
}
