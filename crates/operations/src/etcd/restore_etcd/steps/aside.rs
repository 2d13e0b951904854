//! Old data are kept, out of the way.

use crate::engine::step::StepDefinition;
use crate::engine::{StepCheck, StepFailure};
use crate::etcd::membership::DataDirState;
use crate::etcd::restore_etcd::restore_context::RestoreContext;

pub(super) fn step() -> StepDefinition<RestoreContext> {
    let sentence =
        "rename 'member' to 'member.before-RUN' in each data directory; nothing is deleted";
    StepDefinition::new("aside", check, run)
        .title("Move the existing etcd data aside")
        .sentence(sentence)
        .undo(undo)
}

async fn check(work: &RestoreContext) -> Result<StepCheck, StepFailure> {
    let left = work.unrestored_hosts().await?;
    Ok(
        match left.iter().find(|(_, data)| *data != DataDirState::None) {
            Some(_) => StepCheck::Needed,
            None => StepCheck::Done("no old data left to move".to_owned()),
        },
    )
}

async fn run(work: &RestoreContext) -> Result<(), StepFailure> {
    work.must_be_stopped().await?;
    let behind = work.unrestored_hosts().await?;
    let old = behind
        .into_iter()
        .filter(|(_, data)| *data != DataDirState::None);
    work.parts_on(old.map(|(host, _)| host).collect(), "aside")
        .await
}

/// Whatever lies in their place makes room for the data that were there, and is kept.
async fn undo(work: &RestoreContext) -> Result<String, StepFailure> {
    work.must_be_stopped().await?;
    work.parts_on(work.hosts.iter().collect(), "back").await?;
    Ok("the old data is back in place".to_owned())
}
