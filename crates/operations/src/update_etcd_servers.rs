//! A part of `recover`: updates the API servers whose list of etcd members is out of date.

use crate::Operation;
use kopsrun_facts::connections::RunConnections;
use kopsrun_state::{ClusterState, PlanOutcome, PlanResult};
use kopsrun_step_engine::PlanImpact;
use kopsrun_step_engine::report::{OperationReport, OperationStop};
use kopsrun_step_engine::{OperationPlan, PlanPart, RunContext, StepsEnd};
use kopsrun_steps::update_apiservers::UpdateApiServers;
use serde::{Deserialize, Serialize};

/// Options of `update etcd-servers`. There are none.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct EtcdServersOptions {}

impl Operation for EtcdServersOptions {
    type Facts = UpdateApiServers;

    fn command(&self) -> &'static str {
        "update etcd-servers"
    }

    async fn prepare(&self, cx: &RunContext) -> Result<(), OperationStop> {
        cx.lock_etcd(cx.etcd().await?).await?;
        Ok(())
    }

    fn decide(&self, cx: &RunContext, state: &ClusterState) -> PlanResult<Self::Facts> {
        // A failure of the etcd for events must not block the repair of the main list.
        let has_events_etcd = match state.events_etcd().attempt()? {
            Ok(None) => false,
            Ok(Some(view)) if !view.stale => true,
            _ => {
                let text = "--etcd-servers-overrides is not checked: the etcd for events is unreachable or has no quorum";
                state.warn(None, text);
                false
            }
        };

        Ok(UpdateApiServers {
            cx: cx.clone(),
            without: None,
            with: None,
            has_new_address: false,
            has_events_etcd,
        })
    }

    fn plan(&self, _: &RunContext, facts: &Self::Facts) -> Result<OperationPlan, OperationStop> {
        let part = PlanPart::from_steps([facts.clone().step()])
            .with_notes([PlanImpact::Restart.describe("the API servers, one at a time")])
            .with_time(3);
        Ok(OperationPlan::new(
            "Give the API servers the current etcd members",
            part,
        ))
    }

    async fn report(
        &self,
        cx: &RunContext,
        _: &Self::Facts,
        ended: StepsEnd,
    ) -> Result<OperationReport, OperationStop> {
        let done =
            OperationReport::done("the API servers that could be read name all etcd members");
        Ok(ended.into_report(cx, done, "API servers that were finished keep the new list"))
    }
}
