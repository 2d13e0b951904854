//! Replace a node: its etcd member, the node of Kubernetes that its host is, or both.
//!
//! The order is that of a dead member unless the old one answers: remove by id, add a learner, start it, wait until it
//! is level, promote it, verify. What can fail without the cluster noticing (the machine, its certificates) is done
//! before the first member changes.

mod api_routes;
mod collect_facts;
mod facts;
pub(crate) mod inspect_machine;
mod issue_certificates;
mod kubernetes_steps;
mod member_settings;
mod parts;
mod plan;
mod replace_context;
#[cfg(test)]
mod simulation;
mod step_rules;
mod steps;

pub use collect_facts::GROUP;
pub use facts::{
    CertificateSource, DataDirState, MachineState, MemberHost, ReplaceFacts, ReplaceIntent,
    ReplaceStrategy,
};
pub(crate) use kubernetes_steps::lacks_node;
pub use plan::{ReplaceAction, ReplaceOverrides, ReplacePlan, ReplacePlanStep, plan};

use crate::checks::run_identity;
use crate::engine::StepFailure;
use crate::engine::cluster_site::ClusterSite;
use crate::engine::driver::{self, PlanPart, RunManner};
use crate::engine::hooks::{self, HookFiles, HookMoment};
use crate::engine::locks::{self, release};
use crate::engine::report::{OperationReport, OperationStop};
use crate::etcd::update_apiservers::UpdateApiServers;
use crate::node::{self, readiness};
use crate::{checks::recent_backup, node::drain};
use jiff::{SignedDuration, Timestamp};
use kopsrun_cluster::ClusterLock;
use kopsrun_cluster::kube::KubeClient;
use kopsrun_journal::{
    self, EventSink, MessageLevel, PlannedStep, RecordedRun, RunEnd, RunEvent, RunState,
};
use kopsrun_runner::facts::FactCache;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

/// The verb, as runs record it.
pub const COMMAND: &str = "replace-node";
/// The file of a run that says what it set out to do.
const INTENT: &str = "intent.json";

/// What the person asked for. Kept in the run, so that it can be resumed.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ReplaceOptions {
    /// Inventory name of the node whose member is replaced.
    pub node: String,
    /// The inventory name of another node that takes its place.
    pub with: Option<String>,
    pub in_place: bool,
    pub discard_data: bool,
    /// The machine's new host key was confirmed on the command line.
    pub accept_new_host_key: bool,
    pub drain: drain::DrainSettings,
    pub hooks: HookFiles,
    /// How old a proven backup may be; none: there needn't be one.
    pub backup_age: Option<Duration>,
    pub ready_timeout: readiness::ReadyTimeout,
    /// The person says that the old machine, which can't be entered, is off.
    pub fenced: bool,
    /// Others may be at work on the nodes.
    pub despite_others: bool,
    /// Nobody is replaced: the node is new, and its member too.
    pub adds: bool,
    /// Show the plan and change nothing.
    pub plan_only: bool,
    /// Don't ask before the first change.
    pub yes: bool,
}

impl ReplaceOptions {
    /// Where the new member will live.
    pub fn target_host(&self) -> &str {
        self.with.as_deref().unwrap_or(&self.node)
    }

    fn overrides(&self) -> ReplaceOverrides {
        ReplaceOverrides {
            in_place: self.in_place,
            discard_data: self.discard_data,
            adds: self.adds,
        }
    }
}

/// Replace the member, or go on with a run that was interrupted: both look at the live cluster and do what is missing.
pub async fn run(
    site: &ClusterSite,
    options: &ReplaceOptions,
    run: &Arc<RecordedRun>,
    stop: &CancellationToken,
) -> Result<OperationReport, OperationStop> {
    let done = attempt(site, options, run, stop).await;
    done.map_err(|why| match why {
        OperationStop::Refused(why) => {
            OperationStop::Refused(match replaced_lately(site, options, run) {
                Some(when) => why.hint(when),
                None => why,
            })
        }
        why => why,
    })
}

/// For who lost sight of the run that did it, and begins it again.
fn replaced_lately(
    site: &ClusterSite,
    options: &ReplaceOptions,
    this: &RecordedRun,
) -> Option<String> {
    let now = Timestamp::now();
    let runs =
        kopsrun_journal::list_since(&site.runs, now - SignedDuration::from_hours(24)).ok()?;
    let run = runs.iter().rev().find(|run| {
        let meta = &run.meta;
        run.state == RunState::Ended(RunEnd::Done)
            && now.duration_since(run.last) < SignedDuration::from_hours(1)
            && run_identity::is_try(meta, &[COMMAND], this)
            && meta.options["node"] == options.node
            && !meta.only_plans()
    })?;
    let ago = now.duration_since(run.last).as_mins();
    let (node, id) = (&options.node, &run.meta.id);
    Some(format!(
        "{node} was replaced {ago} min ago: kopsrun runs show {id}"
    ))
}

async fn attempt(
    site: &ClusterSite,
    options: &ReplaceOptions,
    run: &Arc<RecordedRun>,
    stop: &CancellationToken,
) -> Result<OperationReport, OperationStop> {
    let _lock = locks::lock_controller(site, run, options.plan_only)?;
    if !is_member(site, &options.node)
        && !is_member(site, options.target_host())
        && let Some(kube) = node::open_if_there(site).await?
    {
        collect_facts::confirm_key(site, options, run).await?;
        return without_member(site, options, (run, stop), &kube).await;
    }
    let ground = collect_facts::connect(site, options, run).await?;
    collect_facts::majority(site, &ground).await?;
    let mark = locks::lock_value(run);
    let lease = match options.plan_only {
        true => None,
        false => Some(locks::lock_cluster(site, run, &ground.etcd, &mark).await?),
    };
    let lock = Arc::new(tokio::sync::Mutex::new(lease));
    let result = run_locked(site, options, run, stop, ground, (&lock, mark)).await;
    release(lock.lock().await.take()).await;
    result.map_err(|why| match (stop.is_cancelled(), why) {
        (true, OperationStop::Refused(why)) => {
            OperationStop::Refused(why.hint("it was interrupted; nothing was changed"))
        }
        (_, why) => why,
    })
}

/// By the inventory.
pub(crate) fn is_member(site: &ClusterSite, host: &str) -> bool {
    let group = site.inventory.group_hosts(GROUP).unwrap_or_default();
    group.iter().any(|member| member.as_ref() == host)
}

/// A node that is nothing to etcd.
async fn without_member(
    site: &ClusterSite,
    options: &ReplaceOptions,
    course: (&Arc<RecordedRun>, &CancellationToken),
    kube: &KubeClient,
) -> Result<OperationReport, OperationStop> {
    let (run, stop) = course;
    let work = async {
        let former = api_routes::former_addresses(site, options, run, kube).await?;
        let (machine, part) =
            kubernetes_steps::build_steps(site, options, false, &former, course, kube).await?;
        let (node, home) = (&options.node, options.target_host());
        let title = match home == node {
            true => format!("Replace {node}"),
            false => format!("Replace {node} by {home}"),
        };
        let manner = RunManner {
            plan_only: options.plan_only,
            yes: options.yes,
        };
        let of = (COMMAND, home);
        let hook = hooks::step(&options.hooks, HookMoment::After, site, run, of)?;
        let (routes, last) = api_routes::build_steps(site, options, &former, kube, course).await?;
        let part = routes
            .followed_by(machine)
            .followed_by(part)
            .ends_with(last)
            .ends_with(hook);
        let ended = driver::plan_confirm_run(site, run, title, part, manner, stop).await?;
        if ended.end == RunEnd::Done {
            forget_facts(site, home, run);
        }
        let done = (format!("{home} is ready, and takes pods"), Vec::new());
        Ok(driver::report(
            run,
            ended,
            done,
            &format!("{node} is as it was"),
        ))
    };
    driver::with_cluster_lock(site, run, options.plan_only, work).await
}

/// What has to be done for the node of Kubernetes that the member's host is, before and after its member.
async fn kubernetes_steps(
    site: &ClusterSite,
    options: &ReplaceOptions,
    course: (&Arc<RecordedRun>, &CancellationToken),
    ground: &collect_facts::ClusterAccess,
    may_move: bool,
) -> Result<(PlanPart, PlanPart), StepFailure> {
    let note = |text: String| (PlanPart::new(vec![text], Vec::new()), PlanPart::default());
    let kube = match node::open_if_there(site).await {
        Ok(Some(kube)) => kube,
        Ok(None) => return Ok(Default::default()),
        Err(why) => {
            return Ok(note(format!(
                "Kubernetes is left alone, because it doesn't answer: {}; once it does: kopsrun add-node {}",
                why.message,
                options.target_host()
            )));
        }
    };
    if !ground.remotes.contains_key(options.target_host()) {
        return Ok(note(format!(
            "then {} joins Kubernetes again",
            options.target_host()
        )));
    }
    let former = api_routes::former_addresses(site, options, course.0, &kube).await?;
    let (machine, mut part) =
        kubernetes_steps::build_steps(site, options, true, &former, course, &kube).await?;
    if may_move || options.target_host() != options.node || options.adds {
        let leaves = options.with.as_ref().map(|_| options.node.clone());
        let servers = UpdateApiServers {
            site: site.clone(),
            etcd: Arc::clone(&ground.etcd),
            without: leaves,
            with: options.with.clone(),
            stop: course.1.clone(),
        };
        part = part.ends_with(Some(servers.step()));
    }
    let (run, of) = (course.0, (COMMAND, options.target_host()));
    let hook = hooks::step(&options.hooks, HookMoment::After, site, run, of)?;
    let (routes, last) = api_routes::build_steps(site, options, &former, &kube, course).await?;
    Ok((
        routes.followed_by(machine),
        part.ends_with(last).ends_with(hook),
    ))
}

/// With the cluster's lock in hand: look, decide, ask, do.
async fn run_locked(
    site: &ClusterSite,
    options: &ReplaceOptions,
    run: &Arc<RecordedRun>,
    stop: &CancellationToken,
    ground: collect_facts::ClusterAccess,
    (lock, mark): (&Arc<tokio::sync::Mutex<Option<ClusterLock>>>, String),
) -> Result<OperationReport, OperationStop> {
    let (facts, template_member, template_remote, set) =
        collect_facts::facts(site, options, run, &ground).await?;
    let mut overrides = options.overrides();
    // Its own data are of a member that nobody can reach any more. Other data aren't meant.
    overrides.discard_data |= ground.moved.as_ref() == Some(&options.node)
        && matches!(facts.machine, MachineState::Reachable { data: DataDirState::Of(identity), .. }
            if identity.cluster == facts.view.cluster_id);
    // A healthy member stays where only its node is missing.
    let is_healthy = facts
        .view
        .members
        .iter()
        .any(|seen| seen.healthy() && seen.member.peer_urls.contains(&facts.node.peer_url));
    overrides.adds |= is_healthy
        && options.with.is_none()
        && !options.in_place
        && lacks_node(site, &options.node).await;
    let next = next_steps(options, &facts);
    let mut plan = plan(&facts, overrides)?;
    // A dead member is replaced with what there is; a healthy cluster is changed only when there is a way back.
    if (options.adds || plan.branch != ReplaceStrategy::RemoveFirst)
        && let Some(limit) = options.backup_age
    {
        let set = recent_backup::require_recent_backup(site, limit).await?;
        plan.notes
            .push(format!("the backup {set} is proven and fresh"));
    }
    // What an earlier run has removed can't be asked for its address.
    let may_move = plan.old.as_ref().map_or(facts.earlier.is_some(), |old| {
        !old.peer_urls.contains(&facts.home.peer_url)
    });
    let (machine, node) = kubernetes_steps(site, options, (run, stop), &ground, may_move).await?;
    let names = names(&facts, &plan);
    let title = title(options);
    let definitions = || {
        plan.steps
            .iter()
            .map(|one| (one, steps::step(one.action, &names)))
    };
    let planned = definitions().map(|(one, step)| PlannedStep {
        done: one.done,
        tolerance: Some(one.after),
        ..step.planned
    });
    let mut member = PlanPart {
        planned: planned.collect(),
        ..PlanPart::default()
    }
    .with_intent_file(INTENT, &plan.intent(&facts));
    // The quorum counts on the new member by now: its kubelet must stay, whatever fails.
    let is_voter = plan.new.as_ref().is_some_and(|new| !new.learner);
    let whole = |member| {
        let first = machine.followed_by(member);
        PlanPart::new(plan.notes.clone(), Vec::new())
            .followed_by(if is_voter {
                first.without_undo()
            } else {
                first
            })
            .followed_by(node)
    };
    let manner = RunManner {
        plan_only: options.plan_only,
        yes: options.yes,
    };
    let Some(remote) = ground.remotes.get(options.target_host()).cloned() else {
        // A plan can be shown before the machine's key is confirmed.
        driver::show_and_confirm(site, run, title, &whole(member), manner).await?;
        return Err(StepFailure::new(format!("{} is not connected", options.target_host())).into());
    };
    let old_remote = (options.target_host() != options.node)
        .then(|| ground.remotes.get(&options.node).cloned())
        .flatten();
    let work = Arc::new(replace_context::ReplaceContext {
        site: site.clone(),
        run: Arc::clone(run),
        etcd: Arc::clone(&ground.etcd),
        branch: plan.branch,
        issues: matches!(facts.certificates, CertificateSource::New(_)),
        old: plan.old.clone(),
        voters: plan.steps.last().map_or(0, |s| s.after.voters),
        node: facts.node,
        home: facts.home,
        remote,
        old_remote,
        template_remote,
        template_member,
        set,
        lock: Arc::clone(lock),
        mark,
        verified: std::sync::OnceLock::new(),
        stop: stop.clone(),
    });
    member.steps = definitions()
        .map(|(_, step)| step.bind_context(&work))
        .collect();
    work.check_step_file().await?;
    let mut ended = driver::plan_confirm_run(site, run, title, whole(member), manner, stop).await?;
    if let (RunEnd::Stuck, Some((_, failure))) = (ended.end, &mut ended.failure) {
        failure.hints.push(describe_state(&work).await);
    }
    if ended.end == RunEnd::Done {
        forget_facts(site, &work.home.host, run);
    }
    let done = (work.verified.get().cloned().unwrap_or_default(), next);
    Ok(driver::report(
        run,
        ended,
        done,
        "the members are as they were",
    ))
}

fn names(facts: &ReplaceFacts, plan: &ReplacePlan) -> steps::StepNames {
    steps::StepNames {
        node: facts.node.host.clone(),
        home: facts.home.host.clone(),
        address: facts.home.peer_url.clone(),
        old: plan
            .old
            .as_ref()
            .map_or_else(|| "(gone)".to_owned(), |m| format!("{:x}", m.id)),
        dead: plan.branch == ReplaceStrategy::RemoveFirst,
    }
}

/// What is left for the person when it is done.
fn next_steps(options: &ReplaceOptions, facts: &ReplaceFacts) -> Vec<String> {
    let mut next = Vec::from_iter(options.with.iter().map(|new| {
        format!(
            "in the inventory, put {new} into the groups of {0}, and take {0} out",
            options.node
        )
    }));
    let mut versions = facts.view.members.iter().filter_map(|seen| {
        seen.status
            .as_ref()?
            .version
            .strip_prefix("3.5.")?
            .parse::<u32>()
            .ok()
    });
    if versions.any(|patch| (1..20).contains(&patch)) {
        next.push("this etcd stores a promoted member as a learner (etcd#19557); reach 3.6 only through 3.5.32: kopsrun etcd upgrade".to_owned());
    }
    next
}

fn title(options: &ReplaceOptions) -> String {
    let (node, home) = (&options.node, options.target_host());
    match home == node {
        true if options.adds => format!("Add {node} as a member of etcd"),
        true => format!("Replace the etcd member of {node}"),
        false => format!("Replace the etcd member of {node} by one on {home}"),
    }
}

async fn describe_state(work: &replace_context::ReplaceContext) -> String {
    match work.etcd.cluster_view().await {
        Ok(view) => {
            let voters = view.voters();
            let home = match work.home.find(view.members.iter().map(|s| &s.member)) {
                None => format!("{} has no member", work.home.host),
                Some(m) if m.learner => format!("{} is a learner", work.home.host),
                Some(_) => format!("{} is a voter", work.home.host),
            };
            format!(
                "now: {home}; {} voters, {} healthy, {} needed, {} more may fail",
                voters.total,
                voters.healthy,
                voters.quorum(),
                voters.tolerance()
            )
        }
        Err(error) => format!("the cluster can't be looked at now: {error}"),
    }
}

/// Facts of the machine that is gone would mislead the next play.
fn forget_facts(site: &ClusterSite, host: &str, run: &RecordedRun) {
    let Some(cache) = FactCache::from_settings(&site.request.facts) else {
        return;
    };
    if let Err(error) = cache.clear(host) {
        run.emit(RunEvent::Note {
            level: MessageLevel::Warning,
            text: format!("the cached facts of the old machine stay: {error}"),
            host: Some(host.to_owned()),
        });
    }
}
