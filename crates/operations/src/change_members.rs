//! `etcd add`, `etcd remove`, `etcd defrag` and the other single changes of a running etcd.

use crate::Operation;
use kopsrun_facts::connections::RunConnections;
use kopsrun_facts::etcd::status::{self, EtcdAccess};
use kopsrun_journal::RunEnd;
use kopsrun_state::{ClusterState, PlanResult, StateReader};
use kopsrun_step_engine::PlanImpact;
use kopsrun_step_engine::hint::suggest_command;
use kopsrun_step_engine::report::{OperationReport, OperationStop};
use kopsrun_step_engine::step::StepDefinition;
use kopsrun_step_engine::{OperationPlan, PlanPart, RunContext, StepsEnd};
use kopsrun_steps::members::{self, CheckedChange, MemberChange};
use std::sync::Arc;

impl Operation for MemberChange {
    type Facts = Arc<CheckedChange>;

    /// A member name may refer to another member by the time of a `resume`.
    const CAN_RESUME: bool = false;
    const CHANGES_HOSTS: bool = false;
    /// These changes repair a broken etcd, so they must not depend on Kubernetes.
    const WATCHES_KUBERNETES: bool = false;

    fn command(&self) -> &'static str {
        match self {
            Self::Add(_) => "etcd add",
            Self::Remove(_) | Self::RemoveCorrupt(_) => "etcd remove",
            Self::Promote(_) => "etcd promote",
            Self::MoveLeader(_) => "etcd move-leader",
            Self::Defragment { .. } => "etcd defrag",
            Self::Compact { .. } => "etcd compact",
            Self::Reclaim {} => "etcd reclaim",
            Self::Disarm { .. } => "etcd disarm",
        }
    }

    async fn prepare(&self, cx: &RunContext) -> Result<(), OperationStop> {
        let etcd = cx.etcd().await?;
        status::warn_of_closed_hosts(&EtcdAccess::new(etcd).list_closed(), cx);

        // Without a quorum, the request for the lock would fail only after its long timeout.
        let mut reader = StateReader::new(cx);
        tokio::select! {
            Ok(_) = etcd.members() => {}
            checked = reader.decide(|state| Ok(members::check_quorum(state.etcd()?)?)) => checked?,
        }
        let Err(stop) = cx.lock_etcd(etcd).await else {
            return Ok(());
        };

        // During an alarm etcd accepts no writes, so the lock can't be taken.
        if matches!(stop, OperationStop::Refused(_)) && self.leads_out_of_alarm() {
            let has_alarm = reader.decide(|state| Ok(!state.etcd()?.alarms.is_empty()));
            if has_alarm.await? {
                return Ok(());
            }
        }

        // A change that is refused, or is not needed, would not have used the lock.
        reader.decide(|state| self.decide(cx, state)).await?;
        Err(stop)
    }

    fn decide(&self, cx: &RunContext, state: &ClusterState) -> PlanResult<Self::Facts> {
        members::decide(cx, self, state).map(Arc::new)
    }

    fn plan(&self, _: &RunContext, facts: &Self::Facts) -> Result<OperationPlan, OperationStop> {
        let step = StepDefinition::once("change-etcd", CheckedChange::run)
            .title(self.title())
            .sentence("check the quorum rules again, then make the change");
        let mut part = PlanPart::new(facts.notes.clone(), vec![step.bind_context(facts)]);
        if matches!(self, Self::Defragment { .. } | Self::Reclaim {}) {
            let pause = "a member does not answer while it is defragmented";
            part.notes.push(PlanImpact::Downtime.describe(pause));
        }
        Ok(OperationPlan::new(self.title(), part))
    }

    async fn report(
        &self,
        _: &RunContext,
        facts: &Self::Facts,
        ended: StepsEnd,
    ) -> Result<OperationReport, OperationStop> {
        Ok(match ended.failure {
            None => OperationReport::done(facts.result.get().cloned().unwrap_or_default())
                .hints(matches!(self, Self::Promote(_)).then(|| {
                suggest_command(
                    "the API servers use it only when their --etcd-servers names it; to check that",
                    "kopsrun doctor",
                )
            }))
            .hints(matches!(self, Self::Remove(_)).then_some(
                "its machine keeps the etcd data and the keys: wipe it, unless it gets a new member",
            )),
            Some((_, why)) if ended.end == RunEnd::Interrupted => {
                OperationReport::from_interruption(why)
            }
            Some((_, why)) => OperationReport::failed(why),
        })
    }
}
