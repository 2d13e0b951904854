//! Surveys the pods on the nodes that will be drained.

use crate::engine::{RunContext, StepFailure};
use crate::facts::pod_census::PodCensus;
use crate::facts::volumes::ClaimedVolumes;
use crate::facts::workloads::has_finished;
use crate::steps::drain::placement::PodPlacement;
use crate::steps::drain::{self, PodSurvey};
use crate::wording::list_some;
use futures::future::try_join_all;
use kopsrun_cluster::kube::{DisruptionBudget, KubeClient, Pod, pod_is_ready};
use kopsrun_journal::EventSink;
use std::collections::BTreeSet;
use tokio::sync::OnceCell;

/// The number of nodes that are surveyed at the same time.
pub(crate) const AT_ONCE: usize = 16;

/// Returns the key by which pods are sampled. Pods with the same key add the same notes to a plan,
/// unless they have data on their node.
fn sample_key<'a>(pod: &Pod, budgets: &'a [DisruptionBudget]) -> (String, [bool; 2], Vec<&'a str>) {
    let guards = budgets.iter().filter(|budget| budget.guards(pod));
    (
        drain::owner(pod),
        [pod_is_ready(pod), has_finished(pod)],
        guards.map(DisruptionBudget::name).collect(),
    )
}

/// Refuses losses that nobody has agreed to, and pods that the cluster couldn't start again.
/// Returns notes on what will delay the drains, on their side effects, and on downtime.
pub(crate) async fn survey_pods(
    cx: &RunContext,
    kube: &KubeClient,
    targets: &[&super::RollingTarget],
    settings: &drain::DrainSettings,
) -> Result<Vec<String>, StepFailure> {
    let (nodes, budgets) = tokio::try_join!(kube.nodes(), kube.budgets())?;
    let budgets = budgets.take_to_show();
    let volumes = ClaimedVolumes::read(kube).await?;
    let census = OnceCell::new();
    let mut placement = None;

    let mut whole = PodSurvey::default();
    let mut sampled = BTreeSet::new();
    let mut stranded = Vec::new();
    let mut losses = Vec::new();
    cx.progress("checking the pods of the nodes".to_owned());
    for chunk in targets.chunks(AT_ONCE) {
        let surveys = try_join_all(chunk.iter().map(|t| settings.survey(kube, &t.name))).await?;
        for (target, survey) in chunk.iter().zip(surveys) {
            // Read all pods of the cluster only when the first pod has to move.
            if placement.is_none() && !survey.evict.is_empty() {
                let census = census
                    .get_or_try_init(|| PodCensus::read(kube, &volumes))
                    .await?;
                placement = Some(PodPlacement::new(&nodes, census, &volumes));
            }
            if let Some(placement) = &placement {
                stranded.extend(placement.find_stranded(&survey.evict, &target.name, true));
            }
            losses.extend(survey.list_losses());
            let is_kept =
                |pod: &Pod| sampled.insert(sample_key(pod, &budgets)) || volumes.has_unpinned(pod);
            whole.evict.extend(survey.evict.into_iter().filter(is_kept));
        }
    }
    cx.progress(String::new());

    drain::refuse_losses(&losses)?;
    // A node that an earlier run left out of service goes first, and its change may repair the
    // cluster.
    if !crate::steps::maintenance_cordon::has_half_done_node(&cx.site, &nodes) {
        drain::check_admission(kube, &whole.evict, settings, cx.wait()).await?;
    }

    let mut notes: Vec<String> = whole.blocking_budgets(&budgets).collect();
    notes.extend(whole.describe_side_effects(&volumes));
    if !stranded.is_empty() {
        notes.push(format!(
            "DOWNTIME: no other node can take these pods, so they are Pending until their node is back: {}",
            list_some(stranded.iter().map(|pod| &pod.description))
        ));
    }
    Ok(notes)
}
