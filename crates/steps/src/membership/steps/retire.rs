//! Stops the etcd process of the removed member, and moves its data aside. A later step deletes
//! that data (`remove_data`).

use super::{MembershipStep, StepForecast, StepNames};
use crate::membership::facts::MembershipOrder;
use crate::membership::membership_context::MembershipContext;
use crate::remove_data::is_of_removed_member;
use kopsrun_facts::etcd::inspect_member_machine;
use kopsrun_facts::etcd::inspect_member_machine::DataDirState;
use kopsrun_step_engine::step::StepDefinition;
use kopsrun_step_engine::{OperationError, StepCheck};

pub(super) const STEP: MembershipStep = MembershipStep {
    id: "retire",
    foresee: |_| StepForecast::Needed,
    define: |names| describe_step(names, StepDefinition::new(STEP.id, check, run)),
};

/// The step for an unhealthy member. Its host needs it only if the new member is on another one.
pub(super) const AFTER_FAILURE: MembershipStep = MembershipStep {
    foresee: |input| {
        if input.facts.node.host == input.facts.target.host {
            StepForecast::Omitted
        } else {
            StepForecast::Needed
        }
    },
    define: |names| {
        describe_step(
            names,
            StepDefinition::new(STEP.id, check_after_failure, run_after_failure),
        )
    },
    ..STEP
};

fn describe_step(
    names: &StepNames,
    step: StepDefinition<MembershipContext>,
) -> StepDefinition<MembershipContext> {
    let StepNames { node, .. } = names;
    let sentence = format!("stop etcd on {node} and move its data aside");
    step.title(format!("Stop the removed etcd member on {node}"))
        .sentence(sentence)
}

/// Returns `Done` if the removed member's etcd is stopped and its data directory is clear, or if
/// its machine is unreachable. A removed member can't rejoin.
async fn check(member_change: &MembershipContext) -> Result<StepCheck, OperationError> {
    if !member_change.reaches_old_machine {
        return Ok(StepCheck::Done(format!(
            "{} is unreachable; its member can't rejoin",
            member_change.node.host
        )));
    }

    let remote = member_change.cx.site.host(&member_change.node.host).await?;
    let inspection =
        inspect_member_machine::inspect_machine(&remote, &member_change.template_member.service)
            .await?;
    Ok(match inspection.data() {
        DataDirState::None if !inspection.running => {
            StepCheck::Done("no etcd runs, its data directory is clear".to_owned())
        }
        DataDirState::Of(identity)
            if member_change
                .read_members()
                .await?
                .iter()
                .any(|m| m.id == identity.member) =>
        {
            StepCheck::Blocked(OperationError::new(format!(
                "{} has the data of a current etcd member",
                member_change.node.host
            )))
        }
        _ => StepCheck::Needed,
    })
}

async fn run(member_change: &MembershipContext) -> Result<(), OperationError> {
    assert!(
        member_change.branch == MembershipOrder::LearnerFirst,
        "only a member elsewhere is retired"
    );
    if !member_change.reaches_old_machine {
        return Ok(());
    }
    let remote = member_change.cx.site.host(&member_change.node.host).await?;
    member_change.stop_old_etcd(&remote).await
}

/// Does the work of [`check`] for a member that was unhealthy. Another machine may have taken its
/// address, and a fault of its own machine must not fail the replacement.
async fn check_after_failure(
    member_change: &MembershipContext,
) -> Result<StepCheck, OperationError> {
    let host = &member_change.node.host;
    if !member_change.reaches_old_machine {
        return check(member_change).await;
    }
    if let Some(why) = member_change.retire_failure.get() {
        return Ok(StepCheck::Done(format!("NOT stopped: {why}")));
    }

    let inspect = async {
        let remote = member_change.cx.site.host(host).await?;
        let service = &member_change.template_member.service;
        inspect_member_machine::inspect_machine(&remote, service).await
    };
    Ok(match inspect.await {
        Ok(inspection) => StepCheck::done_if(
            !is_of_removed_member(inspection.data(), &member_change.read_view().await?),
            "its data directory has nothing of the removed member",
        ),
        Err(why) => StepCheck::Done(format!("NOT checked: {why}")),
    })
}

async fn run_after_failure(member_change: &MembershipContext) -> Result<(), OperationError> {
    let stop = async {
        let remote = member_change.cx.site.host(&member_change.node.host).await?;
        member_change.stop_old_etcd(&remote).await
    };
    if let Err(why) = stop.await {
        member_change.retire_failure.get_or_init(|| why);
    }
    Ok(())
}
