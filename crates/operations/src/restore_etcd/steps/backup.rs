//! The step that takes the first backup set of the restored cluster.

use crate::restore_etcd::restore_context::RestoreContext;
use kopsrun_backup::BackupSet;
use kopsrun_journal::MessageLevel;
use kopsrun_step_engine::step::StepDefinition;
use kopsrun_step_engine::{OperationError, StepCheck};
use kopsrun_tools::backup as sets;
use kopsrun_tools::backup::drill;

pub(super) fn step() -> StepDefinition<RestoreContext> {
    let sentence = "take the first backup set with the new cluster id; older sets still belong to this cluster";
    StepDefinition::new("backup", check, run)
        .title("Take a new backup and verify it")
        .sentence(sentence)
}

/// Reports the step as done if a backup set of the restored cluster exists.
async fn check(restore: &RestoreContext) -> Result<StepCheck, OperationError> {
    let id = format!("{:x}", restore.intent.cluster_id());
    let all_sets = kopsrun_backup::list(&restore.cx.site.backups)?.sets;
    let is_of_restored_cluster = |set: &BackupSet| {
        let snapshot = set.manifest.snapshot.as_ref();
        snapshot.is_some_and(|s| s.cluster_id == id)
    };
    Ok(match all_sets.into_iter().rfind(is_of_restored_cluster) {
        Some(set) if set.read_verification().is_some() => {
            StepCheck::Done(format!("{} is VERIFIED", set.manifest.set))
        }
        Some(set) => StepCheck::Done(format!("{} created, not verified", set.manifest.set)),
        None => StepCheck::Needed,
    })
}

async fn run(restore: &RestoreContext) -> Result<(), OperationError> {
    let seal = sets::safety_set::choose_encryption(&restore.cx.site, &restore.cx)?;
    let create = sets::CreateBackupOptions {
        hosts: restore.hosts.iter().map(|host| host.name.clone()).collect(),
        more: Vec::new(),
        seal,
    };
    let set = sets::create(&restore.cx.site, &create, &restore.cx).await?;

    if let Err(why) = drill::drill(&restore.cx.site, &set, &restore.programs, &restore.cx).await {
        restore.note(
            MessageLevel::Warning,
            format!("{} is not verified: {}", set.manifest.set, why.message),
        );
    }
    Ok(())
}
