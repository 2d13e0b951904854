//! Turns the plan for the change of one member into steps that can be run.

use super::collect_facts::ClusterAccess;
use super::facts::{CertificateSource, MembershipFacts, MembershipIntent};
use super::membership_context::{MembershipContext, TemplateMember};
use super::plan::{MembershipOverrides, MembershipPlan};
use super::{MembershipRequest, intent_file, steps};
use crate::engine::cluster_site::ClusterSite;
use crate::engine::{PlanPart, RunContext};
use crate::facts::etcd::inspect_member_machine::{DataDirState, MachineState};
use kopsrun_backup::BackupSet;
use kopsrun_journal::PlannedStep;
use std::sync::Arc;

pub(super) struct PlannedMember {
    pub(super) cx: RunContext,
    pub(super) access: ClusterAccess,
    pub(super) facts: MembershipFacts,
    pub(super) plan: MembershipPlan,
    pub(super) template_member: TemplateMember,
    pub(super) set: Option<BackupSet>,
}

pub(super) fn choose_overrides(
    options: &MembershipRequest,
    facts: &MembershipFacts,
    access: &ClusterAccess,
) -> MembershipOverrides {
    // After the machine has changed its address, its data belongs to a member that is unreachable
    // for good. This doesn't apply to the data of another cluster.
    let has_useless_data = access.has_moved
        && options.with.is_none()
        && matches!(facts.machine, MachineState::Reachable { data: DataDirState::Of(identity), .. }
            if identity.cluster == facts.view.cluster_id);
    MembershipOverrides {
        in_place: options.in_place,
        discard_data: options.discard_data || has_useless_data,
        adds: options.adds,
    }
}

/// Returns true if the host that the command names has a healthy member.
pub(super) fn has_healthy_member(facts: &MembershipFacts) -> bool {
    let mut members = facts.view.members.iter();
    members.any(|seen| seen.healthy() && seen.member.peer_urls.contains(&facts.node.peer_url))
}

impl PlannedMember {
    /// Returns true if the member's peer URL may change. That is assumed if an earlier run has
    /// removed the old member, whose address is then unknown.
    pub(super) fn may_move(&self) -> bool {
        let old = self.plan.old.as_ref();
        old.map_or(self.facts.earlier.is_some(), |old| {
            !old.peer_urls.contains(&self.facts.target.peer_url)
        })
    }

    /// Adds the context that the steps need to run. `mark` is the value of the cluster lock.
    pub(super) fn into_change(
        self,
        options: &MembershipRequest,
        mark: Option<String>,
    ) -> CheckedMemberChange {
        let facts = self.facts;
        let plan = self.plan;
        let access = self.access;
        let mut change = CheckedMemberChange::new(&self.cx.site, &facts, plan.clone());
        let Some(remote) = access.remotes.get(options.target_host()).cloned() else {
            return change;
        };

        let old_remote = if options.with.is_some() {
            access.remotes.get(&options.node).cloned()
        } else {
            None
        };
        change.context = Some(Arc::new(MembershipContext {
            cx: self.cx,
            etcd: Arc::clone(&access.etcd),
            branch: plan.branch,
            issues: matches!(facts.certificates, CertificateSource::New(_)),
            old: plan.old.clone(),
            voters: plan.steps.last().map_or(0, |step| step.after.voters),
            node: facts.node,
            target: facts.target,
            remote,
            old_remote,
            template_member: self.template_member,
            set: self.set,
            mark,
            verified: std::sync::OnceLock::new(),
        }));
        change
    }
}

/// A change that the quorum rules allow.
pub(super) struct CheckedMemberChange {
    names: steps::StepNames,
    pub(super) plan: MembershipPlan,
    /// The name of the intent file, and the intent to store in it.
    intent: (&'static str, MembershipIntent),
    /// The steps' context, or `None` if the new machine isn't connected and only a plan is shown.
    pub(super) context: Option<Arc<MembershipContext>>,
}

impl CheckedMemberChange {
    pub(super) fn new(site: &ClusterSite, facts: &MembershipFacts, plan: MembershipPlan) -> Self {
        Self {
            names: steps::StepNames {
                node: facts.node.host.clone(),
                target: facts.target.host.clone(),
                address: facts.target.peer_url.clone(),
            },
            intent: (intent_file(site), plan.intent(facts)),
            plan,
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
