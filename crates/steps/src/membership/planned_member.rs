//! Turns the plan for the change of one member into steps that can be run.

use super::facts::{CertificateSource, MembershipFacts, MembershipIntent, MembershipOrder};
use super::member_survey::MemberSurvey;
use super::membership_context::MembershipContext;
use super::plan::MembershipPlan;
use super::{MembershipRequest, intent_file, steps};
use kopsrun_journal::PlannedStep;
use kopsrun_state::{ClusterState, PlanResult};
use kopsrun_step_engine::cluster_site::ClusterSite;
use kopsrun_step_engine::{OperationError, PlanPart, RunContext};
use std::sync::Arc;

pub(super) struct PlannedMember {
    /// The run, with the site and the client of the member's etcd cluster.
    pub(super) cx: RunContext,
    pub(super) survey: MemberSurvey,
    pub(super) plan: MembershipPlan,
}

impl PlannedMember {
    /// Returns true if the member's peer URL may change. That is assumed if an earlier run has
    /// removed the old member, whose address is then unknown.
    pub(super) fn may_move(&self) -> bool {
        let facts = &self.survey.facts;
        let old = self.plan.old.as_ref();
        old.map_or(facts.earlier.is_some(), |old| {
            !old.peer_urls.contains(&facts.target.peer_url)
        })
    }

    /// Adds the context that the steps need to run, if the new machine is reachable.
    pub(super) fn into_change(
        self,
        request: &MembershipRequest,
        state: &ClusterState,
    ) -> PlanResult<CheckedMemberChange> {
        let facts = self.survey.facts;
        let plan = self.plan;
        let mut change = CheckedMemberChange::new(&self.cx.site, &facts, plan.clone());

        let target_fault = state.host(request.target_host()).why_unreachable();
        let reaches_old_machine =
            request.with.is_some() && state.host(&request.node).why_unreachable()?.is_none();
        if target_fault?.is_some() {
            return Ok(change);
        }

        let set = match facts.certificates {
            CertificateSource::Backup(_) => state.newest_archive(&facts.target.host)?.set.clone(),
            _ => None,
        };
        change.context = Some(Arc::new(MembershipContext {
            cx: self.cx,
            branch: plan.branch,
            issues: matches!(facts.certificates, CertificateSource::New(_)),
            old: plan.old.clone(),
            voters: plan.steps.last().map_or(0, |step| step.after.voters),
            node: facts.node,
            target: facts.target,
            reaches_old_machine,
            template_member: self.survey.template_member,
            set,
            verified: std::sync::OnceLock::new(),
            retire_failure: std::sync::OnceLock::new(),
        }));
        Ok(change)
    }
}

/// A change that the quorum rules allow.
pub(super) struct CheckedMemberChange {
    names: steps::StepNames,
    pub(super) plan: MembershipPlan,
    /// The name of the intent file, and the intent to store in it.
    intent: (&'static str, MembershipIntent),
    /// Why the member gets no certificates. The plan allows that only for a machine that can't be
    /// read yet, because that may have them.
    pub(super) missing_certificates: Option<OperationError>,
    /// The steps' context, or `None` if the new machine isn't connected and only a plan is shown.
    pub(super) context: Option<Arc<MembershipContext>>,
}

impl CheckedMemberChange {
    /// Returns true if the old member is dead, or was when an earlier run removed it.
    pub(super) fn replaces_dead(&self) -> bool {
        let (_, intent) = &self.intent;
        intent.branch == MembershipOrder::RemoveFirst && intent.old.is_some()
    }

    pub(super) fn new(site: &ClusterSite, facts: &MembershipFacts, plan: MembershipPlan) -> Self {
        Self {
            names: steps::StepNames {
                node: facts.node.host.clone(),
                target: facts.target.host.clone(),
                address: facts.target.peer_url.clone(),
            },
            intent: (intent_file(site), plan.intent(facts)),
            plan,
            missing_certificates: match &facts.certificates {
                CertificateSource::Missing(why) => Some(why.clone()),
                _ => None,
            },
            context: None,
        }
    }

    pub(super) fn plan_part(&self) -> PlanPart {
        let mut part = PlanPart::default();
        for plan_step in &self.plan.steps {
            let step = (plan_step.step.define)(&self.names);
            part.planned.push(PlannedStep {
                done: plan_step.done,
                tolerance: Some(plan_step.after),
                ..step.planned.clone()
            });
            if let Some(context) = &self.context {
                part.steps.push(step.bind_context(context));
            }
        }

        let (file, intent) = &self.intent;
        part.with_intent(file, Some(&intent.node), intent)
    }
}
