//! The step that moves the old etcd data aside, without deleting it.

use crate::restore_etcd::restore_context::RestoreContext;
use futures::future::join_all;
use kopsrun_facts::etcd::member_host::RestoreHost;
use kopsrun_step_engine::step::StepDefinition;
use kopsrun_step_engine::tagged_playbook::vars;
use kopsrun_step_engine::{OperationError, StepCheck};

pub(super) fn step() -> StepDefinition<RestoreContext> {
    let sentence =
        "rename 'member' to 'member.before-RUN' in each data directory; nothing is deleted";
    StepDefinition::new("aside", check, run)
        .title("Move the existing etcd data aside")
        .sentence(sentence)
        .undo(undo)
}

async fn check(restore: &RestoreContext) -> Result<StepCheck, OperationError> {
    let old = restore.hosts_with_old_data().await?;
    Ok(StepCheck::done_if(
        old.is_empty(),
        "no old data is in the way",
    ))
}

async fn run(restore: &RestoreContext) -> Result<(), OperationError> {
    restore.must_be_stopped().await?;
    let old = restore.hosts_with_old_data().await?;
    restore.parts_on(old, "aside").await
}

/// Moves the old data back. Any data that is in its place now is moved aside and kept.
async fn undo(restore: &RestoreContext) -> Result<String, OperationError> {
    restore.must_be_stopped().await?;
    let all = join_all(restore.hosts.iter().map(|host| put_back(restore, host))).await;
    all.into_iter().collect::<Result<(), _>>()?;
    Ok("the old data is back in place".to_owned())
}

/// Moves the old data back on one host. A host that had no data doesn't keep the restored data in
/// place either, because that would be mistaken for the newest data of the cluster.
async fn put_back(restore: &RestoreContext, host: &RestoreHost) -> Result<(), OperationError> {
    let data = host.data_now(&restore.cx.site).await?;
    let is_restored = restore
        .intent
        .is_restored_member(host.future_member(), data);
    let mut all = restore.vars(host)?;
    all.extend(vars([("etcd_is_restored", is_restored.into())]));
    restore.parts().run(&host.name, "back", all).await
}
