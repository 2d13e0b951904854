//! Make certificates anew with the cluster's own authorities, one node at a time.
//!
//! Keys, names and extensions stay, so a certificate and its key fit at every moment, and one rename puts the new one in
//! place. etcd reads its files for every new connection and isn't restarted; parts of Kubernetes' control plane are.

mod collect_facts;
mod facts;
mod health;
mod kubelet;
mod node;
mod processes;
mod remaining;
mod renew_context;
mod steps;
mod subjects;

pub use facts::{CertificateUse, RenewOptions};

use crate::engine::StepFailure;
use crate::engine::cluster_site::ClusterSite;
use crate::engine::driver::{self, PlanPart, RunManner};
use crate::engine::locks;
use crate::engine::report::{OperationReport, OperationStop, from_end};
use crate::etcd::GROUP;
use crate::wording::count_of;
use jiff::Timestamp;
use kopsrun_journal::{EventSink, RecordedRun, RunEnd, RunEvent};
use std::collections::BTreeSet;
use std::sync::Arc;
use tokio_util::sync::CancellationToken;

/// The verb, as runs record it.
pub const COMMAND: &str = "certs renew";
/// The file of a run that says what it set out to do.
const INTENT: &str = "intent.json";

/// Renew, or go on with a renewal that was interrupted: both look at the hosts and do what is missing.
pub async fn run(
    site: &ClusterSite,
    options: &RenewOptions,
    run: &Arc<RecordedRun>,
    stop: &CancellationToken,
) -> Result<OperationReport, OperationStop> {
    renew_certificates(site, options, run, stop, true).await
}

/// As [`run`], but a due certificate that can't be renewed is only a note of the plan: the later steps of `apply` don't depend on it.
pub(crate) async fn run_as_step(
    site: &ClusterSite,
    options: &RenewOptions,
    run: &Arc<RecordedRun>,
    stop: &CancellationToken,
) -> Result<OperationReport, OperationStop> {
    renew_certificates(site, options, run, stop, false).await
}

async fn renew_certificates(
    site: &ClusterSite,
    options: &RenewOptions,
    run: &Arc<RecordedRun>,
    stop: &CancellationToken,
    requires_all: bool,
) -> Result<OperationReport, OperationStop> {
    let _lock = locks::lock_controller(site, run, options.plan_only)?;
    let roles = site.roles();
    if site
        .inventory
        .hosts()
        .iter()
        .all(|host| roles(host).is_worker())
    {
        let why = "the inventory has no control-plane node and no etcd member, and only their CAs may sign";
        let hint = "put those hosts into the groups kube_control_plane and etcd";
        return Err(StepFailure::new(why).hint(hint).into());
    }
    let intent = collect_facts::intent(site, run, options)?;
    let ground = collect_facts::gather(site, options).await?;
    let now = Timestamp::now();
    let issuers = ground
        .leaves
        .iter()
        .map(|leaf| leaf.issued.issuer.clone())
        .collect();
    let mut plan = facts::plan(ground.leaves, &ground.authorities, &intent, now)?;
    plan.remaining
        .add_authorities(issuers, &ground.trusted, now);
    let due = plan.remaining.count_due();
    let unrenewed = (requires_all && due > 0).then(|| {
        format!(
            "{} due for renewal can't be renewed here",
            count_of(due, "certificate")
        )
    });
    let group = site.inventory.group_hosts(GROUP).unwrap_or_default();
    let members: Vec<String> = group.iter().map(ToString::to_string).collect();
    let health = health::HealthBefore::check_health(site, &members, &plan.targets, now).await?;
    let is_incomplete = plan.leaves_valid_ones || !ground.damaged.is_empty();
    plan.notes.extend(ground.damaged);
    plan.notes.extend(health.notes());
    let title = "Renew certificates".to_owned();
    if plan.targets.is_empty() {
        run.emit_synced(RunEvent::Plan {
            title,
            notes: plan.notes,
            steps: Vec::new(),
        })?;
        if let Some(unrenewed) = unrenewed {
            let message = format!("{unrenewed}; nothing was changed");
            return Ok(from_end(
                RunEnd::Failed,
                2,
                Some(message),
                plan.remaining.hints(),
            ));
        }
        return Err(match is_incomplete {
            true => OperationStop::Nothing(
                "the certificates in the notes were not renewed; nothing was changed",
                RunEnd::Failed,
                2,
            ),
            false => OperationStop::Nothing(
                "no certificate needs renewal; nothing was changed",
                RunEnd::Done,
                0,
            ),
        });
    }
    let manner = RunManner {
        plan_only: options.plan_only,
        yes: options.yes,
    };
    let unwell = node::unhealthy_control_planes(&ground.remotes, &plan.targets, now).await?;
    let work = Arc::new(renew_context::RenewContext {
        site: site.clone(),
        unwell,
        restarted_kubelets: tokio::sync::Mutex::default(),
        first_remaining: plan.remaining.first.clone(),
        run: Arc::clone(run),
        remotes: ground.remotes,
        signed: tokio::sync::Mutex::default(),
        hosts: order(&plan.targets, &members),
        targets: plan.targets,
        intent,
        health,
        done: std::sync::OnceLock::new(),
        stop: stop.clone(),
    });
    let steps = work
        .hosts
        .iter()
        .map(|host| steps::renew_node::step(&work, host))
        .chain([steps::verify::step(&work)])
        .collect();
    let part = PlanPart::new(plan.notes, steps).with_intent_file(INTENT, &work.intent);
    // With expired certificates there is no way into etcd, and no lock there.
    let lease = match work.health.etcd().filter(|_| !options.plan_only) {
        Some(etcd) => Some(locks::lock_cluster(site, run, etcd, &locks::lock_value(run)).await?),
        None => None,
    };
    let ended = driver::plan_confirm_run(site, run, title, part, manner, stop).await;
    locks::release(lease).await;
    let done = work.done.get().cloned();
    let mut next = vec![
        format!(
            "the old certificates are kept in the same directories as *{}{}",
            kopsrun_backup::find_certificates::BEFORE,
            run.id()
        ),
        "back up the new certificates: kopsrun backup certs".to_owned(),
    ];
    if is_incomplete {
        next.push("some certificates were not renewed: the plan's notes name them".to_owned());
    }
    let mut report = driver::report(
        run,
        ended?,
        (done.unwrap_or_default(), next),
        "that node still has its old certificates",
    );
    if let Some(unrenewed) = unrenewed.filter(|_| report.end == RunEnd::Done) {
        let message = format!("{unrenewed}; {}", report.message.unwrap_or_default());
        let next = [plan.remaining.hints(), report.next].concat();
        report = from_end(RunEnd::Failed, 2, Some(message), next);
    }
    Ok(report)
}

/// The hosts on which [`run`] would give a certificate more than `within` days, or finish a renewal that `run` can see. Changes nothing.
pub(crate) async fn find_due_hosts(
    site: &ClusterSite,
    options: &RenewOptions,
    run: Option<&RecordedRun>,
) -> Result<BTreeSet<String>, StepFailure> {
    let now = Timestamp::now();
    let intent = match run {
        Some(run) => collect_facts::intent(site, run, options)?,
        None => facts::RenewIntent {
            options: options.clone(),
            begin: now,
        },
    };
    let ground = collect_facts::gather(site, options).await?;
    let plan = facts::plan(ground.leaves, &ground.authorities, &intent, now)?;
    // One that is short-lived, or whose CA expires soon, would be due again at once.
    let limit = now + facts::hours(options.within.unwrap_or_default());
    let due = plan
        .targets
        .into_iter()
        .filter(|target| target.not_after > limit);
    Ok(due
        .flat_map(|target| target.places)
        .map(|place| place.host)
        .collect())
}

/// Hosts that have something to change: members of etcd first, as the inventory has them.
fn order(targets: &[facts::RenewTarget], members: &[String]) -> Vec<String> {
    let with: BTreeSet<&String> = targets
        .iter()
        .flat_map(|target| target.places.iter().map(|place| &place.host))
        .collect();
    let first = members.iter().filter(|host| with.contains(host));
    let others = with.iter().filter(|host| !members.contains(host));
    first.chain(others.copied()).cloned().collect()
}
