//! `kopsrun node fence`. `recover` and `heal` run it too.

use crate::engine::report::{OperationReport, OperationStop};
use crate::engine::{Operation, OperationPlan, PlanPart, RunContext, StepFailure, StepsEnd};
use crate::facts::addresses;
use crate::facts::fence::HostPower;
use crate::facts::node;
use crate::steps::fence::{self, HostFence};
use crate::steps::lock_cluster;
use kopsrun_cluster::kube::{KubeClient, Node};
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

/// Returns a client and the host's node, or `None` if the inventory has no Kubernetes or the host
/// is not a node.
pub(super) async fn read_node(
    cx: &RunContext,
    host: &str,
) -> Result<Option<(KubeClient, Node)>, StepFailure> {
    let Some(kube) = node::open_if_there(&cx.site).await? else {
        return Ok(None);
    };
    let nodes = addresses::read_nodes_of_hosts(&cx.site, &kube, &[host.to_owned()]).await?;
    node::refuse_contested(&cx.site, &nodes, host)?;
    Ok(node::find(&cx.site, &nodes, host).map(|found| (kube, found.clone())))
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

    async fn observe(&self, cx: &RunContext) -> Result<Self::Facts, OperationStop> {
        let host = &self.node;
        let mut found = None;
        if !self.is_cluster_down {
            found = read_node(cx, host)
                .await
                .map_err(|why| why.hint("if the cluster is down: kopsrun recover --plan"))?;
            lock_cluster(cx).await?;
        }

        let node = found.as_ref().map(|(_, node)| node);
        let power = HostPower::require(&cx.site, host, node)?;
        fence::require_own_device(&cx.site, host)?;
        if !self.is_cluster_down {
            fence::check_live_quorum(cx, host).await?;
        }

        let device = power
            .read_device()
            .await
            .map_err(|why| OperationReport::failed(why).hint(self.advise_by_hand()))?;
        let cx = found
            .as_ref()
            .map_or_else(|| cx.clone(), |(kube, _)| cx.with_kube(kube));
        Ok(HostFence::new(
            &cx,
            host,
            node,
            device,
            self.is_cluster_down,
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
                .then(|| format!("to bring it back: kopsrun node unfence {host}")),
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
    fn advise_by_hand(&self) -> String {
        let host = &self.node;
        let next = if self.is_cluster_down {
            format!("kopsrun recover --fenced {host}")
        } else {
            format!(
                "kopsrun node taint {host} node.kubernetes.io/out-of-service=nodeshutdown:NoExecute"
            )
        };
        format!("{host} is NOT fenced; if you power it off by hand, then: {next}")
    }
}
