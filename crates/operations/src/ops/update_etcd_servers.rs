//! A part of `recover`: updates the API servers whose list of etcd members is out of date.

use crate::engine::report::{OperationReport, OperationStop};
use crate::engine::{Operation, OperationPlan, PlanPart, RunContext, StepsEnd};
use crate::facts::etcd::status;
use crate::steps::update_apiservers::UpdateApiServers;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// Options of `update etcd-servers`. There are none.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct EtcdServersOptions {}

impl Operation for EtcdServersOptions {
    type Facts = UpdateApiServers;

    fn command(&self) -> &'static str {
        "update etcd-servers"
    }

    async fn observe(&self, cx: &RunContext) -> Result<Self::Facts, OperationStop> {
        let etcd = Arc::new(status::open(&cx.site).await?.0);
        cx.lock_etcd(&etcd).await?;
        Ok(UpdateApiServers {
            cx: cx.with_etcd(etcd, None),
            without: None,
            with: None,
            has_new_address: false,
        })
    }

    fn plan(&self, _: &RunContext, facts: &Self::Facts) -> Result<OperationPlan, OperationStop> {
        let part = PlanPart::from_steps([facts.clone().step()]);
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
        let done = OperationReport::done("the reachable API servers name all etcd members");
        Ok(ended.into_report(cx, done, "API servers that were finished keep the new list"))
    }
}
