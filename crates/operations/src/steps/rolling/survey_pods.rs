//! What runs on the nodes that will be drained.

use crate::engine::{RunContext, StepFailure};
use crate::facts::volumes::ClaimedVolumes;
use crate::steps::drain::placement::PodPlacement;
use crate::steps::drain::{self, PodSurvey};
use crate::wording::list_some;
use futures::stream::{self, StreamExt, TryStreamExt};
use kopsrun_cluster::kube::KubeClient;

/// How many nodes are looked at at once.
pub(crate) const AT_ONCE: usize = 16;

/// Refuses what nobody has agreed to lose, and pods that the cluster couldn't start again. Says what will hold the drains up.
pub(crate) async fn survey_pods(
    cx: &RunContext,
    kube: &KubeClient,
    targets: &[&super::RollingTarget],
    settings: &drain::DrainSettings,
) -> Result<Vec<String>, StepFailure> {
    let surveys = targets.iter().map(|t| settings.survey(kube, &t.name));
    let surveys: Vec<PodSurvey> = stream::iter(surveys)
        .buffered(AT_ONCE)
        .try_collect()
        .await?;
    let (nodes, budgets) = tokio::try_join!(kube.nodes(), kube.budgets())?;
    let volumes = ClaimedVolumes::read(kube).await?;
    let mut placement = PodPlacement::new(&nodes, &volumes);
    if surveys.iter().any(|survey| !survey.evict.is_empty()) {
        kube.for_each_pod(None, |pod| placement.add_pod(&pod))
            .await?;
    }
    let mut stranded = Vec::new();
    for (target, survey) in targets.iter().zip(&surveys) {
        stranded.extend(placement.find_stranded(&survey.evict, &target.name, true));
    }
    let mut whole = PodSurvey::default();
    for survey in surveys {
        whole.evict.extend(survey.evict);
        whole.refuse.extend(survey.refuse);
    }
    whole.check_allowed_losses()?;
    // A node that an earlier run has left out of service comes first, and may be what repairs the cluster.
    if !nodes.iter().any(crate::steps::maintenance_cordon::is_held) {
        drain::check_admission(kube, (&whole.evict, settings), cx.wait()).await?;
    }
    let mut notes: Vec<String> = whole.blocking_budgets(&budgets).collect();
    notes.extend(whole.describe_side_effects(&volumes));
    if !stranded.is_empty() {
        notes.push(format!(
            "DOWNTIME: no other node can take these pods, so they are Pending until their node is back: {}",
            list_some(stranded.iter().map(|one| &one.description))
        ));
    }
    Ok(notes)
}
