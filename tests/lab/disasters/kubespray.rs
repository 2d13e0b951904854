//! The loss of the only control-plane machine of a cluster in kubespray's layout.

use super::external_etcd::{copy_programs, declare_own_etcd_hosts};
use super::proven_set;
use crate::likeness::{assert_healthy, start_cluster};
use crate::machines::{TestLab, finish};
use std::process::Command;

const KUBELET: &str = "/usr/local/bin/kubelet";
const ETCD_PATHS: &str = "var/lib/etcd etc/ssl/etcd etc/etcd.env etc/systemd/system/etcd.service";

/// Makes node1's files of etcd those of node2, and starts the member there.
const ADOPT_MEMBER: &str = r#"set -e; cd /etc/ssl/etcd/ssl; chown -R root: /var/lib/etcd /etc/ssl/etcd
for kind in member admin node; do
  mv $kind-node1-key.pem $kind-node2-key.pem; rm $kind-node1.pem
  openssl req -new -key $kind-node2-key.pem -subj /CN=etcd-$kind-node2 -addext subjectAltName=DNS:node2,IP:10.99.0.12,IP:127.0.0.1 \
    -addext extendedKeyUsage=serverAuth,clientAuth |
    openssl x509 -req -copy_extensions copy -CA ca.pem -CAkey ca-key.pem -days 365 -out $kind-node2.pem
done
sed -i 's/-node1/-node2/; s/10.99.0.11/10.99.0.12/g' /etc/etcd.env
systemctl daemon-reload; systemctl enable -q --now etcd"#;

/// Leaves node1 only the files of a client, and sends its API server to node2.
const BECOME_CLIENT: &str = r#"set -e; rm -r /var/lib/etcd /etc/etcd.env /etc/systemd/system/etcd.service; systemctl daemon-reload
cd /etc/ssl/etcd/ssl; rm member-* admin-* ca-key.pem; cd /etc/kubernetes
sed s/10.99.0.11:2379/10.99.0.12:2379/ manifests/kube-apiserver.yaml >new.yaml; mv new.yaml manifests/kube-apiserver.yaml
until pgrep -a kube-apiserver | grep -qF 10.99.0.12:2379; do sleep 0.2; done"#;

/// A worker with another kubelet is no source. The run is killed when etcd serves again.
#[test]
#[ignore = "make test-long"]
fn one_command_brings_back_the_control_plane_of_kubespray() {
    let cluster = start_cluster("lostspray", "kubespray", &["node1", "node4"]);
    let lab = &cluster.0;
    proven_set(lab);
    let find_balancer = || lab.sh("node4", "pgrep -ox nginx");
    let balancer = find_balancer();

    // No registry has the images of the control plane, so the machine comes with them.
    lab.run(&["replace", "node1"]);
    lab.sh(
        "node1",
        "dpkg --purge containerd runc && apt-mark manual iptables",
    );
    let programs = lab.run(&["fetch-etcd"]);
    let recover = [
        "recover",
        "--accept-new-host-key=node1",
        "--yes",
        "--programs",
        programs.trim_end(),
    ];

    lab.sh(
        "node4",
        &format!("mv {KUBELET} {KUBELET}.real; echo other >{KUBELET}"),
    );
    lab.kopsrun(&recover)
        .says(5, &["no worker has", KUBELET, "SHA-256"]);
    lab.sh("node1", "test ! -e /etc/etcd.env");
    lab.sh("node4", &format!("mv {KUBELET}.real {KUBELET}"));

    lab.kill_after(&recover, "verify");
    lab.kopsrun(&recover)
        .says(0, &["was interrupted", "nothing is left to recover"]);
    assert_eq!(find_balancer(), balancer);
    assert_healthy(&cluster, "the loss of the control plane");
}

fn move_etcd_to_node2(lab: &TestLab) {
    let members = lab.etcdctl("node1", &["member", "list"]);
    let id = members.split(',').next().expect("a member");
    let url = "--peer-urls=https://10.99.0.12:2380";
    lab.etcdctl("node1", &["member", "update", id, url]);
    lab.sh("node1", "systemctl disable -q --now etcd");

    let mut copy = Command::new("cp");
    copy.current_dir(lab.disk("node1"))
        .args(["-a", "--parents"])
        .args(ETCD_PATHS.split(' '))
        .arg(lab.disk("node2"));
    finish(&mut copy).says(0, &[]);
    copy_programs(lab, "node2");

    lab.sh("node2", ADOPT_MEMBER);
    lab.sh("node1", BECOME_CLIENT);
    lab.patiently(&["kubectl", "get", "--raw", "/readyz"]);
    declare_own_etcd_hosts(lab, "node1", &["node2"]);
}

/// etcd has a host of its own. The run is killed when the machine is not empty any more.
#[test]
#[ignore = "make test-long"]
fn no_write_is_lost_with_the_control_plane_of_kubespray() {
    let mut cluster = start_cluster("livingspray", "kubespray", &["node1", "node4"]);
    cluster.0.more(&["node2"]);
    let lab = &cluster.0;
    move_etcd_to_node2(lab);
    lab.succeed(&["backup", "create"]);
    lab.patiently(&["kubectl", "create", "configmap", "after-the-backup"]);
    let find_processes = || {
        let etcd = lab.sh("node2", "pgrep -x etcd");
        [etcd, lab.sh("node4", "pgrep -x kubelet; pgrep -ox nginx")]
    };
    let processes = find_processes();

    // No registry has the images of the control plane, so the machine comes with them.
    lab.run(&["replace", "node1"]);
    lab.sh(
        "node1",
        "dpkg --purge containerd runc && apt-mark manual iptables",
    );

    let recover = ["recover", "--accept-new-host-key=node1", "--yes"];
    lab.kill_after(&recover, "reinstall");
    let expected = [
        "was interrupted",
        "keeps its data",
        "nothing is left to recover",
    ];
    lab.kopsrun(&recover).says(0, &expected);
    lab.patiently(&["kubectl", "get", "configmap", "after-the-backup"]);
    assert_eq!(find_processes(), processes);
    lab.sh("node1", "test ! -e /var/lib/kopsrun-reinstall");
}
