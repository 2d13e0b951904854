//! Verifies that all members are healthy and serve the same data.

use super::{MembershipStep, PROBE_PAUSE, StepForecast, StepNames, label};
use crate::membership::membership_context::MembershipContext;
use kopsrun_cluster::etcd::etcd_instance::EtcdClusterKind;
use kopsrun_cluster::{ClusterView, EtcdMember, LOCK_KEY, MemberHealth};
use kopsrun_facts::connections::RunConnections;
use kopsrun_step_engine::hint::suggest_command;
use kopsrun_step_engine::step::StepDefinition;
use kopsrun_step_engine::wording::count_of;
use kopsrun_step_engine::{OperationError, StepCheck};
use std::time::Duration;

/// The time that the cluster may take to become healthy again after the last change.
const HEALTHY_LIMIT: Duration = Duration::from_secs(60);

pub(super) const STEP: MembershipStep = MembershipStep {
    id: "verify",
    foresee: |_| StepForecast::Needed,
    define,
};

fn define(_: &StepNames) -> StepDefinition<MembershipContext> {
    let sentence =
        "check that all voters are healthy, no learner is left, and all members have equal data";
    StepDefinition::new(STEP.id, check, run)
        .title("Verify the etcd cluster")
        .sentence(sentence)
}

async fn check(member_change: &MembershipContext) -> Result<StepCheck, OperationError> {
    let verified = member_change.verified.get().cloned();
    Ok(verified.map_or(StepCheck::Needed, StepCheck::Done))
}

async fn run(member_change: &MembershipContext) -> Result<(), OperationError> {
    let mut wait = member_change
        .cx
        .wait()
        .uninterruptible()
        .begin("etcd to be healthy");
    loop {
        let result = match member_change.read_view().await {
            Ok(view) => check_result(member_change, &view).await,
            Err(why) => Err(why),
        };
        match result {
            Ok(sentence) => {
                member_change.verified.get_or_init(|| sentence);
                return Ok(());
            }
            Err(why) if wait.duration() > HEALTHY_LIMIT => return Err(why),
            Err(why) => wait.pause(PROBE_PAUSE * 3, &why.message).await?,
        }
    }
}

/// Checks everything that must be true after the change, and returns a summary. The error names the
/// first condition that fails.
async fn check_result(
    member_change: &MembershipContext,
    view: &ClusterView,
) -> Result<String, OperationError> {
    let fail = |text: String| Err(OperationError::new(text));
    let voters = view.voters();
    // A view is stale if no quorum has confirmed its member list.
    if view.stale {
        return fail("quorum is lost".to_owned());
    }
    if let Some(old) = member_change.old.as_ref().and_then(|o| view.by_id(o.id)) {
        return fail(format!(
            "the old member {:x} is still in the member list",
            old.member.id
        ));
    }
    if voters.learners > 0 {
        return fail("there is still a learner".to_owned());
    }
    if voters.total != member_change.voters {
        return fail(format!(
            "the cluster has {}, expected {}",
            count_of(voters.total, "voter"),
            member_change.voters
        ));
    }

    if let Some(unhealthy) = view.members.iter().find(|s| !s.healthy()) {
        let why = match &unhealthy.health {
            MemberHealth::Sick { reason } => reason.as_str(),
            _ => "it never started",
        };
        return fail(format!(
            "{} is not healthy: {why}",
            unhealthy.member.label()
        ));
    }
    let Some(leader) = view.leader else {
        return fail("the members don't agree on a leader".to_owned());
    };
    if !view.alarms.is_empty() {
        return fail(format!("alarms: {}", view.alarms.join(", ")));
    }

    let members: Vec<EtcdMember> = view.members.iter().map(|s| s.member.clone()).collect();
    let Some(new) = member_change.target.find(members.iter()) else {
        return fail(format!(
            "{} is not an etcd member",
            member_change.target.host
        ));
    };
    // This run wrote the cluster lock before it changed anything, so the new member must have that
    // key if it has received the data. The separate etcd cluster for events has no lock.
    let etcd = member_change.cx.etcd().await?;
    if member_change.cx.site.etcd_cluster == EtcdClusterKind::Main
        && let Some(lock_value) = member_change.cx.read_lock_value().await
        && etcd.get_from(new, LOCK_KEY).await?.as_deref() != Some(lock_value.as_bytes())
    {
        return fail(format!(
            "{} is missing a key that was written before the change",
            member_change.target.host
        ));
    }

    let (revision, same) = etcd.compare_hashes(&members).await?;
    if !same {
        return Err(OperationError::new(format!(
            "the members have different data at revision {revision}"
        ))
        .hint(suggest_command(
            "compare the members before you change anything else",
            "kopsrun etcd status",
        )));
    }

    Ok(format!(
        "{}, all healthy, {} more may fail, leader {}, equal data at revision {revision}",
        count_of(voters.total, "voter"),
        voters.tolerance(),
        label(view, leader)
    ))
}
