//! The step that takes the first backup set of the restored cluster.

use crate::restore_etcd::restore_context::RestoreContext;
use kopsrun_backup::BackupSet;
use kopsrun_journal::MessageLevel;
use kopsrun_step_engine::OperationError;
use kopsrun_step_engine::step::StepDefinition;
use kopsrun_tools::backup as sets;
use kopsrun_tools::backup::drill;

pub(super) fn step() -> StepDefinition<RestoreContext> {
    let sentence = "take the first backup set with the new cluster id; older sets still belong to this cluster";
    StepDefinition::once("backup", run)
        .title("Take a new backup and verify it")
        .sentence(sentence)
}

/// Takes a set unless the restored cluster has a verified one. A failed drill is only a warning,
/// because the controller may have no etcd to run it with.
async fn run(restore: &RestoreContext) -> Result<String, OperationError> {
    let id = format!("{:x}", restore.intent.cluster_id());
    let all_sets = kopsrun_backup::list(&restore.cx.site.backups)?.sets;
    let is_of_restored_cluster = |set: &BackupSet| {
        let snapshot = set.manifest.snapshot.as_ref();
        snapshot.is_some_and(|s| s.cluster_id == id)
    };
    let mut own_sets = all_sets.into_iter().filter(is_of_restored_cluster);
    if let Some(set) = own_sets.rfind(|set| set.read_verification().is_some()) {
        return Ok(format!("{} is VERIFIED", set.manifest.set));
    }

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
        return Ok(format!("{} created, not verified", set.manifest.set));
    }
    Ok(format!("{} is VERIFIED", set.manifest.set))
}
