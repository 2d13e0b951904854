//! Adds an etcd member, and removes the member that it replaces: the etcd part of `add-node` and
//! `replace-node`. `remove-node` shares the step that removes a member.
//!
//! Work that can fail without affecting the cluster (preparing the machine and its certificates) is
//! done before the first member changes.

mod collect_facts;
mod events_member;
mod facts;
#[cfg(test)]
mod findings_for_tests;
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

pub(crate) use plan::tolerance;
pub(crate) use steps::remove_member;

use crate::engine::cluster_site::ClusterSite;
use crate::engine::report::{OperationReport, OperationStop};
use crate::engine::{PlanPart, RunContext, StepFailure, StepsEnd};
use crate::facts::etcd::etcd_service::describe_other_instances;
use crate::facts::etcd::events;
use crate::facts::node;
use crate::facts::recent_backup;
use crate::steps::host_key::UnconfirmedKey;
use crate::steps::order::MemberParts;
use crate::steps::update_apiservers::UpdateApiServers;
use facts::{MembershipFacts, MembershipOrder};
use kopsrun_cluster::etcd::etcd_instance::{EtcdClusterKind, EtcdInstances};
use kopsrun_cluster::kube::KubeClient;
use kopsrun_journal::RunEnd;
use membership_context::MembershipContext;
use plan::describe_voters;
use planned_member::{CheckedMemberChange, PlannedMember, choose_overrides, has_healthy_member};
use std::sync::Arc;
use std::time::Duration;

/// Returns the name of the file in which a run stores its intent.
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
    /// True if a member is only added, and none is replaced.
    pub(crate) adds: bool,
    pub(crate) in_place: bool,
    pub(crate) discard_data: bool,
    pub(crate) key_consent: crate::steps::host_key::KeyConsent,
    /// The maximum age of the required verified backup, or `None` if no backup is required.
    pub(crate) backup_age: Option<Duration>,
}

impl MembershipRequest {
    /// Returns the host that gets the new member.
    fn target_host(&self) -> &str {
        self.with.as_deref().unwrap_or(&self.node)
    }
}

/// The change of a member, ready to be run.
pub(crate) struct MemberFindings {
    pub(crate) title: String,
    /// The Kubernetes client. `None` if Kubernetes is absent or unreachable: only etcd changes.
    pub(crate) kube: Option<KubeClient>,
    /// The host key of the new machine, if it is not confirmed. Then only a plan is shown.
    pub(crate) new_key: Option<UnconfirmedKey>,
    /// True if the member moves away from a reachable machine that is not a Kubernetes node.
    pub(crate) leaves_etcd_host: bool,
    /// Notes for the plan, in addition to those of `main` and `for_events`.
    notes: Vec<String>,
    main: CheckedMemberChange,
    for_events: Option<CheckedMemberChange>,
    api_servers: Option<UpdateApiServers>,
    next: Vec<String>,
}

/// Takes the cluster lock, reads etcd and the machines, and decides how the member changes.
pub(crate) async fn observe(
    cx: &RunContext,
    options: &MembershipRequest,
) -> Result<MemberFindings, OperationStop> {
    let access = collect_facts::connect(
        cx,
        &options.node,
        options.target_host(),
        &options.key_consent,
    )
    .await?;
    collect_facts::majority(cx, &access).await?;
    let mark = cx.lock_etcd(&access.etcd).await?;
    let (facts, template_member, set) = collect_facts::facts(cx, &access).await?;
    let mut overrides = choose_overrides(options, &facts, &access);

    let machine = (*template_member.service.instance.machine).clone();
    let instances = EtcdInstances::from_machine(machine, EtcdClusterKind::Main);
    let for_events = match events::find_member(&instances) {
        Some(_) => Box::pin(events_member::plan(cx, options, &access)).await,
        None => Ok(None),
    };
    let (for_events, left_out) = match for_events {
        Ok(planned) => (planned, None),
        Err(why) => (
            None,
            Some(format!("{} is left out: {}", events::NAME, why.message)),
        ),
    };

    // Keep a healthy member if only its Kubernetes node or the host's member for events is missing.
    overrides.adds |= has_healthy_member(&facts)
        && options.with.is_none()
        && !options.in_place
        && (for_events.is_some() || node::lacks_node(&cx.site, &options.node).await);

    let mut next = Vec::new();
    if let Some(why) = &left_out {
        next.push(format!("{why}; when that is fixed, run this command again"));
    }
    next.extend(next_steps(options, &facts));

    crate::facts::etcd::status::require_no_split(&access.etcd).await?;
    let planned = plan::plan(&facts, overrides);
    let mut plan = planned.map_err(|why| left_out.iter().fold(why, StepFailure::hint))?;
    plan.notes.extend(left_out);

    let peer_url = &facts.target.peer_url;
    let peer = &template_member.host;
    if options.with.is_none()
        && let Some(old) = &plan.old
        && !old.peer_urls.contains(peer_url)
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

    crate::facts::etcd::corruption::require_equal_data(&access.etcd, &facts.view).await?;
    // A dead member is replaced even without a backup. A healthy cluster is changed only if a
    // backup allows a rollback.
    if (options.adds || plan.branch != MembershipOrder::RemoveFirst)
        && let Some(limit) = options.backup_age
    {
        let set = recent_backup::require_recent_backup(&cx.site, limit).await?;
        plan.notes
            .push(format!("backup set {set} is recent and verified"));
    }

    let main = PlannedMember {
        cx: cx.clone(),
        access,
        facts,
        plan,
        template_member,
        set,
    };
    let findings = check_consequences(cx, options, main, for_events, mark).await?;
    Ok(MemberFindings { next, ..findings })
}

/// Decides if the API servers have to be updated, and checks the step files. `mark` is the value of
/// the cluster lock.
async fn check_consequences(
    cx: &RunContext,
    options: &MembershipRequest,
    main: PlannedMember,
    for_events: Option<PlannedMember>,
    mark: String,
) -> Result<MemberFindings, StepFailure> {
    let new_key = main.access.new_key.clone();
    let mut notes = Vec::new();
    let kube = node::open_if_there(&cx.site).await.unwrap_or_else(|why| {
        notes.push(format!(
            "Kubernetes doesn't answer, so its steps are skipped ({why}); when it answers again: kopsrun add-node {}",
            options.target_host()
        ));
        None
    });

    let may_move = main.may_move() || for_events.as_ref().is_some_and(PlannedMember::may_move);
    let has_new_address = may_move || options.with.is_some() || options.adds;
    let api_servers = kube.is_some().then(|| UpdateApiServers {
        cx: cx.with_etcd(
            Arc::clone(&main.access.etcd),
            for_events
                .as_ref()
                .map(|member| Arc::clone(&member.access.etcd)),
        ),
        without: options.with.as_ref().map(|_| options.node.clone()),
        with: options.with.clone(),
        has_new_address,
    });

    let main = main.into_change(options, Some(mark));
    let for_events = for_events.map(|planned| planned.into_change(options, None));
    if main.context.is_none() && !cx.mode.plan_only {
        return Err(StepFailure::new(format!(
            "{} is not connected",
            options.target_host()
        )));
    }

    let leaves_etcd_host = match main
        .context
        .as_ref()
        .and_then(|context| context.old_remote.as_ref())
    {
        Some(old) => !node::is_node(old).await?,
        None => false,
    };

    let changes = std::iter::once(&main).chain(&for_events);
    for context in changes.filter_map(|change| change.context.as_ref()) {
        context.check_step_file().await?;
    }

    Ok(MemberFindings {
        leaves_etcd_host,
        title: title(options),
        kube,
        new_key,
        notes,
        main,
        for_events,
        api_servers,
        next: Vec::new(),
    })
}

impl MemberFindings {
    pub(crate) fn plan_parts(&self) -> MemberParts {
        let plan = &self.main.plan;
        let key = self.new_key.as_ref().map(UnconfirmedKey::plan_part);
        let events = self.for_events.as_ref().map(|change| {
            PlanPart::from_notes(change.plan.notes.clone()).followed_by(change.plan_part())
        });
        MemberParts {
            opening: PlanPart::from_notes(plan.notes.clone())
                .followed_by(key.unwrap_or_default())
                .followed_by(PlanPart::from_notes(self.notes.clone())),
            change: self.main.plan_part(),
            is_voter: plan.new.as_ref().is_some_and(|new| !new.learner),
            events: events::label_part(events.unwrap_or_default()),
            api_servers: PlanPart::from_steps(self.api_servers.clone().map(UpdateApiServers::step)),
        }
    }

    pub(crate) async fn report(&self, cx: &RunContext, mut ended: StepsEnd) -> OperationReport {
        let mut verified = String::new();
        if let Some(context) = &self.main.context {
            if let (RunEnd::Stuck, Some((_, failure))) = (ended.end, &mut ended.failure) {
                failure.hints.push(describe_state(context).await);
            }
            if ended.is_done() {
                node::forget_facts(cx, &context.target.host);
            }
            verified = context.verified.get().cloned().unwrap_or_default();
        }

        if let Some(events) = self
            .for_events
            .as_ref()
            .and_then(|change| change.context.as_ref())
            && events.verified.get().is_some()
        {
            verified = format!("{verified}; {} healthy voters for events", events.voters);
        }

        let done = OperationReport::done(verified).hints(self.next.clone());
        ended.into_report(cx, done, "the etcd members are unchanged")
    }
}

/// Returns hints about what the operator has to do after the change.
fn next_steps(options: &MembershipRequest, facts: &MembershipFacts) -> Vec<String> {
    let mut next = Vec::new();
    if let Some(new) = &options.with {
        next.push(format!(
            "in the inventory, add {new} to the groups of {0}, then remove {0}",
            options.node
        ));
    }

    let mut versions = facts.view.members.iter().filter_map(|seen| {
        seen.status
            .as_ref()?
            .version
            .strip_prefix("3.5.")?
            .parse::<u32>()
            .ok()
    });
    if versions.any(|patch| (1..20).contains(&patch)) {
        next.push("this etcd version stores a promoted member as a learner (etcd#19557); that matters only for etcd 3.6, so upgrade to 3.5.32 first".to_owned());
    }
    next
}

fn title(options: &MembershipRequest) -> String {
    let node = &options.node;
    let target = options.target_host();
    if target != node {
        format!("Replace the etcd member of {node} with one on {target}")
    } else if options.adds {
        format!("Add {node} as an etcd member")
    } else {
        format!("Replace the etcd member of {node}")
    }
}

async fn describe_state(member_change: &MembershipContext) -> String {
    match member_change.etcd.cluster_view().await {
        Ok(view) => {
            let target = match member_change
                .target
                .find(view.members.iter().map(|s| &s.member))
            {
                None => format!("{} is not an etcd member", member_change.target.host),
                Some(m) if m.learner => format!("{} is a learner", member_change.target.host),
                Some(_) => format!("{} is a voter", member_change.target.host),
            };
            format!("now: {target}; {}", describe_voters(view.voters()))
        }
        Err(error) => format!("the current cluster state can't be read: {error}"),
    }
}
