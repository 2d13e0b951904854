//! Real file systems that are full, or not mounted.

use super::{BackupController, CLUSTER_SETS, SET};
use serde_json::json;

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
            [ $(ls .local/state/kopsrun/backups) = {new} ]; [ $(ls store | grep -v ^runs-) = {new} ]
            mv {old} store; {fill}
            $K backup prune --keep last=1,verified=0
            [ $(ls store | grep -v ^runs-) = {new} ]"
        );
        let text = here.run_with_mounts(&script, &[]);
        let removal = format!("removed {old} from");
        assert_eq!(text.matches(&removal).count(), 2, "{text}");
    }
}

#[test]
fn an_unmounted_mount_point_is_no_store() {
    let here = BackupController::without_bucket();
    here.make(SET, 1, json!({}));
    let script = format!(
        r#"copy() {{ $K backup copy --plain {SET} --store "$1"; }}
        refused() {{
            copy "$1" && exit 1
            $K backup list --store "$1" && exit 1
            [ -z "$(ls "$1")" ]
        }}
        mkdir -p plain seen/sets 'in fstab' unit etc/systemd/system
        printf '%s\n' "nas:/ $PWD/in\\040fstab nfs noauto" '#'"nas:/ $PWD/plain nfs" >etc/fstab
        echo "Where=$PWD/unit" >etc/systemd/system/unit.mount
        mount --bind etc /etc
        copy plain; refused 'in fstab'; refused unit
        mount -t tmpfs none 'in fstab'; copy 'in fstab'

        mount -t tmpfs none seen; mkdir seen/sets; copy seen/sets
        umount seen; refused seen/sets
        # As systemd does for a scheduled job.
        mount --bind seen seen; refused seen/sets
        # Another disk takes its turn.
        mount -t tmpfs none seen; mkdir seen/sets; copy seen/sets"#
    );
    let wanted = ["/seen is not mounted", "from /etc/fstab", "unit.mount"];
    here.run_with_mounts(&script, &wanted);
}
