//! Decides whether the pods on some nodes allow these nodes to be drained. No I/O.

use super::RollingTarget;
use crate::drain::{self, DrainSettings, PodSurvey};
use crate::maintenance_cordon;
use kopsrun_facts::leaving_pods::LeavingPods;
use kopsrun_state::{ClusterState, PlanChecks, PlanResult};
use kopsrun_step_engine::PlanImpact;
use kopsrun_step_engine::wording::list_some;

/// Refuses losses that nobody has agreed to, drains that would never end, and pods that the cluster couldn't start again.
/// Returns notes on what will delay the drains, on their side effects, on the copies of data, and
/// on downtime.
pub fn survey_pods(
    targets: &[&RollingTarget],
    settings: &DrainSettings,
    state: &ClusterState,
) -> PlanResult<Vec<String>> {
    let names: Vec<_> = targets.iter().map(|target| target.name.as_str()).collect();
    let data = state.data_copies();
    // A node that an earlier run has left out of service is finished before the next drain.
    let leaving = state.leaving_pods(&names, &settings.selector, maintenance_cordon::is_held)?;

    let only_node = drain::find_only_node(state.nodes()?);
    let losses = leaving.fragile.list_losses(settings.allowed_losses());
    PlanChecks::default()
        .and(&drain::refuse_losses(&losses))
        .and(&check_drains_unless_begun(leaving, settings, state))
        .and(&data)
        .finish()?;

    let mut survey = PodSurvey::default();
    survey.evict.clone_from(&leaving.samples);
    let mut notes = survey.describe_side_effects(state.volumes()?);
    notes.extend(data?.describe_outages(&names));
    if let Some(node) = only_node {
        notes.extend((!survey.evict.is_empty()).then(|| drain::describe_only_node(node)));
        return Ok(notes);
    }

    notes.extend(survey.blocking_budgets(state.budgets()?, &leaving.outlook));
    notes.extend(drain::describe_outlook(&leaving.outlook));
    if !leaving.stranded.is_empty() {
        notes.push(PlanImpact::Downtime.describe(format!(
            "no other node can take these pods, so they are Pending until their node is back: {}",
            list_some(&leaving.stranded)
        )));
    }
    Ok(notes)
}

/// Skips the checks if an earlier run has left a node out of service. That node goes first, and its
/// change may repair the cluster.
fn check_drains_unless_begun(
    leaving: &LeavingPods,
    settings: &DrainSettings,
    state: &ClusterState,
) -> PlanResult<()> {
    if maintenance_cordon::is_rollout_begun(state.nodes()?, state)? {
        return Ok(());
    }
    let can_end = match drain::find_only_node(state.nodes()?) {
        Some(_) => drain::refuse_stuck_pods(&leaving.outlook),
        None => drain::refuse_endless_drain(&leaving.outlook, settings),
    };
    PlanChecks::default()
        .and(&can_end)
        .and(&drain::check_successors(&leaving.samples, settings, state))
        .finish()
}

#[cfg(test)]
mod tests {
    use super::*;
    use kopsrun_state::PlantedState;
    use kopsrun_step_engine::test_cluster::TestCluster;
    use serde_json::json;

    #[test]
    fn the_only_node_is_stopped_by_a_stuck_pod_but_by_no_budget() {
        let cluster = TestCluster::new();
        let mut state = PlantedState::new(&cluster.cx);
        state.plant_json(&["nodes"], json!([{ "metadata": { "name": "only" } }]));
        let settings = DrainSettings::default();
        let mut leaving = LeavingPods::default();
        leaving.outlook.endless_waits = ["a budget".to_owned()].into();
        state.result(|state| check_drains_unless_begun(&leaving, &settings, state));

        leaving.outlook.stuck_pods = ["default/web".to_owned()].into();
        let refusal = state.refusal(|state| check_drains_unless_begun(&leaving, &settings, state));

        assert!(refusal.contains("stuck in Terminating"), "{refusal}");
    }
}
