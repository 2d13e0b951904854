//! A part of `recover`: gives the only etcd member and control-plane node the address that its
//! machine has now. No data is replaced, and no other member could take over meanwhile.

mod decide;
mod files;
mod steps;

pub(crate) use decide::{find_only_server, is_change_begun};

use crate::Operation;
use kopsrun_state::{ClusterState, PlanResult};
use kopsrun_step_engine::report::{OperationReport, OperationStop};
use kopsrun_step_engine::{OperationPlan, PlanImpact, RunContext, StepsEnd};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::sync::Arc;

/// The file on the host that lists all addresses of an unfinished change. Once the settings are
/// written, nothing else says which address the workers and the ConfigMaps still have.
const MARK: &str = "/var/lib/kopsrun-address-change";

/// Options of `change address`. There are none, because the inventory has the new address.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AddressOptions {}

pub(crate) struct AddressChange {
    cx: RunContext,
    host: String,
    /// There are several if the address has changed again during an unfinished change.
    former: BTreeSet<String>,
    new: String,
    /// False if the host has only etcd.
    is_control_plane: bool,
    notes: Vec<String>,
}

impl Operation for AddressOptions {
    type Facts = Arc<AddressChange>;

    const WATCHES_KUBERNETES: bool = false;

    fn command(&self) -> &'static str {
        "change address"
    }

    /// Takes no cluster lock, because etcd is down.
    async fn prepare(&self, _: &RunContext) -> Result<(), OperationStop> {
        Ok(())
    }

    fn decide(&self, cx: &RunContext, state: &ClusterState) -> PlanResult<Self::Facts> {
        decide::decide(cx, state).map(Arc::new)
    }

    fn plan(&self, _: &RunContext, facts: &Self::Facts) -> Result<OperationPlan, OperationStop> {
        let restarts =
            PlanImpact::Restart.describe("each kubelet and kube-proxy; pods keep running");
        let part = steps::plan_steps(facts)
            .with_notes(facts.is_control_plane.then_some(restarts))
            .with_notes(facts.notes.clone())
            .without_undo()
            .with_time(2);
        let title = format!("Move {} to its new address {}", facts.host, facts.new);
        Ok(OperationPlan::new(title, part))
    }

    async fn report(
        &self,
        cx: &RunContext,
        facts: &Self::Facts,
        ended: StepsEnd,
    ) -> Result<OperationReport, OperationStop> {
        let AddressChange { host, new, .. } = &**facts;
        let advice =
            format!("put {new} into your own kubeconfigs, and into DNS if they have a name");
        let done = OperationReport::done(format!("{host} serves at {new}"))
            .hints(facts.is_control_plane.then_some(advice));
        Ok(ended.into_report(cx, done, "no data was changed"))
    }
}
