//! What is not done, why, and what can be done instead.

use super::cluster::MemberCluster;

#[test]
#[ignore = "make test-full"]
fn nothing_is_done_that_the_cluster_cannot_bear() {
    let cluster = MemberCluster::start("refuse", "34");
    let before = cluster.members("node1");
    cluster
        .replace("node9", &[])
        .says(5, &["node9 is not in the inventory", "node1, node2, node3"]);
    cluster.replace("node3", &[]).says(
        5,
        &[
            "the etcd member of node3 is healthy",
            "--in-place",
            "--with",
        ],
    );

    cluster.lab.sh("node2", "systemctl stop etcd");
    cluster.replace("node3", &["--in-place"]).says(
        5,
        &[
            "another member is unhealthy: etcd2 on node2",
            "kopsrun replace-node node2",
        ],
    );
    assert_eq!(cluster.members("node1"), before);
    // Its data are all there: it is not thrown away either.
    cluster
        .replace("node2", &[])
        .says(5, &["node2 still has the data", "systemctl restart etcd"]);
    assert_eq!(cluster.members("node1"), before);

    cluster.lab.sh("node3", "systemctl stop etcd");
    for node in ["node2", "node3"] {
        cluster.replace(node, &[]).says(
            5,
            &[
                "quorum is lost: 1 of 3 voters are running, 2 are needed",
                "etcd2 on node2",
                "etcd3 on node3",
            ],
        );
    }
    cluster.lab.sh("node2", "systemctl start etcd");
    cluster.lab.sh("node3", "systemctl start etcd");
    assert_eq!(cluster.members("node1"), before);
    cluster.is_whole(["node1", "node2", "node3"], "at the end");
    certificates_that_would_not_serve_are_refused(&cluster);
}

/// The machine comes back at another address than those of its certificates: new ones are issued. Without the CA's key that is told
/// before the old member is gone.
fn certificates_that_would_not_serve_are_refused(cluster: &MemberCluster) {
    let before = cluster.members("node1");
    cluster
        .lab
        .sh("node3", "cp -a /etc/ssl/etcd /root/outdated");
    cluster.lose("node3");
    let inventory = cluster.lab.inventory();
    let text = std::fs::read_to_string(&inventory).expect("an inventory");
    let other = text.replace("10.99.0.13", "10.99.0.99");
    cluster.lab.sh(
        "node3",
        "ip addr del 10.99.0.13/24 dev eth0; ip addr add 10.99.0.99/24 dev eth0",
    );
    let keys = std::fs::read_to_string(cluster.lab.known_hosts()).expect("host keys");
    let keys = keys.replace("10.99.0.13", "10.99.0.99");
    std::fs::write(cluster.lab.known_hosts(), keys).expect("written");
    assert_ne!(text, other);
    std::fs::write(&inventory, &other).expect("written");
    let rename = |from: &str, to: &str| {
        ["node1", "node2"].map(|host| {
            cluster
                .lab
                .sh(host, &format!("[ ! -e {from} ] || mv {from} {to}"))
        })
    };
    rename("/etc/ssl/etcd/ssl/ca-key.pem", "/root/key");
    cluster.replace("node3", &[]).says(
        5,
        &[
            "no usable certificates for node3",
            "is not issued for 10.99.0.99",
        ],
    );
    assert_eq!(cluster.members("node1"), before);
    rename("/root/key", "/etc/ssl/etcd/ssl/ca-key.pem");
    cluster
        .replace("node3", &[])
        .says(0, &["issues new ones", "3 voters, all healthy"]);
    assert!(
        cluster
            .etcdctl("node1", &["endpoint", "status", "--cluster"])
            .contains("10.99.0.99")
    );
    outdated_certificates_on_the_machine_count_as_none(cluster);
}

/// The machine has its certificates for the old address again, and the CA's key is on the last member alone.
fn outdated_certificates_on_the_machine_count_as_none(cluster: &MemberCluster) {
    let (lab, path) = (&cluster.lab, "/etc/ssl/etcd/ssl/ca-key.pem");
    cluster.lose("node3");
    lab.sh("node3", "cp -a /root/outdated /etc/ssl/etcd");
    let key = lab.sh("node1", &format!("base64 -w0 {path} && rm {path}"));
    lab.sh(
        "node2",
        &format!("umask 077; echo {key} | base64 -d >{path}"),
    );
    lab.write("host_vars/node3.yml", "kopsrun_host_key: SHA256:another\n");
    cluster
        .replace("node3", &[])
        .says(5, &["a different host key than the confirmed one"]);
    // That user is for the operator's own playbooks.
    lab.write("host_vars/node3.yml", "ansible_become_user: ops\n");
    cluster
        .replace("node3", &[])
        .says(0, &["node2 issues new ones", "3 voters, all healthy"]);
}
