//! Waits for the pods to start again. A pod that does not start is only reported, because it may
//! need a volume or a machine that no longer exists.

use super::RebuildContext;
use crate::rebuild::differences;
use kopsrun_facts::workloads::WorkloadSet;
use kopsrun_journal::EventSink;
use kopsrun_step_engine::OperationError;
use kopsrun_step_engine::step::StepDefinition;
use kopsrun_step_engine::wording::{count_of, list_some};
use kopsrun_tools::backup::record;
use std::time::Duration;

const ID: &str = "workloads";
const PAUSE: Duration = Duration::from_secs(2);

pub(super) fn step() -> StepDefinition<RebuildContext> {
    StepDefinition::once(ID, run)
        .title("Wait for the workloads")
        .sentence(
            "wait until the pods are Ready; report those that are not, and images that differ",
        )
}

async fn run(rebuild_context: &RebuildContext) -> Result<String, OperationError> {
    let cx = &rebuild_context.cx;
    let kube = rebuild_context.kube().await?;
    let taken = rebuild_context.contents.set.manifest.taken;

    let mut wait = cx.wait().begin("pods");
    let workloads = loop {
        let nodes = kube.nodes().await?;
        let kept = rebuild_context.list_kept_nodes(&nodes);
        let workloads = WorkloadSet::read_after_restore(&kube, &nodes, taken, &kept).await?;
        // Waiting doesn't help a pod that cannot be scheduled, or whose node is down.
        let starting = workloads.list_starting_on_ready_nodes();
        if starting.is_empty() || wait.duration() > rebuild_context.workload_timeout {
            break workloads;
        }
        let ready = describe_ready(&workloads);
        let reason = format!("{ready}, not yet: {}", list_some(starting));
        wait.pause(PAUSE, &reason).await?;
    };

    for (names, state) in [
        (workloads.list_starting(), "not Ready yet"),
        (workloads.list_unschedulable(), "no node has room or fits"),
    ] {
        if !names.is_empty() {
            cx.warn(None, format!("{state}: {}", list_some(names)));
        }
    }
    let images = record::read_images(&kube).await?;
    for difference in
        differences::compare_images(&rebuild_context.contents.unpacked.images, &images)
    {
        cx.warn(None, difference);
    }

    let ready = describe_ready(&workloads);
    let summary = match workloads.describe_unready_pods() {
        None => ready,
        Some(others) => format!("{ready}, {others}"),
    };
    Ok(rebuild_context.workloads.get_or_init(|| summary).clone())
}

fn describe_ready(workloads: &WorkloadSet) -> String {
    format!("{} Ready", count_of(workloads.count_ready_pods(), "pod"))
}
