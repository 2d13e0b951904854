//! Has a cloud replace the machine of a node. That takes minutes, during which the cloud, the API
//! server and this daemon may each be unavailable for a while.

use super::{MAX_CLOUD_PAUSE, RemediationTarget, Remediator, describe_machine};
use crate::clouds::{CloudMachine, CloudProvider, PowerState, ReplacementStage};
use crate::policy::{ActionResult, FleetState};
use crate::settings::StepKind;
use jiff::{SignedDuration, Timestamp};
use kopsrun_cluster::kube::{is_ready, machine_id};
use kopsrun_step_engine::OperationError;
use serde_json::Value;
use std::fmt::Display;
use std::time::Duration;
use tokio::time::sleep;

const SHORT_PAUSE: Duration = Duration::from_secs(1);

/// The state of a replacement that is ordered from a cloud.
struct ReplacementRequest {
    machine: CloudMachine,
    /// The cloud's reference to this replacement, which is passed back with each request.
    ticket: Option<Value>,
    /// True if the latest ticket is stored. Until then the cloud gets no further request, because
    /// another daemon would order a second replacement.
    is_kept: bool,
    /// True if the cloud has acted on a ticket, so that the order can't be cancelled.
    is_sent: bool,
    /// True if the cloud was blocked or unreachable before the order, so the guards' data is stale.
    has_waited: bool,
    /// The cloud's last status or error, as a suffix for the timeout message.
    waits_for: String,
}

/// The cloud is available again after a wait and has no order yet, so the guards must run again.
struct GuardsAreOld;

impl ReplacementRequest {
    /// Advances the replacement and returns its stage, or `None` if the cloud can't be asked now.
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
                self.waits_for = format!(": {why}");
                self.has_waited = true;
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
            // The cloud may be unreachable for a while. The ticket stays valid.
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
    ) -> Result<ActionResult, OperationError> {
        let cloud = self.cloud(cloud)?;
        let kube = &self.healing_store.kube;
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
            // A node that has recovered during a long wait for the cloud keeps its machine.
            if !was_ready
                && let Ok(Some(current)) = kube.node(sick_node.name).await
                && is_ready(&current)
            {
                return Ok(ActionResult::Done);
            }

            // After the order is sent, only a pause stops further requests to the cloud.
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
                let name = cloud.name();
                let waits_for = &order.waits_for;
                let why = format!("{name} did not replace the machine within {limit:#}{waits_for}");
                return Ok(ActionResult::Failed(why));
            }
            // Poll often at first: some clouds are fast, and `exec` programs are even faster.
            let waited = Timestamp::now().duration_since(begin);
            let pause = Duration::try_from(waited / 4).unwrap_or_default();
            sleep(pause.clamp(SHORT_PAUSE, MAX_CLOUD_PAUSE)).await;
        }

        // Delete the old Node only now, when the cloud can confirm that its machine is powered off.
        // A new machine may already have taken over the name and the Node, which must then stay.
        let current = retry_until_stored(|| kube.node(sick_node.name)).await;
        let is_old = current.is_some_and(|current| {
            current.metadata.uid == uid
                && machine_id(&current).use_for_this_node_only()
                    == order.machine.machine_id.as_deref()
        });
        let power = cloud.power(&order.machine);
        if is_old && matches!(power.await, Ok(PowerState::Missing | PowerState::Stopped)) {
            retry_until_stored(|| kube.delete_node(sick_node.name)).await;
        }
        Ok(ActionResult::Replaced)
    }

    /// Removes the stored ticket, so that the next attempt is a new order. With the old ticket, the
    /// cloud would report that the replacement is done.
    pub(super) async fn forget(&self, sick_node: &RemediationTarget<'_>) {
        let change = |fleet_state: &mut FleetState| {
            if let Some(slot) = fleet_state.slots.get_mut(sick_node.name) {
                slot.ticket = None;
            }
        };
        retry_until_stored(|| self.healing_store.update(change)).await;
    }

    /// Stores a new ticket in the fleet state. If that fails, the next call tries again.
    async fn store_ticket(
        &self,
        sick_node: &RemediationTarget<'_>,
        order: &mut ReplacementRequest,
    ) {
        if order.is_kept {
            return;
        }
        let Some(ticket) = &order.ticket else {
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

/// Retries a request until it succeeds, because the API server may be down while a machine is
/// replaced. Only the time limit of the action ends the retries.
pub(super) async fn retry_until_stored<T, E: Display, F: Future<Output = Result<T, E>>>(
    ask: impl Fn() -> F,
) -> T {
    loop {
        match ask().await {
            Ok(answer) => return answer,
            Err(error) => tracing::warn!("the replacement is waiting for the API server: {error}"),
        }
        sleep(MAX_CLOUD_PAUSE).await;
    }
}
