//! A member's id never comes back.

use crate::engine::step::StepDefinition;
use crate::engine::{StepCheck, StepFailure};
use crate::etcd::members;
use crate::node::remove::RemoveContext;

pub(crate) fn step(node: &str) -> StepDefinition<RemoveContext> {
    let sentence = "remove its member by its id; a leader hands over first";
    StepDefinition::new("remove-member", check, run)
        .title(format!("Remove {node} from the members of etcd"))
        .sentence(sentence)
        .point_of_no_return()
}

async fn check(work: &RemoveContext) -> Result<StepCheck, StepFailure> {
    let Some(membership) = &work.membership else {
        return Ok(StepCheck::Done("it is no member of etcd".to_owned()));
    };
    let there = membership.etcd.members().await?;
    Ok(
        match there.iter().any(|member| Some(member.id) == membership.id) {
            true => StepCheck::Needed,
            false => StepCheck::Done(format!("{} members are left", there.len())),
        },
    )
}

async fn run(work: &RemoveContext) -> Result<(), StepFailure> {
    let Some((membership, id)) = work
        .membership
        .as_ref()
        .and_then(|membership| Some((membership, membership.id?)))
    else {
        return Ok(());
    };
    // Others may have died since the plan was made.
    let view = membership.etcd.cluster_view().await?;
    members::can_remove(&view, id)?;
    members::remove_by_id(&membership.etcd, &view, id).await
}
