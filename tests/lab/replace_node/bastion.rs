//! A controller that reaches the cluster only through a bastion.

use super::cluster::MemberCluster;
use std::fs;

#[test]
fn a_member_is_replaced_through_a_bastion_by_both_ssh_clients() {
    let mut cluster = MemberCluster::start("bastion", "35");
    cluster.lab.more(&["node9"]);
    let lab = &cluster.lab;
    let inventory = fs::read_to_string(lab.inventory()).expect("an inventory");
    let proxy = format!(
        "-o ProxyCommand='ssh -o UserKnownHostsFile=/dev/null -o StrictHostKeyChecking=no -W %h:%p -p 22 ops@10.99.0.19 -i {}'",
        lab.ssh_key().display()
    );

    // Only the ssh program knows BindAddress.
    for (node, more) in [("node3", ""), ("node2", "-o BindAddress=10.99.0.1")] {
        let args = format!("ansible_ssh_common_args: {proxy} {more} ");
        let text = inventory.replace("ansible_ssh_common_args: ", &args);
        fs::write(lab.inventory(), text).expect("an inventory");
        lab.run(&["replace", node]);
        lab.require_bastion(Some("node9"));

        let fingerprint = lab.host_key_fingerprint(node);
        let hint = format!("--accept-new-host-key {node}");
        cluster.replace(node, &[]).says(5, &[&hint, &fingerprint]);
        let consent = match more {
            "" => ["--accept-new-host-key", node],
            _ => ["--host-key", &fingerprint],
        };
        let done = cluster.replace(node, &consent);
        done.says(0, &["3 voters, all healthy"]);
        lab.succeed(&["exec", node, "-m", "ping"]);
        lab.require_bastion(None);
    }
    cluster.is_whole(["node1", "node2", "node3"], "after both replacements");
}
