//! What runs on the nodes that will be drained.

use crate::engine::StepFailure;
use crate::steps::drain::{self, PodSurvey, capacity};
use futures::stream::{self, StreamExt, TryStreamExt};
use kopsrun_cluster::kube::KubeClient;

/// How many nodes are looked at at once.
pub(crate) const AT_ONCE: usize = 16;

/// Refuses what nobody has agreed to lose, and says what will hold the drains up.
pub(crate) async fn survey_pods(
    kube: &KubeClient,
    targets: &[&super::RollingTarget],
    settings: &drain::DrainSettings,
) -> Result<Vec<String>, StepFailure> {
    let surveys = targets.iter().map(|t| settings.survey(kube, &t.name));
    let surveys: Vec<PodSurvey> = stream::iter(surveys)
        .buffered(AT_ONCE)
        .try_collect()
        .await?;
    let (all, nodes, budgets) = tokio::try_join!(kube.pods(), kube.nodes(), kube.budgets())?;
    let (mut whole, mut homeless) = (PodSurvey::default(), Vec::new());
    for (target, survey) in targets.iter().zip(surveys) {
        let left = capacity::unschedulable_pods(&survey.evict, &target.name, &nodes, &all);
        homeless.extend(left.into_iter().map(drain::label));
        whole.evict.extend(survey.evict);
        whole.refuse.extend(survey.refuse);
    }
    whole.check_allowed_losses()?;
    let mut notes: Vec<String> = whole.blocking_budgets(&budgets).collect();
    if !homeless.is_empty() {
        notes.push(format!(
            "no other node has room for the resource requests of these pods, so they stay Pending until their node is back: {}",
            homeless.join(", ")
        ));
    }
    Ok(notes)
}
