//! Make certificates anew with the cluster's own authorities, one node at a time.
//!
//! Keys, names and extensions stay, so a certificate and its key fit at every moment, and one rename puts the new one in
//! place. etcd reads its files for every new connection and isn't restarted; parts of Kubernetes' control plane are.

mod collect_facts;
mod facts;
mod health;
mod node;
mod processes;
mod renew_context;
mod steps;

pub use facts::{CertificateUse, RenewOptions};

use crate::engine::cluster_site::ClusterSite;
use crate::engine::driver::RunManner;
use crate::engine::locks;
use crate::engine::report::{OperationReport, OperationStop, from_end};
use crate::engine::{self, OperationStep, StepFailure, StepsEnd};
use crate::node::replace::GROUP;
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
    let _lock = locks::lock_controller(site, run, options.plan_only)?;
    let intent = collect_facts::intent(site, run, options)?;
    let ground = collect_facts::gather(site, options).await?;
    let now = Timestamp::now();
    let mut plan = facts::plan(ground.leaves, &ground.authorities, &intent, now)?;
    let group = site.inventory.group_hosts(GROUP).unwrap_or_default();
    let members: Vec<String> = group.iter().map(ToString::to_string).collect();
    let health = health::HealthBefore::check_health(site, &members, &plan.targets, now).await?;
    plan.notes.extend(health.notes());
    let hosts = order(&plan.targets, &members);
    run.emit_synced(announce(&plan.notes, &hosts))?;
    if plan.targets.is_empty() {
        let text = "there is no certificate to be made anew; nothing was changed";
        return Err(OperationStop::Nothing(text, RunEnd::Done, 0));
    }
    let manner = RunManner {
        plan_only: options.plan_only,
        yes: options.yes,
    };
    let question = format!("Make {} certificates anew?", plan.targets.len());
    manner.confirm(site, question, plan.notes.clone()).await?;
    let lease = match health.etcd() {
        Some(etcd) => Some(locks::lock_cluster(site, run, etcd, &locks::lock_value(run)).await?),
        None => None,
    };
    run.write_file(
        INTENT,
        &serde_json::to_vec_pretty(&intent).unwrap_or_default(),
    )?;
    let unwell = node::unwell(&ground.remotes, &plan.targets, now).await?;
    let work = Arc::new(renew_context::RenewContext {
        unwell,
        run: Arc::clone(run),
        remotes: ground.remotes,
        signed: tokio::sync::Mutex::default(),
        targets: plan.targets,
        intent,
        health,
        done: std::sync::RwLock::default(),
        stop: stop.clone(),
    });
    let steps: Vec<Box<dyn OperationStep>> = hosts
        .iter()
        .map(|host| steps::RenewStep::node(host, &work))
        .chain([steps::RenewStep::verify(&work)])
        .collect();
    let ended_as = engine::run(&steps, run.as_ref(), stop).await;
    locks::release(lease).await;
    Ok(report(&work, ended_as?))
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

fn announce(notes: &[String], hosts: &[String]) -> RunEvent {
    let nodes = hosts.iter().map(|host| steps::planned_node(host));
    RunEvent::Plan {
        title: "Make certificates anew".to_owned(),
        notes: notes.to_vec(),
        steps: nodes.chain([steps::planned_verify()]).collect(),
    }
}

/// What is true now, for the person who goes on.
fn report(work: &renew_context::RenewContext, ended_as: StepsEnd) -> OperationReport {
    let resume = format!("kopsrun resume {}", work.run.id());
    let failure = ended_as.failure;
    let why = failure
        .as_ref()
        .map(|(step, f): &(String, StepFailure)| format!("{step}: {}", f.message));
    let mut next = failure.map(|(_, f)| f.hints).unwrap_or_default();
    match ended_as.end {
        RunEnd::Done => {
            let told = work.done.read();
            let told = told.unwrap_or_else(std::sync::PoisonError::into_inner);
            next.push(format!(
                "the old ones lie beside them as *{}{}",
                kopsrun_backup::find_certificates::BEFORE,
                work.run.id()
            ));
            next.push("take a new backup of them: kopsrun backup certs".to_owned());
            from_end(RunEnd::Done, 0, told.clone(), next)
        }
        RunEnd::Interrupted => {
            next.push(format!("to go on: {resume}"));
            from_end(RunEnd::Interrupted, 99, why, next)
        }
        RunEnd::Unwound => {
            next.push(format!(
                "that node has its old certificates; once that is mended: {resume}"
            ));
            from_end(RunEnd::Unwound, 2, why, next)
        }
        end => {
            next.push(format!("once that is mended: {resume}"));
            next.push("to look at what there is: kopsrun certs list".to_owned());
            from_end(end, 3, why, next)
        }
    }
}
