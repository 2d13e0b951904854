//! The steps of a membership change, one in each file. A member joins with the lists `PREPARE` and
//! `JOIN`, and leaves with `LEAVE`. A replacement runs these lists in one of three orders.

mod add_learner;
mod catch_up;
mod certificates;
pub(super) mod prepare;
mod promote;
pub(crate) mod remove_member;
mod retire;
mod start;
mod stop_old;
mod verify;

use super::facts::{MembershipFacts, MembershipOrder};
use super::membership_context::MembershipContext;
use kopsrun_cluster::etcd::quorum::MembershipChange;
use kopsrun_cluster::{ClusterView, EtcdMember, ObservedMember};
use kopsrun_step_engine::step::StepDefinition;
use std::time::Duration;

/// The steps that change only the new machine, and don't affect the cluster.
const PREPARE: &[MembershipStep] = &[stop_old::STEP, prepare::STEP, certificates::STEP];
const JOIN: &[MembershipStep] = &[
    add_learner::STEP,
    start::STEP,
    catch_up::STEP,
    promote::STEP,
];
const LEAVE: &[MembershipStep] = &[remove_member::STEP];

pub(super) fn in_order(order: MembershipOrder) -> Vec<MembershipStep> {
    match order {
        MembershipOrder::RemoveFirst => {
            [PREPARE, LEAVE, JOIN, &[retire::AFTER_FAILURE, verify::STEP]]
        }
        MembershipOrder::LearnerFirst => [PREPARE, JOIN, LEAVE, &[retire::STEP, verify::STEP]],
        MembershipOrder::InPlace => [LEAVE, PREPARE, JOIN, &[verify::STEP]],
    }
    .concat()
}

/// A step as the plan knows it, before any host is connected.
#[derive(Debug, Clone, Copy)]
pub(super) struct MembershipStep {
    pub(super) id: &'static str,
    pub(super) foresee: fn(&PlanInput<'_>) -> StepForecast,
    pub(super) define: fn(&StepNames) -> StepDefinition<MembershipContext>,
}

/// The state of a step, as predicted from the facts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum StepForecast {
    /// The step is not part of this plan.
    Omitted,
    Done,
    Needed,
    /// The step is needed, and changes the member list.
    Changes(MembershipChange),
}

impl StepForecast {
    fn unless(self, is_done: bool) -> Self {
        if is_done { Self::Done } else { self }
    }
}

pub(super) struct PlanInput<'a> {
    pub(super) facts: &'a MembershipFacts,
    /// The member to remove, if it is still in the member list.
    pub(super) old: Option<&'a ObservedMember>,
    /// The new member, if it is already in the member list.
    pub(super) new: Option<&'a EtcdMember>,
    /// True if a member is only added, and none is replaced.
    pub(super) adds: bool,
}

impl PlanInput<'_> {
    fn is_promoted(&self) -> bool {
        self.new.is_some_and(|member| !member.learner)
    }
}

/// The names for the titles of the steps. They are known before any host is connected.
#[derive(Debug, Default)]
pub(super) struct StepNames {
    pub(super) node: String,
    pub(super) target: String,
    pub(super) address: String,
}

/// The base interval between two probes of etcd.
const PROBE_PAUSE: Duration = Duration::from_millis(100);

fn label(view: &ClusterView, id: u64) -> String {
    view.by_id(id)
        .map_or_else(|| format!("{id:x}"), |s| s.member.label().to_owned())
}
