//! Records the state of a cluster for `doctor --report`, and makes plans from such a recording.
//!
//! The state is whatever the plans ask for. So a new fact of a plan gets into reports by itself.

use crate::engine::report::{OperationReport, OperationStop};
use crate::engine::{Operation, RunContext, groups};
use crate::facts::{addresses, node, recent_backup};
use crate::ops::request::finish_run;
use crate::state::{ClusterState, PlanResult, PlanStop, StateReader, StateRecording, collect_all};
use crate::steps::remove::{self, RemoveGoal, RemoveOptions};
use kopsrun_cluster::kube::is_ready;
use kopsrun_journal::{EventSink, RunEvent};

/// Reads what a drain and a removal of each host would read. In a big cluster, only 20 workers are
/// included, first those that are not Ready. Changes nothing.
pub async fn record_cluster(cx: &RunContext) -> StateRecording {
    addresses::observe(&cx.site, None).await;
    let reader = StateReader::new(cx);

    // A refusal is a result like any other: only the facts that led to it count here.
    let _members = reader.decide(|state| state.etcd().map(drop)).await;
    if let Ok(hosts) = reader.decide(|state| select_hosts(cx, state)).await {
        let _refusals = reader
            .decide(|state| try_all_plans(cx, &hosts, state))
            .await;
    }
    StateRecording::new(&cx.site, reader)
}

fn select_hosts(cx: &RunContext, state: &ClusterState) -> PlanResult<Vec<String>> {
    let site = &cx.site;
    let nodes = state.nodes()?;

    let mut workers = groups::plain_workers(site);
    workers.sort_by_cached_key(|host| node::find(site, nodes, host).is_some_and(is_ready));
    workers.truncate(groups::FEW_WORKERS);
    Ok([groups::servers(site), workers].concat())
}

fn try_all_plans(cx: &RunContext, hosts: &[String], state: &ClusterState) -> PlanResult<()> {
    let mut plans = Vec::new();
    for host in hosts {
        for goal in [RemoveGoal::Drain, RemoveGoal::Remove] {
            let mut options = RemoveOptions {
                node: host.clone(),
                goal,
                backup_age: Some(recent_backup::DEFAULT_MAX_AGE),
                ..RemoveOptions::default()
            };
            // With every consent, the most pods are evicted, so the most facts are read.
            options.drain.emptydir = true;
            options.drain.unmanaged = true;
            plans.push(remove::decide(cx, &options, state).map(drop));
        }
    }
    collect_all(plans).map(drop)
}

/// Shows the plan or the refusals that the recorded cluster would have given. The site of `cx` must
/// come from [`StateRecording::to_site`].
///
/// # Errors
/// The run record can't be written.
pub fn show_plan(
    options: &RemoveOptions,
    recording: &StateRecording,
    cx: &RunContext,
) -> std::io::Result<OperationReport> {
    let show = || -> Result<OperationReport, OperationStop> {
        let findings =
            remove::decide(cx, options, &recording.state).map_err(PlanStop::into_failure)?;
        let plan = options.plan(cx, &findings)?;
        cx.emit_synced(RunEvent::Plan {
            title: plan.title,
            notes: plan.part.notes,
            steps: plan.part.planned,
        })?;
        Ok(options.report_plan())
    };
    finish_run(cx, show())
}
