//! An etcd member joins, and the member that it replaces leaves: the part of `add-node` and `replace-node` that is about etcd.
//! `remove-node` shares the step by which a member leaves.
//!
//! What can fail without the cluster noticing (the machine, its certificates) is done before the first member changes.

mod collect_facts;
mod events_member;
mod facts;
pub(crate) mod inspect_machine;
mod issue_certificates;
mod member_settings;
mod member_urls;
mod membership_context;
mod plan;
mod planned_member;
#[cfg(test)]
mod simulation;
mod step_file;
mod step_rules;
mod steps;

pub use facts::DataDirState;
pub(crate) use plan::tolerance;
pub(crate) use steps::remove_member;

use crate::checks::recent_backup;
use crate::engine::StepFailure;
use crate::engine::cluster_site::ClusterSite;
use crate::engine::driver::{self, PlanPart, RunManner};
use crate::engine::locks::{self, release};
use crate::engine::report::{OperationReport, OperationStop};
use crate::etcd::etcd_service::describe_other_instances;
use crate::etcd::events;
use crate::etcd::update_apiservers::UpdateApiServers;
use crate::node::{self, replace};
use facts::{MembershipFacts, MembershipOrder};
use futures::future::BoxFuture;
use kopsrun_cluster::etcd::etcd_instance::{EtcdClusterKind, EtcdInstances};
use kopsrun_cluster::kube::KubeClient;
use kopsrun_cluster::{ClusterLock, EtcdCluster};
use kopsrun_journal::{RecordedRun, RunEnd};
use membership_context::MembershipContext;
use plan::describe_voters;
use planned_member::{PlannedMember, choose_overrides, has_healthy_member};
use std::sync::Arc;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

/// The file of a run that says what it set out to do.
fn intent_file(site: &ClusterSite) -> &'static str {
    match site.etcd_cluster {
        EtcdClusterKind::Main => "intent.json",
        EtcdClusterKind::Events => "events-intent.json",
    }
}

/// The change that an operation asks for.
#[derive(Debug, Clone, Default)]
pub(crate) struct MembershipRequest {
    /// The host whose member is added or replaced.
    pub(crate) node: String,
    /// Another host, never `node` itself, that gets the new member.
    pub(crate) with: Option<String>,
    /// Nobody is replaced.
    pub(crate) adds: bool,
    pub(crate) in_place: bool,
    pub(crate) discard_data: bool,
    pub(crate) key_consent: crate::node::host_key::KeyConsent,
    /// How old a verified backup may be; none: there needn't be one.
    pub(crate) backup_age: Option<Duration>,
    pub(crate) manner: RunManner,
}

impl MembershipRequest {
    /// Where the new member will live.
    fn target_host(&self) -> &str {
        self.with.as_deref().unwrap_or(&self.node)
    }
}

/// The steps for the Kubernetes node, around those for its member.
#[derive(Default)]
pub(crate) struct NodeSteps {
    pub(crate) before: PlanPart,
    pub(crate) after: PlanPart,
    /// When the API servers know the new member.
    pub(crate) last: PlanPart,
}

/// Plans the [`NodeSteps`], where Kubernetes answers. The flag: the host key of the new machine is not confirmed, so only a plan is shown.
pub(crate) type NodePlanner<'a> =
    Box<dyn FnOnce(KubeClient, bool) -> BoxFuture<'a, Result<NodeSteps, StepFailure>> + Send + 'a>;

/// Makes the change, or resumes it: both look at the live cluster and do what is missing.
pub(crate) async fn run(
    site: &ClusterSite,
    options: &MembershipRequest,
    course: (&Arc<RecordedRun>, &CancellationToken),
    plan_node: NodePlanner<'_>,
) -> Result<OperationReport, OperationStop> {
    let (run, stop) = course;
    let hosts = (options.node.as_str(), options.target_host());
    let ground = collect_facts::connect(site, hosts, &options.key_consent, run).await?;
    collect_facts::majority(site, &ground).await?;
    let mark = locks::lock_value(run);
    let lease = match options.manner.plan_only {
        true => None,
        false => Some(locks::lock_cluster(site, run, &ground.etcd, &mark).await?),
    };
    let lock = Arc::new(tokio::sync::Mutex::new(lease));
    let result = run_locked(site, options, course, ground, (&lock, mark), plan_node).await;
    release(lock.lock().await.take()).await;
    result.map_err(|why| match (stop.is_cancelled(), why) {
        (true, OperationStop::Refused(why)) => {
            OperationStop::Refused(why.hint("the run was interrupted; nothing was changed"))
        }
        (_, why) => why,
    })
}

/// The steps before and after those of the member. `may_move`: its address changes.
async fn node_steps(
    site: &ClusterSite,
    options: &MembershipRequest,
    (ground, stop): (&collect_facts::ClusterAccess, &CancellationToken),
    (may_move, events): (bool, Option<Arc<EtcdCluster>>),
    plan_node: NodePlanner<'_>,
) -> Result<(PlanPart, PlanPart), StepFailure> {
    let kube = match node::open_if_there(site).await {
        Ok(Some(kube)) => kube,
        Ok(None) => return Ok(Default::default()),
        Err(why) => {
            let note = format!(
                "Kubernetes doesn't answer, so its steps are skipped ({}); when it answers again: kopsrun add-node {}",
                why.message,
                options.target_host()
            );
            return Ok((PlanPart::new(vec![note], Vec::new()), PlanPart::default()));
        }
    };
    let steps = plan_node(kube, ground.new_key.is_some()).await?;
    let servers = UpdateApiServers {
        site: site.clone(),
        etcd: Arc::clone(&ground.etcd),
        events,
        without: options.with.as_ref().map(|_| options.node.clone()),
        with: options.with.clone(),
        stop: stop.clone(),
    };
    let is_needed = may_move || options.with.is_some() || options.adds;
    let after = steps.after.ends_with(is_needed.then(|| servers.step()));
    Ok((steps.before, after.followed_by(steps.last)))
}

/// With the cluster's lock in hand: look, decide, ask, do.
async fn run_locked(
    site: &ClusterSite,
    options: &MembershipRequest,
    (run, stop): (&Arc<RecordedRun>, &CancellationToken),
    ground: collect_facts::ClusterAccess,
    (lock, mark): (&Arc<tokio::sync::Mutex<Option<ClusterLock>>>, String),
    plan_node: NodePlanner<'_>,
) -> Result<OperationReport, OperationStop> {
    let (facts, template_member, set) = collect_facts::facts(site, run, &ground).await?;
    let mut overrides = choose_overrides(options, &facts, &ground);
    let machine = (*template_member.service.instance.machine).clone();
    let instances = EtcdInstances::from_machine(machine, EtcdClusterKind::Main);
    let for_events = match events::find_member(&instances) {
        Some(_) => Box::pin(events_member::plan(site, options, run, &ground)).await,
        None => Ok(None),
    };
    let (for_events, left_out) = match for_events {
        Ok(planned) => (planned, None),
        Err(why) => (
            None,
            Some(format!("{} is left out: {}", events::NAME, why.message)),
        ),
    };
    // A healthy member stays where only its node or the host's member for events is missing.
    overrides.adds |= has_healthy_member(&facts)
        && options.with.is_none()
        && !options.in_place
        && (for_events.is_some() || replace::lacks_node(site, &options.node).await);
    let mut next = Vec::from_iter(
        left_out
            .iter()
            .map(|why| format!("{why}; when that is fixed, run this command again")),
    );
    next.extend(next_steps(options, &facts));
    super::status::require_no_split(&ground.etcd).await?;
    let planned = plan::plan(&facts, overrides);
    let mut plan = planned.map_err(|why| left_out.iter().fold(why, StepFailure::hint))?;
    plan.notes.extend(left_out);
    let (peer_url, peer) = (&facts.home.peer_url, &template_member.host);
    if let Some(old) = plan
        .old
        .as_ref()
        .filter(|old| options.with.is_none() && !old.peer_urls.contains(peer_url))
    {
        plan.notes.push(format!(
            "the peer URL changes from {} to {peer_url}",
            old.peer_urls.join(", ")
        ));
    }
    plan.notes.extend(
        describe_other_instances(&instances)
            .iter()
            .map(|text| format!("on {peer}, {text}")),
    );
    super::corruption::require_equal_data(&ground.etcd, &facts.view).await?;
    // A dead member is replaced with what there is; a healthy cluster is changed only when there is a way back.
    if (options.adds || plan.branch != MembershipOrder::RemoveFirst)
        && let Some(limit) = options.backup_age
    {
        let set = recent_backup::require_recent_backup(site, limit).await?;
        plan.notes
            .push(format!("backup set {set} is recent and verified"));
    }
    let main = PlannedMember {
        site: site.clone(),
        ground,
        facts,
        plan,
        template_member,
        set,
    };
    let may_move = main.may_move() || for_events.as_ref().is_some_and(PlannedMember::may_move);
    let events_etcd = for_events.as_ref().map(|one| Arc::clone(&one.ground.etcd));
    let servers = (may_move, events_etcd);
    let (machine, node) =
        node_steps(site, options, (&main.ground, stop), servers, plan_node).await?;
    let (title, manner) = (title(options), options.manner);
    let key = main.ground.new_key.as_ref().map(|key| key.plan_part());
    let notes = PlanPart::new(main.plan.notes.clone(), Vec::new());
    // The quorum counts on the new member by now: its kubelet must stay, whatever fails.
    let is_voter = main.plan.new.as_ref().is_some_and(|new| !new.learner);
    let (member, work) = main.build_steps(options, (run, stop), (lock, Some(mark)));
    let (events_part, events_work) = for_events.map_or_else(Default::default, |planned| {
        let notes = PlanPart::new(planned.plan.notes.clone(), Vec::new());
        let (part, work) = planned.build_steps(options, (run, stop), (lock, None));
        (events::label_part(notes.followed_by(part)), work)
    });
    let first = machine.followed_by(member);
    let whole = notes
        .followed_by(key.unwrap_or_default())
        .followed_by(if is_voter {
            first.without_undo()
        } else {
            first
        })
        .followed_by(events_part)
        .followed_by(node);
    let Some(work) = work else {
        // A plan can be shown before the machine's key is confirmed.
        driver::show_and_confirm(site, run, title, &whole, manner).await?;
        return Err(StepFailure::new(format!("{} is not connected", options.target_host())).into());
    };
    for work in std::iter::once(&work).chain(&events_work) {
        work.check_step_file().await?;
    }
    let mut ended = driver::plan_confirm_run(site, run, title, whole, manner, stop).await?;
    if let (RunEnd::Stuck, Some((_, failure))) = (ended.end, &mut ended.failure) {
        failure.hints.push(describe_state(&work).await);
    }
    if ended.end == RunEnd::Done {
        node::forget_facts(site, &work.home.host, run);
    }
    let mut verified = work.verified.get().cloned().unwrap_or_default();
    if let Some(work) = events_work.filter(|work| work.verified.get().is_some()) {
        verified = format!("{verified}; {} healthy voters for events", work.voters);
    }
    let done = (verified, next);
    Ok(driver::report(
        run,
        ended,
        done,
        "the etcd members are unchanged",
    ))
}

/// What is left for the person when it is done.
fn next_steps(options: &MembershipRequest, facts: &MembershipFacts) -> Vec<String> {
    let mut next = Vec::from_iter(options.with.iter().map(|new| {
        format!(
            "in the inventory, add {new} to the groups of {0}, then remove {0}",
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
        next.push("this etcd version stores a promoted member as a learner (etcd#19557); upgrade to 3.5.32 before 3.6: kopsrun etcd upgrade".to_owned());
    }
    next
}

fn title(options: &MembershipRequest) -> String {
    let (node, home) = (&options.node, options.target_host());
    match home == node {
        true if options.adds => format!("Add {node} as an etcd member"),
        true => format!("Replace the etcd member of {node}"),
        false => format!("Replace the etcd member of {node} with one on {home}"),
    }
}

async fn describe_state(work: &MembershipContext) -> String {
    match work.etcd.cluster_view().await {
        Ok(view) => {
            let home = match work.home.find(view.members.iter().map(|s| &s.member)) {
                None => format!("{} is not an etcd member", work.home.host),
                Some(m) if m.learner => format!("{} is a learner", work.home.host),
                Some(_) => format!("{} is a voter", work.home.host),
            };
            format!("now: {home}; {}", describe_voters(view.voters()))
        }
        Err(error) => format!("the current cluster state can't be read: {error}"),
    }
}
