//! Starts the new member, and waits until it has joined the cluster.

use super::{MembershipStep, StepForecast, StepNames};
use crate::membership::membership_context::MembershipContext;
use kopsrun_cluster::{EtcdMember, MemberHealth};
use kopsrun_facts::connections::RunConnections;
use kopsrun_facts::etcd::inspect_member_machine::DataDirState;
use kopsrun_step_engine::step::StepDefinition;
use kopsrun_step_engine::{OperationError, StepCheck};
use std::time::Duration;

/// The time that a member may take from its start until it has published its name. A leader
/// election may happen in between.
const START_LIMIT: Duration = Duration::from_secs(90);
/// The limit in place of [`START_LIMIT`] if etcd runs from an image, which has to be pulled first.
const POD_START_LIMIT: Duration = Duration::from_secs(600);
const PAUSE: Duration = Duration::from_millis(200);

pub(super) const STEP: MembershipStep = MembershipStep {
    id: "start",
    foresee: |input| {
        StepForecast::Needed
            .unless(input.is_promoted() || input.new.is_some_and(EtcdMember::has_started))
    },
    define,
};

fn define(names: &StepNames) -> StepDefinition<MembershipContext> {
    let StepNames { target, .. } = names;
    let sentence = format!("start etcd on {target} with the initial cluster state 'existing'");
    StepDefinition::new(STEP.id, check, run)
        .tolerate_lost_answer()
        .title(format!("Start etcd on {target}"))
        .sentence(sentence)
        .undo(undo)
}

/// Returns `Done` if the new member has published its name and answers.
async fn check(member_change: &MembershipContext) -> Result<StepCheck, OperationError> {
    let Some(new) = member_change.new_member().await? else {
        return Ok(StepCheck::Blocked(OperationError::new(
            "the new member is no longer in the member list",
        )));
    };
    if !new.has_started() {
        return Ok(StepCheck::Needed);
    }
    let seen = member_change.cx.etcd().await?.member_health(new).await;
    Ok(match seen.health {
        MemberHealth::Healthy { .. } | MemberHealth::Learning => {
            StepCheck::Done("joined the cluster and answers".to_owned())
        }
        MemberHealth::Sick { .. } | MemberHealth::Unstarted => StepCheck::Needed,
    })
}

async fn run(member_change: &MembershipContext) -> Result<(), OperationError> {
    // Data of another member would keep the new member from joining, or worse.
    if !matches!(
        super::stop_old::check(member_change).await?,
        StepCheck::Done(_)
    ) {
        return Err(OperationError::new(format!(
            "the data directory on {} has data of an old member",
            member_change.target.host
        )));
    }

    member_change
        .run_playbook_tag(&member_change.target.host, "start", &[])
        .await?;

    let mut wait = member_change
        .cx
        .wait()
        .begin(&format!("{} to join", member_change.target.host));
    let limit = if member_change.template_member.service.image().is_some() {
        POD_START_LIMIT
    } else {
        START_LIMIT
    };
    let limit = member_change.allow_for_database(limit).await;
    while !matches!(check(member_change).await?, StepCheck::Done(_)) {
        if wait.duration() > limit {
            return Err(didnt_start(member_change, limit).await);
        }
        wait.pause(PAUSE, "").await?;
    }
    Ok(())
}

/// Stops a learner and moves its data aside, since both are useless once the learner is removed. A
/// voter is left alone.
async fn undo(member_change: &MembershipContext) -> Result<String, OperationError> {
    if member_change
        .new_member()
        .await?
        .is_some_and(|m| !m.learner)
    {
        return Ok("etcd keeps running: the member is a voter".to_owned());
    }

    let inspection = member_change.inspect_target().await?;
    // A static pod that isn't running yet may still start, because the kubelet has its manifest.
    if !member_change.template_member.service.pod
        && !inspection.running
        && inspection.data() == DataDirState::None
    {
        return Ok("etcd is not running".to_owned());
    }
    let remote = member_change.connect_target().await?;
    member_change.stop_old_etcd(&remote).await?;
    Ok("etcd was stopped and its data moved aside".to_owned())
}

async fn didnt_start(member_change: &MembershipContext, limit: Duration) -> OperationError {
    let service = &member_change.template_member.service;
    let failure = OperationError::new(format!(
        "etcd on {} didn't join within {} s",
        member_change.target.host,
        limit.as_secs()
    ));
    match member_change.connect_target().await {
        Ok(remote) => service.add_log(&remote, failure).await,
        Err(_) => failure.hint(service.advice()),
    }
}
