//! The snapshot becomes the data of each member.

use crate::engine::step::StepDefinition;
use crate::engine::{StepCheck, StepFailure};
use crate::ops::restore_etcd::restore_context::RestoreContext;

pub(super) fn step() -> StepDefinition<RestoreContext> {
    let sentence = "restore the same snapshot with a new cluster token and new ids into a temporary directory, then move it into place";
    StepDefinition::new("restore", check, run)
        .title("Restore the snapshot on every member")
        .sentence(sentence)
}

async fn check(work: &RestoreContext) -> Result<StepCheck, StepFailure> {
    Ok(match work.unrestored_hosts().await?.is_empty() {
        true => StepCheck::Done(format!(
            "data of cluster {:x} in place",
            work.intent.cluster_id()
        )),
        false => StepCheck::Needed,
    })
}

async fn run(work: &RestoreContext) -> Result<(), StepFailure> {
    work.must_be_stopped().await?;
    let behind = work.unrestored_hosts().await?;
    work.parts_on(
        behind.into_iter().map(|(host, _)| host).collect(),
        "restore",
    )
    .await
}
