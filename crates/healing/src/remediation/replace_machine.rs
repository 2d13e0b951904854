//! A cloud puts another machine in the place of a node's. It takes minutes, and the cloud, the API server and this daemon may each be
//! away for a while meanwhile.

use super::{CLOUD, RemediationTarget, Remediator, describe_machine};
use crate::clouds::{CloudMachine, CloudProvider, PowerState, ReplacementStage};
use crate::policy::{ActionResult, FleetState};
use crate::settings::StepKind;
use jiff::{SignedDuration, Timestamp};
use kopsrun_cluster::kube::{is_ready, machine_id};
use kopsrun_operations::engine::StepFailure;
use serde_json::Value;
use std::fmt::Display;
use std::time::Duration;
use tokio::time::sleep;

const SOON: Duration = Duration::from_secs(1);

/// What the cloud was asked for.
struct ReplacementRequest {
    machine: CloudMachine,
    /// What it wants to be reminded of.
    ticket: Option<Value>,
    /// The ticket is written down. Until then the cloud does nothing more: another daemon would order a second time.
    is_kept: bool,
    /// The cloud has acted on a ticket, so the order can't be called back.
    is_sent: bool,
    /// The cloud was closed or away, so what the guards have seen is old.
    has_waited: bool,
    /// The last that was heard of it.
    waits_for: String,
}

/// The cloud is ready after a wait, and nothing was ordered yet.
struct GuardsAreOld;

impl ReplacementRequest {
    /// How far the cloud is; none: it can't be asked now.
    async fn poll_replacement(
        &mut self,
        cloud: &dyn CloudProvider,
    ) -> Option<Result<ReplacementStage, GuardsAreOld>> {
        let closed = match self.ticket {
            Some(_) => Ok(None),
            None => cloud.blocking_reason().await,
        };
        let asked = match closed {
            Ok(None) if self.has_waited => return Some(Err(GuardsAreOld)),
            Ok(None) if self.is_kept => cloud.replace(&self.machine, self.ticket.as_ref()).await,
            Ok(None) => return None,
            Ok(Some(why)) => {
                (self.waits_for, self.has_waited) = (format!(": {why}"), true);
                return None;
            }
            Err(error) => Err(error),
        };
        match asked {
            Ok(progress) => {
                self.is_sent |= self.ticket.replace(progress.ticket).is_some();
                self.is_kept = false;
                if let ReplacementStage::Going(what) = &progress.state {
                    self.waits_for = format!(": {what}");
                }
                Some(Ok(progress.state))
            }
            // The cloud may be away for a while; the ticket holds.
            Err(error) => {
                self.waits_for = format!(": {error}");
                self.has_waited = self.ticket.is_none();
                None
            }
        }
    }
}

impl Remediator {
    pub(super) async fn replace(
        &self,
        sick_node: &RemediationTarget<'_>,
        cloud: &str,
        limit: SignedDuration,
    ) -> Result<ActionResult, StepFailure> {
        let (cloud, kube) = (self.cloud(cloud)?, &self.healing_store.kube);
        let fleet_state = retry_until_stored(|| self.healing_store.fleet_state()).await;
        let slot = fleet_state.slots.get(sick_node.name);
        let node = retry_until_stored(|| kube.node(sick_node.name)).await;
        let was_ready = node.as_ref().is_some_and(is_ready);
        let uid = node.as_ref().and_then(|node| node.metadata.uid.clone());
        let without_node = || CloudMachine {
            node: sick_node.name.to_owned(),
            ..CloudMachine::default()
        };
        let mut order = ReplacementRequest {
            machine: node.as_ref().map_or_else(without_node, describe_machine),
            ticket: slot.and_then(|slot| slot.ticket.clone()),
            is_kept: true,
            is_sent: false,
            has_waited: false,
            waits_for: String::new(),
        };
        let begin = Timestamp::now();
        loop {
            // The cloud may have been away for long: a node that came back keeps its machine.
            if !was_ready
                && let Ok(Some(now)) = kube.node(sick_node.name).await
                && is_ready(&now)
            {
                return Ok(ActionResult::Done);
            }
            // Once the order is sent, only a pause holds up the cloud's further calls.
            let objection = match (order.is_kept, order.is_sent) {
                (false, _) => None,
                (true, true) => self.find_pause(sick_node).await,
                (true, false) => self.find_objection(sick_node, StepKind::Replace).await,
            };
            if let Some(objection) = objection {
                return Ok(objection);
            }
            match order.poll_replacement(cloud.as_ref()).await {
                Some(Err(GuardsAreOld)) => {
                    return Ok(ActionResult::Deferred(format!(
                        "{} is ready now, and the guards are checked again",
                        cloud.name()
                    )));
                }
                Some(Ok(ReplacementStage::Done(_))) => break,
                Some(Ok(ReplacementStage::Failed(why))) => return Ok(ActionResult::Failed(why)),
                Some(Ok(ReplacementStage::Going(_))) | None => {
                    self.store_ticket(sick_node, &mut order).await;
                }
            }
            if Timestamp::now().duration_since(begin) > limit {
                let (name, waits_for) = (cloud.name(), &order.waits_for);
                let why = format!("{name} did not replace the machine within {limit:#}{waits_for}");
                return Ok(ActionResult::Failed(why));
            }
            // Often at first: some clouds are quick, and programs that stand for one are quicker.
            let waited = Timestamp::now().duration_since(begin);
            let pause = Duration::try_from(waited / 4).unwrap_or_default();
            sleep(pause.clamp(SOON, CLOUD)).await;
        }
        // Only now: before, nobody could have said that the machine is off. A new machine may have taken the old name, and its object.
        let now = retry_until_stored(|| kube.node(sick_node.name)).await;
        let is_old = now.is_some_and(|now| {
            now.metadata.uid == uid
                && machine_id(&now).take_for_own_node() == order.machine.machine_id.as_deref()
        });
        let power = cloud.power(&order.machine);
        if is_old && matches!(power.await, Ok(PowerState::Missing | PowerState::Stopped)) {
            retry_until_stored(|| kube.delete_node(sick_node.name)).await;
        }
        Ok(ActionResult::Replaced)
    }

    /// The next try is another order: with the old ticket the cloud would say that all is done.
    pub(super) async fn forget(&self, sick_node: &RemediationTarget<'_>) {
        let change = |fleet_state: &mut FleetState| {
            if let Some(slot) = fleet_state.slots.get_mut(sick_node.name) {
                slot.ticket = None;
            }
        };
        retry_until_stored(|| self.healing_store.update(change)).await;
    }

    /// Writes the ticket down. The API server may be away: then later.
    async fn store_ticket(
        &self,
        sick_node: &RemediationTarget<'_>,
        order: &mut ReplacementRequest,
    ) {
        let (false, Some(ticket)) = (order.is_kept, &order.ticket) else {
            return;
        };
        let change = |fleet_state: &mut FleetState| {
            let slot = fleet_state
                .slots
                .entry(sick_node.name.to_owned())
                .or_default();
            slot.ticket = Some(ticket.clone());
            slot.record = Some(sick_node.record.clone());
        };
        match self.healing_store.update(change).await {
            Ok(()) => order.is_kept = true,
            Err(why) => {
                tracing::warn!("cannot save the state of the replacement, will retry: {why}");
            }
        }
    }
}

/// The API server may be away while a machine is replaced. The time that the act has ends this.
pub(super) async fn retry_until_stored<T, E: Display, F: Future<Output = Result<T, E>>>(
    ask: impl Fn() -> F,
) -> T {
    loop {
        match ask().await {
            Ok(answer) => return answer,
            Err(error) => tracing::warn!("the replacement is waiting for the API server: {error}"),
        }
        sleep(CLOUD).await;
    }
}
