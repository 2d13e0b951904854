//! Pods leave as their budgets allow. Those that have moved stay where they are, also when the run is undone.

use crate::engine::step::StepDefinition;
use crate::engine::{StepCheck, StepFailure};
use crate::steps::drain;
use crate::steps::remove::RemoveContext;

/// Pods that a silent kubelet was asked to end count as gone, and again as there once it speaks: its host may just restart.
const FLAPS: usize = 5;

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
    Ok(())
}
