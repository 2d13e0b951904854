//! The step that takes the first backup set of the restored cluster.

use crate::restore_etcd::restore_context::RestoreContext;
use kopsrun_backup::BackupSet;
use kopsrun_facts::etcd::member_host;
use kopsrun_step_engine::OperationError;
use kopsrun_step_engine::step::StepDefinition;
use kopsrun_tools::backup::safety_set;

pub(super) fn step() -> StepDefinition<RestoreContext> {
    let sentence = "take the first backup set with the new cluster id; older sets still belong to this cluster";
    StepDefinition::once("backup", run)
        .title("Take a new backup and verify it")
        .sentence(sentence)
}

/// Takes a set unless an earlier attempt has left a verified one.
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

    let hosts = member_host::all_hosts(&restore.hosts, &restore.control_plane_hosts);
    safety_set::take_closing_set(&restore.cx, hosts, &restore.programs).await
}
