//! Pods leave as their budgets allow. Those that have moved stay where they are, also when the run is undone.

use crate::engine::step::StepDefinition;
use crate::engine::{StepCheck, StepFailure};
use crate::facts::workloads::workload_name;
use crate::steps::drain::{self, placement::list_spreads};
use crate::steps::outcome;
use crate::steps::remove::RemoveContext;
use std::collections::BTreeSet;
use std::time::Duration;

/// Pods that a silent kubelet was asked to end count as gone, and again as there once it speaks: its host may just restart.
const FLAPS: usize = 5;
/// New pods get at least so long to be Ready, however short `--drain-timeout` is.
const START: Duration = Duration::from_secs(60);

pub(crate) fn step(node: &str) -> StepDefinition<RemoveContext> {
    let sentence = format!("evict the pods from {node}, respecting PodDisruptionBudgets");
    StepDefinition::new("drain", check, run)
        .title(format!("Drain {node}"))
        .sentence(sentence)
}

pub(super) async fn check(removal: &RemoveContext) -> Result<StepCheck, StepFailure> {
    let settings = &removal.drain;
    Ok(
        match drain::count_remaining_pods(&removal.kube, &removal.node, settings).await? {
            0 => StepCheck::Done("no pods left to evict".to_owned()),
            _ => StepCheck::Needed,
        },
    )
}

async fn run(removal: &RemoveContext) -> Result<(), StepFailure> {
    let settings = &removal.drain;
    let pods = settings.survey(&removal.kube, &removal.node).await?.evict;
    settings
        .check_before_drain(&removal.kube, (&removal.node, &pods), removal.cx.wait())
        .await?;
    for _ in 0..FLAPS {
        drain::drain(&removal.kube, &removal.node, settings, removal.cx.wait()).await?;
        if drain::count_remaining_pods(&removal.kube, &removal.node, settings).await? == 0 {
            break;
        }
    }
    if !removal.is_retired || settings.allow_downtime {
        return Ok(());
    }
    // The plan doesn't know every rule of the scheduler, and now the node can still take its pods back.
    // A topology spread counts the node until it is deleted, so such pods may have to wait for that.
    let pods = pods.iter().filter(|pod| list_spreads(pod).next().is_none());
    let names = BTreeSet::from_iter(pods.filter_map(workload_name));
    let limit = Duration::from_secs(settings.timeout).max(START);
    let otherwise = format!("{} is not removed", removal.node);
    outcome::wait_for_workloads(&removal.cx, &removal.kube, &names, limit, &otherwise).await
}
