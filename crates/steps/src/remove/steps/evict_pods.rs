//! The step that evicts pods, as their PodDisruptionBudgets allow. An undo does not move evicted
//! pods back.

use crate::drain;
use crate::outcome;
use crate::remove::RemoveContext;
use kopsrun_facts::connections::RunConnections;
use kopsrun_facts::placement::list_spreads;
use kopsrun_facts::workloads::workload_name;
use kopsrun_step_engine::step::StepDefinition;
use kopsrun_step_engine::{OperationError, StepCheck};
use std::collections::BTreeSet;
use std::time::Duration;

/// The maximum number of drain attempts. Terminating pods count as gone while their kubelet is
/// unreachable, and count again once it reports: its host may only be rebooting.
const MAX_DRAIN_ATTEMPTS: usize = 5;
/// The minimum time that new pods get to become Ready, however short `--drain-timeout` is.
const MIN_READY_LIMIT: Duration = Duration::from_secs(60);

pub fn step(node: &str) -> StepDefinition<RemoveContext> {
    let sentence = format!("evict the pods from {node}, respecting PodDisruptionBudgets");
    StepDefinition::new("drain", check, run)
        .title(format!("Drain {node}"))
        .sentence(sentence)
}

pub(super) async fn check(removal: &RemoveContext) -> Result<StepCheck, OperationError> {
    let kube = removal.cx.kube().await?;
    let settings = &removal.drain;
    Ok(
        match drain::count_remaining_pods(kube, &removal.node, settings).await? {
            0 => StepCheck::Done("no pods left to evict".to_owned()),
            _ => StepCheck::Needed,
        },
    )
}

async fn run(removal: &RemoveContext) -> Result<(), OperationError> {
    let kube = removal.cx.kube().await?;
    let settings = &removal.drain;
    let pods = settings.survey(kube, &removal.node).await?.evict;
    settings
        .check_before_drain(&removal.cx, &removal.node, &pods)
        .await?;

    let turns = drain::SurgeTurns::default();
    for _ in 0..MAX_DRAIN_ATTEMPTS {
        drain::drain_successors_first(&removal.cx, &removal.node, settings, &turns).await?;
        if drain::count_remaining_pods(kube, &removal.node, settings).await? == 0 {
            break;
        }
    }

    if !removal.is_retired || settings.allow_downtime {
        return Ok(());
    }

    // The plan doesn't know every rule of the scheduler, so wait for the new pods while the node
    // can still take them back. Skip pods with a topology spread: the spread counts the node until
    // it is deleted, so they may stay Pending until then.
    let pods = pods.iter().filter(|pod| list_spreads(pod).next().is_none());
    let names: BTreeSet<_> = pods.filter_map(workload_name).collect();
    let limit = Duration::from_secs(settings.timeout).max(MIN_READY_LIMIT);
    let otherwise = format!("{} is not removed", removal.node);
    outcome::wait_for_workloads(&removal.cx, kube, &names, limit, &otherwise).await
}
