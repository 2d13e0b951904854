//! The change of one member, from its plan to steps that can be run.

use super::collect_facts::ClusterAccess;
use super::facts::{CertificateSource, MembershipFacts, MembershipIntent};
use super::membership_context::{MembershipContext, TemplateMember};
use super::plan::{MembershipOverrides, MembershipPlan};
use super::{MembershipRequest, intent_file, steps};
use crate::engine::cluster_site::ClusterSite;
use crate::engine::{PlanPart, RunContext};
use crate::facts::etcd::inspect_machine::{DataDirState, MachineState};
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
    // Its own data are of a member that nobody can reach any more. Other data aren't meant.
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

/// On the host that was named.
pub(super) fn has_healthy_member(facts: &MembershipFacts) -> bool {
    let mut members = facts.view.members.iter();
    members.any(|seen| seen.healthy() && seen.member.peer_urls.contains(&facts.node.peer_url))
}

impl PlannedMember {
    /// What an earlier run has removed can't be asked for its address.
    pub(super) fn may_move(&self) -> bool {
        let old = self.plan.old.as_ref();
        old.map_or(self.facts.earlier.is_some(), |old| {
            !old.peer_urls.contains(&self.facts.target.peer_url)
        })
    }

    /// `mark`: what the cluster lock holds.
    pub(super) fn into_change(
        self,
        options: &MembershipRequest,
        mark: Option<String>,
    ) -> CheckedMemberChange {
        let (facts, plan, access) = (self.facts, self.plan, self.access);
        let mut change = CheckedMemberChange::new(&self.cx.site, &facts, plan.clone());
        let Some(remote) = access.remotes.get(options.target_host()).cloned() else {
            return change;
        };
        let old_remote = access.remotes.get(&options.node);
        change.context = Some(Arc::new(MembershipContext {
            cx: self.cx,
            etcd: Arc::clone(&access.etcd),
            branch: plan.branch,
            issues: matches!(facts.certificates, CertificateSource::New(_)),
            old: plan.old.clone(),
            voters: plan.steps.last().map_or(0, |one| one.after.voters),
            node: facts.node,
            target: facts.target,
            remote,
            old_remote: old_remote.filter(|_| options.with.is_some()).cloned(),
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
    /// With the name of its file.
    intent: (&'static str, MembershipIntent),
    /// None: the new machine isn't connected, so the steps can only be shown.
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
        for one in &self.plan.steps {
            let step = (one.step.define)(&self.names);
            part.planned.push(PlannedStep {
                done: one.done,
                tolerance: Some(one.after),
                ..step.planned.clone()
            });
            part.steps.extend(
                self.context
                    .as_ref()
                    .map(|context| step.bind_context(context)),
            );
        }
        let (file, intent) = &self.intent;
        part.with_intent(file, Some(&intent.node), intent)
    }
}
