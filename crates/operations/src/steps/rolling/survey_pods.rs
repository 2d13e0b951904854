//! What runs on the nodes that will be drained.

use crate::engine::{RunContext, StepFailure};
use crate::facts::volumes::ClaimedVolumes;
use crate::facts::workloads::has_finished;
use crate::steps::drain::placement::PodPlacement;
use crate::steps::drain::{self, PodSurvey};
use crate::wording::list_some;
use futures::future::try_join_all;
use kopsrun_cluster::kube::{DisruptionBudget, KubeClient, Pod, pod_is_ready};
use kopsrun_journal::EventSink;
use std::collections::BTreeSet;

/// How many nodes are looked at at once.
pub(crate) const AT_ONCE: usize = 16;

/// Pods with the same key add the same to a plan, unless they have data on their node.
fn sample_key<'a>(pod: &Pod, budgets: &'a [DisruptionBudget]) -> (String, [bool; 2], Vec<&'a str>) {
    let guards = budgets.iter().filter(|budget| budget.guards(pod));
    (
        drain::owner(pod),
        [pod_is_ready(pod), has_finished(pod)],
        guards.map(DisruptionBudget::name).collect(),
    )
}

/// Refuses what nobody has agreed to lose, and pods that the cluster couldn't start again. Says what will hold the drains up.
pub(crate) async fn survey_pods(
    cx: &RunContext,
    kube: &KubeClient,
    targets: &[&super::RollingTarget],
    settings: &drain::DrainSettings,
) -> Result<Vec<String>, StepFailure> {
    let (nodes, budgets) = tokio::try_join!(kube.nodes(), kube.budgets())?;
    let budgets = budgets.take_to_show();
    let volumes = ClaimedVolumes::read(kube).await?;
    let mut placement = PodPlacement::new(&nodes, &volumes);
    let (mut whole, mut sampled) = (PodSurvey::default(), BTreeSet::new());
    let (mut stranded, mut losses) = (Vec::new(), Vec::new());
    cx.progress("checking the pods of the nodes".to_owned());
    for some in targets.chunks(AT_ONCE) {
        let surveys = try_join_all(some.iter().map(|t| settings.survey(kube, &t.name))).await?;
        for (target, survey) in some.iter().zip(surveys) {
            // The first pod that has to move.
            if sampled.is_empty() && !survey.evict.is_empty() {
                kube.for_each_pod(None, |pod| placement.add_pod(&pod.take_to_show()))
                    .await?;
            }
            stranded.extend(placement.find_stranded(&survey.evict, &target.name, true));
            losses.extend(survey.list_losses());
            let is_kept =
                |pod: &Pod| sampled.insert(sample_key(pod, &budgets)) || volumes.has_unpinned(pod);
            whole.evict.extend(survey.evict.into_iter().filter(is_kept));
        }
    }
    cx.progress(String::new());
    drain::refuse_losses(&losses)?;
    // A node that an earlier run has left out of service comes first, and may be what repairs the cluster.
    if !crate::steps::maintenance_cordon::has_half_done_node(&cx.site, &nodes) {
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
