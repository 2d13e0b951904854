//! Decides from the state of the cluster how the members change. No I/O.

use super::facts::{MembershipFacts, MembershipOrder};
use super::foreign_data::describe_foreign_data;
use super::member_survey::MemberSurvey;
use super::plan::{self, MembershipPlan};
use super::planned_member::{CheckedMemberChange, PlannedMember};
use super::{MemberFindings, MembershipRequest, title};
use crate::host_key;
use crate::update_apiservers::UpdateApiServers;
use kopsrun_cluster::etcd::etcd_instance::{EtcdClusterKind, EtcdInstances};
use kopsrun_facts::backup_catalog::HistoryCheck;
use kopsrun_facts::connections::RunConnections;
use kopsrun_facts::etcd::etcd_service::describe_other_instances;
use kopsrun_facts::etcd::{events, status};
use kopsrun_state::{ClusterState, PlanChecks, PlanOutcome, PlanResult, collect_all};
use kopsrun_step_engine::PlanImpact;
use kopsrun_step_engine::{OperationError, RunContext};

/// Returns everything that the steps of the change need, or the reasons to refuse it.
pub fn decide(
    cx: &RunContext,
    request: &MembershipRequest,
    state: &ClusterState,
) -> PlanResult<MemberFindings> {
    request.check_inventory(&cx.site)?;
    let new_key = host_key::decide(cx, request.target_host(), state)?;
    let decision = MemberDecision {
        cx,
        request,
        has_new_key: new_key.is_some(),
        state,
    };

    let survey = MemberSurvey::from_state(&cx.site, request, decision.has_new_key, state)?;
    // A fault of the etcd for events must not block the replacement of a main member.
    let (for_events, left_out) = match decision.plan_events_member(&survey).attempt()? {
        Ok(planned) => (planned, None),
        Err(why) => (None, Some(describe_left_out(&why))),
    };
    let next = list_next_steps(request, &survey.facts, left_out.as_deref());
    let main = decision.plan_main_member(survey, for_events.is_some(), left_out)?;

    let may_move = main.may_move() || for_events.as_ref().is_some_and(PlannedMember::may_move);
    let backup = decision.find_backup(&main.plan);
    let data = decision.check_equal_data();
    // Without Kubernetes, etcd is still repaired. That may be what brings Kubernetes back.
    let kubernetes = state.has_kubernetes().attempt();
    let mut main = main.into_change(request, state)?;
    let for_events = for_events.map(|planned| planned.into_change(request, state));
    let for_events = for_events.transpose()?;
    let leaves_etcd_host = decision.leaves_etcd_host(&main);
    PlanChecks::default()
        .and(&data)
        .and(&backup)
        .and(&decision.check_connected(&main))
        .and(&leaves_etcd_host)
        .and(&decision.check_step_files(&main, for_events.as_ref()))
        .finish()?;

    if let Some(set) = backup? {
        let note = format!("backup set {set} is recent and verified");
        main.plan.notes.push(note);
    }
    let mut notes = Vec::new();
    if !state.is_for_report()
        && let Ok(Some(loss)) = state.lost_data(HistoryCheck::OnController).attempt()?
    {
        let text =
            format!("what the cluster had before, because {loss}; to get it back: kopsrun recover");
        notes.push(PlanImpact::Lost.describe(text));
    }
    let has_kubernetes = kubernetes?.unwrap_or_else(|why| {
        notes.push(describe_skipped_kubernetes(request, &why));
        false
    });
    let api_servers = has_kubernetes.then(|| UpdateApiServers {
        cx: cx.clone(),
        without: request.with.as_ref().map(|_| request.node.clone()),
        with: request.with.clone(),
        has_new_address: may_move || request.with.is_some() || request.adds,
        has_events_etcd: for_events.is_some(),
    });

    Ok(MemberFindings {
        title: title(request),
        has_kubernetes,
        new_key,
        leaves_etcd_host: leaves_etcd_host?,
        notes,
        main,
        for_events,
        api_servers,
        next,
    })
}

/// The input that all checks of one membership change share.
struct MemberDecision<'a> {
    cx: &'a RunContext,
    request: &'a MembershipRequest,
    /// True if nobody has confirmed the host key of the new machine.
    has_new_key: bool,
    state: &'a ClusterState,
}

impl MemberDecision<'_> {
    fn list_template_instances(&self, survey: &MemberSurvey) -> PlanResult<EtcdInstances> {
        let template = self.state.host(&survey.template_member.host);
        template.etcd_instances(EtcdClusterKind::Main)
    }

    /// Plans the change of the host's member for events. Returns `None` if that member is healthy
    /// and stays, or if the host isn't meant to have one.
    fn plan_events_member(&self, main: &MemberSurvey) -> PlanResult<Option<PlannedMember>> {
        if events::find_member(&self.list_template_instances(main)?).is_none() {
            return Ok(None);
        }

        let request = self.request;
        let cx = self.cx.select_events();
        let survey = MemberSurvey::from_state(&cx.site, request, self.has_new_key, self.state)?;
        let facts = &survey.facts;
        let members = facts.view.members.iter().map(|seen| &seen.member);
        let is_wanted = facts.node.find(members).is_some()
            || facts.earlier.is_some()
            || survey.other_hosts >= main.other_hosts;
        let is_healthy = request.with.is_none() && survey.has_healthy_member();
        if !is_wanted || is_healthy && facts.earlier.is_none() {
            return Ok(None);
        }

        let mut overrides = survey.choose_overrides(request);
        // An interrupted run has added this healthy member, and the API servers may not know it yet.
        overrides.adds |= is_healthy;
        status::refuse_split(self.state.etcd_split_of(EtcdClusterKind::Events)?)?;
        let plan = plan::plan(facts, overrides)?;
        Ok(Some(PlannedMember { cx, survey, plan }))
    }

    /// Plans the change of the main member. `left_out` says why the member for events stays as it
    /// is, although it may need a change.
    fn plan_main_member(
        &self,
        survey: MemberSurvey,
        changes_events: bool,
        left_out: Option<String>,
    ) -> PlanResult<PlannedMember> {
        let request = self.request;
        let split = self.state.etcd_split();
        let mut overrides = survey.choose_overrides(request);
        // Keep a healthy member if only its Kubernetes node or the host's member for events is missing.
        overrides.adds |= survey.has_healthy_member()
            && request.with.is_none()
            && !request.in_place
            && (changes_events || self.state.lacks_node(&self.cx.site, &request.node)?);

        status::refuse_split(split?)?;
        let kind = self.cx.site.etcd_cluster;
        let foreign = describe_foreign_data(&survey.facts, kind, request.discard_data, self.state)?;
        let planned = plan::plan(&survey.facts, overrides);
        let mut plan = planned.map_err(|why| left_out.iter().fold(why, OperationError::hint))?;
        plan.notes.extend(left_out);
        plan.notes.extend(foreign);

        let peer_url = &survey.facts.target.peer_url;
        if request.with.is_none()
            && let Some(old) = &plan.old
            && !old.peer_urls.contains(peer_url)
        {
            plan.notes.push(format!(
                "the peer URL changes from {} to {peer_url}",
                old.peer_urls.join(", ")
            ));
        }
        let peer = &survey.template_member.host;
        for text in describe_other_instances(&self.list_template_instances(&survey)?) {
            plan.notes.push(format!("on {peer}, {text}"));
        }

        Ok(PlannedMember {
            cx: self.cx.clone(),
            survey,
            plan,
        })
    }

    fn check_equal_data(&self) -> PlanResult<()> {
        Ok(self.state.etcd_data()?.require_equal(self.state.etcd()?)?)
    }

    /// Returns the name of the backup that must exist, or `None` if none is required. A dead member
    /// is replaced even without one. A healthy cluster is changed only if a backup allows a rollback.
    fn find_backup(&self, plan: &MembershipPlan) -> PlanResult<Option<String>> {
        match self.request.backup_age {
            Some(limit) if self.request.adds || plan.branch != MembershipOrder::RemoveFirst => {
                self.state.require_recent_backup(limit).map(Some)
            }
            _ => Ok(None),
        }
    }

    /// Refuses to do more than show a plan if the new machine is not connected.
    fn check_connected(&self, main: &CheckedMemberChange) -> Result<(), OperationError> {
        if main.context.is_none() && !self.cx.mode.plan_only {
            let target = self.request.target_host();
            return Err(OperationError::new(format!("{target} is not connected")));
        }
        Ok(())
    }

    /// Returns true if the member moves away from a reachable machine that is not a node. A kubelet
    /// without a kubeconfig only runs static pods, as on an external etcd host of kubeadm.
    fn leaves_etcd_host(&self, main: &CheckedMemberChange) -> PlanResult<bool> {
        let context = main.context.as_ref();
        if !context.is_some_and(|context| context.reaches_old_machine) {
            return Ok(false);
        }
        let old = self.state.host(&self.request.node);
        let kubeconfig = old.machine()?.kubelet_kubeconfig();
        Ok(!old.has_path(&kubeconfig)?)
    }

    fn check_step_files(
        &self,
        main: &CheckedMemberChange,
        for_events: Option<&CheckedMemberChange>,
    ) -> PlanResult<()> {
        let changes = std::iter::once(main).chain(for_events);
        let contexts = changes.filter_map(|change| change.context.as_ref());
        collect_all(contexts.map(|context| context.check_step_file(self.state))).map(drop)
    }
}

fn describe_left_out(why: &OperationError) -> String {
    let label = format!("{}: ", events::NAME);
    let reason = why.message.strip_prefix(&label).unwrap_or(&why.message);
    format!("{} is left out: {reason}", events::NAME)
}

fn describe_skipped_kubernetes(request: &MembershipRequest, why: &OperationError) -> String {
    format!(
        "Kubernetes doesn't answer, so its steps are skipped ({why}); when it answers again: kopsrun add-node {}",
        request.target_host()
    )
}

/// Returns hints about what the operator has to do after the change.
fn list_next_steps(
    request: &MembershipRequest,
    facts: &MembershipFacts,
    left_out: Option<&str>,
) -> Vec<String> {
    let mut next = Vec::new();
    if let Some(why) = left_out {
        next.push(format!("{why}; when that is fixed, run this command again"));
    }
    if let Some(new) = &request.with {
        next.push(format!(
            "in the inventory, add {new} to the groups of {0}, then remove {0}",
            request.node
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
