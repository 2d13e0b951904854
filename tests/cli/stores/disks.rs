//! Real file systems that are full, or not mounted.

use super::{BackupController, CLUSTER_SETS};

#[test]
fn a_full_controller_is_pruned() {
    let [old, new] = CLUSTER_SETS;
    // Without free blocks, and without free inodes. In the second round only the store has a set to remove.
    for fill in [
        "cat /dev/zero >>.local/filler || :",
        "while mktemp -p .local; do :; done >/dev/null",
    ] {
        let here = BackupController::without_bucket();
        here.make_known_cluster("store");
        let script = format!(
            "mkdir store; mv .local state; mkdir .local; mount -t tmpfs -o size=4m,nr_inodes=50 none .local; cp -r state/. .local
            $K backup copy --plain {old} {new}; cp -r store/{old} .
            {fill}
            $K backup prune --keep last=1,verified=0
            [ $(ls .local/state/kopsrun/backups) = {new} ]; [ $(ls store) = {new} ]
            mv {old} store; {fill}
            $K backup prune --keep last=1,verified=0
            [ $(ls store) = {new} ]"
        );
        let text = here.run_with_mounts(&script, &[]);
        let removal = format!("removed {old} from");
        assert_eq!(text.matches(&removal).count(), 2, "{text}");
    }
}
