//! Stops the etcd process of the removed member, and moves its data aside.

use super::{MembershipStep, StepForecast, StepNames};
use crate::membership::facts::MembershipOrder;
use crate::membership::membership_context::MembershipContext;
use kopsrun_facts::etcd::inspect_member_machine;
use kopsrun_facts::etcd::inspect_member_machine::DataDirState;
use kopsrun_step_engine::step::StepDefinition;
use kopsrun_step_engine::{OperationError, StepCheck};

pub(super) const STEP: MembershipStep = MembershipStep {
    id: "retire",
    foresee: |_| StepForecast::Needed,
    define,
};

fn define(names: &StepNames) -> StepDefinition<MembershipContext> {
    let StepNames { node, .. } = names;
    let sentence = format!("stop etcd on {node} and move its data aside");
    StepDefinition::new(STEP.id, check, run)
        .title(format!("Stop the removed etcd member on {node}"))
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
