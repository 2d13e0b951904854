//! Copies of backup sets in a directory and over SFTP.

use super::{backups, create, sets};
use crate::machines::TestLab;
use std::fs;

/// The host is no node of the cluster, and its account may do nothing but SFTP.
pub(super) fn copies_lie_on_a_disk_and_on_another_host(lab: &TestLab) {
    const BOX: &str = "sftp://box/~/sets";
    let account = "printf 'Match User ops\n  ForceCommand internal-sftp\n' >/etc/ssh/sshd_config.d/box.conf; \
        systemctl reload ssh; install -d -o ops /home/ops/sets; mkdir -m 700 /home/ops/sets/lost+found";
    lab.sh("node3", account);
    let disk = lab.home().join("disk");
    fs::create_dir(&disk).expect("made");
    let disk = disk.to_str().expect("text");
    let address = lab.run(&["ip", "node3"]);
    let text = fs::read_to_string(lab.inventory()).expect("an inventory");
    let text = text
        .replace(
            "  vars:\n",
            &format!("  vars:\n    kopsrun_stores: [{BOX}, {disk}]\n"),
        )
        .replace(
            "  hosts:\n    node1",
            &format!(
                "  hosts:\n    box: {{ansible_host: {}, ansible_user: ops}}\n    node1",
                address.trim()
            ),
        );
    fs::write(lab.inventory(), text).expect("written");

    let set = create(lab, &[]);
    let copy = |file: &str| format!("/home/ops/sets/{set}/{file}");
    let modes = format!(
        "stat -c '%U %a' /home/ops/sets/{set} {}",
        copy("node1.tar.zst.age")
    );
    assert_eq!(lab.sh("node3", &modes), "ops 700\nops 600");
    lab.succeed(&["backup", "drill"]).says(0, &["VERIFIED"]);
    // Whatever happens to the controller, the proof is where the copies are.
    fs::remove_dir_all(backups(lab).join(&set)).expect("removed");
    let list = lab.succeed(&["backup", "list"]).stdout;
    let line = list
        .lines()
        .find(|line| line.starts_with(&set))
        .expect("listed");
    assert!(
        line.contains("VERIFIED") && line.contains(&format!("{BOX}, {disk}")),
        "{line}"
    );

    // One copy is damaged: the other one is taken.
    lab.sh(
        "node3",
        &format!(
            "cp {} {}",
            copy("node2.tar.zst.age"),
            copy("node1.tar.zst.age")
        ),
    );
    lab.sh("node3", "rm /etc/kubernetes/ssl/sa.key");
    lab.succeed(&["restore", "certs", "node3", "--set", &set, "--yes"])
        .says(0, &["1 file changed", &set]);
    lab.kopsrun(&["backup", "drill", "--depth=checksums", &set])
        .says(
            2,
            &[
                &format!("{set}: intact"),
                &format!("in {BOX}: DAMAGED"),
                "files were swapped",
                &format!("in {disk}: intact"),
            ],
        );
    lab.succeed(&["backup", "copy", &set])
        .says(0, &["copied again", "already"]);

    // A store that fails is told, and costs no other copy.
    lab.sh("node3", "mv /home/ops/sets /home/ops/away");
    let failed = lab.kopsrun(&["backup", "create"]);
    failed.says(
        2,
        &[
            "30 keys",
            &format!("NOT COPIED: {BOX}"),
            "create it first",
            &format!("copied to {disk}"),
            "kopsrun backup copy cluster-",
        ],
    );
    lab.sh("node3", "mv /home/ops/away /home/ops/sets");
    let new = sets(lab).pop().expect("a set");
    // The copy of any set catches up with those that a store has missed.
    lab.succeed(&["backup", "copy", &set])
        .says(0, &[&format!("{new} was copied to {BOX}")]);

    // Each place lets go by itself; the one proven set stays in all.
    let rule = ["backup", "prune", "--keep", "last=1,verified=1"];
    lab.succeed(&rule);
    lab.succeed(&["backup", "drill", &new])
        .says(0, &["VERIFIED"]);
    lab.succeed(&rule).says(
        0,
        &[
            &format!("removed {set} from {BOX}"),
            &format!("removed {set} from {disk}"),
        ],
    );
    assert_eq!(
        lab.sh("node3", "ls -A --ignore='runs-*' /home/ops/sets"),
        format!("{new}\nlost+found")
    );

    // A job in a container has a new home directory each time.
    fs::remove_dir_all(lab.state().join("backup-key")).expect("removed");
    lab.kopsrun(&["backup", "create"])
        .says(2, &["only the new key", "kopsrun_recipients"]);
}
