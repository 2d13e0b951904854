//! Members of etcd that advertise only `https://127.0.0.1:2379` to clients.

use crate::machines::kubernetes::PLANES;
use crate::machines::{LOSE, TestLab};

#[test]
#[ignore = "make test-full"]
fn each_member_is_asked_through_its_own_host() {
    let lab = TestLab::with("loopback", "etcd-35", &PLANES);
    for host in PLANES {
        lab.sh(
            host,
            "sed -i 's|^ETCD_ADVERTISE_CLIENT_URLS=.*|ETCD_ADVERTISE_CLIENT_URLS=https://127.0.0.1:2379|' /etc/etcd.env; systemctl restart etcd",
        );
    }
    lab.kopsrun(&["etcd", "status"]).says(0, &["3 of 3"]);

    lab.succeed(&["backup", "create"]);
    lab.sh("node3", LOSE);
    lab.succeed(&["replace-node", "node3", "--yes"]);
    let members = lab.etcdctl("node3", &["member", "list"]);
    let is_voter =
        |line: &&str| line.contains(" started,") && line.ends_with("https://127.0.0.1:2379, false");
    assert_eq!(members.lines().filter(is_voter).count(), 3, "{members}");
}
