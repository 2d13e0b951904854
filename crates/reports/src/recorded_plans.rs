//! Records the state of a cluster for `doctor --report`.
//!
//! The state is whatever `doctor` and the plans ask for. So a new fact gets into reports by itself.

use super::ReportRun;
use super::doctor::{self, DoctorReport};
use kopsrun_cluster::kube::is_ready;
use kopsrun_facts::{node, recent_backup};
use kopsrun_operations::OperationRequest;
use kopsrun_operations::add_node::AddOptions;
use kopsrun_operations::fence_node::FenceOptions;
use kopsrun_operations::recovery::RecoverOptions;
use kopsrun_operations::renew_certs::RenewOptions;
use kopsrun_operations::replace_node::ReplaceOptions;
use kopsrun_state::{ClusterState, PlanOutcome, PlanResult, StateReader, StateRecording};
use kopsrun_step_engine::cluster_site::ClusterSite;
use kopsrun_step_engine::{OperationError, groups};
use kopsrun_steps::drain::DrainSettings;
use kopsrun_steps::members::MemberChange;
use kopsrun_steps::remove::{RemoveGoal, RemoveOptions};

/// With more workers than this, a report lacks the facts that only `doctor` and `recover` need.
/// They read the components and certificates of every node, which would make the report huge.
const MAX_RECORDED_WORKERS: usize = 100;

fn is_big_cluster(site: &ClusterSite) -> bool {
    groups::plain_workers(site).len() > MAX_RECORDED_WORKERS
}

/// Returns the findings of `doctor`, and the facts that it and the usual plans have read. Changes
/// nothing.
///
/// # Errors
/// No temporary directory can be written.
pub async fn record_cluster(
    site: &ClusterSite,
) -> Result<(DoctorReport, StateRecording), OperationError> {
    let run = ReportRun::start(site).await?;
    let cx = &run.cx;
    let mut reader = StateReader::new(cx);
    let report = doctor::read_report(cx, &mut reader).await;
    if is_big_cluster(&cx.site) {
        reader = StateReader::new(cx);
    }

    // `doctor` reads only the newest sets, and its replay needs them too.
    let _unreadable = reader.decide(|state| state.all_sets().map(drop)).await;

    // A refusal is a result like any other: only the facts that led to it count here.
    let requests = reader.decide(|state| list_requests(&cx.site, state)).await;
    for request in requests.into_iter().flatten() {
        let _refusal = reader.decide(|state| request.try_plan(cx, state)).await;
    }
    Ok((report, StateRecording::new(&reader)))
}

/// Returns the operations whose plans a report has. In a big cluster, only 20 workers are included,
/// first those that are not Ready.
fn list_requests(site: &ClusterSite, state: &ClusterState) -> PlanResult<Vec<OperationRequest>> {
    let etcd = state.etcd().attempt();
    let nodes = state.nodes().attempt()?.unwrap_or_default();
    let mut workers = groups::plain_workers(site);
    workers.sort_by_cached_key(|host| node::find(site, nodes, host).is_some_and(is_ready));
    workers.truncate(groups::FEW_WORKERS);
    let hosts = [groups::servers(site), workers].concat();

    let mut requests: Vec<OperationRequest> = Vec::new();
    if !is_big_cluster(site) {
        requests.push(RecoverOptions::default().into());
    }
    for host in &hosts {
        requests.extend(list_requests_for_host(host));
    }
    if let Ok(etcd) = etcd? {
        for member in &etcd.members {
            requests.push(MemberChange::Remove(member.member.name.clone()).into());
        }
    }

    let renewal = RenewOptions {
        hosts,
        ..RenewOptions::default()
    };
    requests.push(renewal.into());
    Ok(requests)
}

fn list_requests_for_host(host: &str) -> Vec<OperationRequest> {
    let addition = AddOptions {
        nodes: vec![host.to_owned()],
        ..AddOptions::default()
    };
    let fencing = FenceOptions {
        node: host.to_owned(),
        is_cluster_down: false,
    };
    let mut requests = vec![addition.into(), fencing.into()];

    // An option that overrides a refusal lets the plan go on to further facts. But it also lets the
    // plan do without some, so both cases are tried.
    for overrides in [false, true] {
        let removal = RemoveOptions {
            node: host.to_owned(),
            drain: DrainSettings {
                emptydir: true,
                unmanaged: true,
                allow_downtime: overrides,
                ..DrainSettings::default()
            },
            fenced: overrides,
            despite_others: overrides,
            abandon_volumes: overrides,
            backup_age: (!overrides).then_some(recent_backup::DEFAULT_MAX_AGE),
            ..RemoveOptions::default()
        };
        requests.extend(list_departures(&removal));
    }
    requests
}

/// Returns the drain, the removal and the replacements of a node, with the options of `removal`.
fn list_departures(removal: &RemoveOptions) -> [OperationRequest; 4] {
    let drain_or_remove = |goal| RemoveOptions {
        goal,
        ..removal.clone()
    };
    let replace = |in_place| ReplaceOptions {
        node: removal.node.clone(),
        in_place,
        drain: removal.drain.clone(),
        fenced: removal.fenced,
        despite_others: removal.despite_others,
        abandon_volumes: removal.abandon_volumes,
        backup_age: removal.backup_age,
        ..ReplaceOptions::default()
    };
    [
        drain_or_remove(RemoveGoal::Drain).into(),
        drain_or_remove(RemoveGoal::Remove).into(),
        replace(false).into(),
        replace(true).into(),
    ]
}
