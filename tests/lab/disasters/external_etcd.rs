//! The loss of the only control-plane machine of a kubeadm cluster whose etcd is a service.

use super::SmallCluster;
use crate::machines::{TestLab, finish};
use std::fs;
use std::path::Path;
use std::process::Command;

/// Tells kubeadm that etcd is external at `$servers`, and gives etcd a certificate for the address `$at`.
const DECLARE_EXTERNAL: &str = r#"set -e; pki=/etc/kubernetes/pki; export KUBECONFIG=/etc/kubernetes/admin.conf
kubectl -n kube-system get configmap kubeadm-config -o 'jsonpath={.data.ClusterConfiguration}' | awk '/^[a-z]/ {skip = ($1 == "etcd:")} !skip' >cluster.yaml
client=$pki/apiserver-etcd-client
echo "etcd: {external: {endpoints: ['$(echo $servers | sed "s/,/', '/g")'], caFile: $pki/etcd/ca.crt, certFile: $client.crt, keyFile: $client.key}}" >>cluster.yaml
kubectl -n kube-system create configmap kubeadm-config --from-file=ClusterConfiguration=cluster.yaml --dry-run=client -o yaml |
  kubectl replace --validate=false -f -
cd $pki/etcd
openssl req -new -key server.key -subj /CN=etcd -addext "subjectAltName=IP:$at,IP:127.0.0.1" -addext extendedKeyUsage=serverAuth,clientAuth |
  openssl x509 -req -copy_extensions copy -CA ca.crt -CAkey ca.key -days 365 -out server.crt"#;

const STOP_POD: &str = r#"set -e; cd /etc/kubernetes/manifests; rm etcd.yaml
sed "s|--etcd-servers=.*|--etcd-servers=$servers|" kube-apiserver.yaml >../new.yaml; mv ../new.yaml kube-apiserver.yaml
while pgrep -x etcd >/dev/null; do sleep 0.2; done"#;

const START_SERVICE: &str = r#"set -e; pki=/etc/kubernetes/pki/etcd
printf 'ETCD_%s\n' "NAME=$(hostname)" DATA_DIR=/var/lib/etcd "INITIAL_CLUSTER=$(hostname)=https://$at:2380" \
  "ADVERTISE_CLIENT_URLS=https://$at:2379" "LISTEN_CLIENT_URLS=https://$at:2379,https://127.0.0.1:2379" \
  "INITIAL_ADVERTISE_PEER_URLS=https://$at:2380" "LISTEN_PEER_URLS=https://$at:2380" >/etc/etcd.env
for side in '' PEER_; do
  printf "ETCD_$side%s\n" TRUSTED_CA_FILE=$pki/ca.crt CERT_FILE=$pki/server.crt KEY_FILE=$pki/server.key CLIENT_CERT_AUTH=true >>/etc/etcd.env
done
printf '%s\n' '[Service]' Type=notify EnvironmentFile=/etc/etcd.env ExecStart=/usr/local/bin/etcd Restart=always \
  '[Install]' WantedBy=multi-user.target >/etc/systemd/system/etcd.service
systemctl daemon-reload; systemctl enable -q --now etcd"#;

const WAIT_FOR_API_SERVER: &str =
    r#"until pgrep -a kube-apiserver | grep -qF "$at:2379"; do sleep 0.2; done"#;

pub(super) fn find_programs(lab: &TestLab) -> String {
    lab.run(&["fetch-etcd"]).trim_end().to_owned()
}

pub(super) fn copy_programs(lab: &TestLab, host: &str) {
    let programs = find_programs(lab);
    for name in ["etcd", "etcdctl", "etcdutl"] {
        let target = lab.disk(host).join("usr/local/bin").join(name);
        fs::copy(Path::new(&programs).join(name), target).expect("copied");
    }
}

/// Replaces the static pods of etcd on the `hosts` by services there, one after the other.
pub fn make_etcd_services(lab: &TestLab, hosts: &[&str]) {
    let find_address = |host: &str| lab.run(&["ip", host]).trim_end().to_owned();
    let urls = hosts.iter();
    let urls = urls.map(|host| format!("https://{}:2379", find_address(host)));
    let servers = urls.collect::<Vec<_>>().join(",");

    for host in hosts {
        let at = find_address(host);
        copy_programs(lab, host);
        for script in [DECLARE_EXTERNAL, STOP_POD, START_SERVICE] {
            lab.sh(host, &format!("at={at}; servers={servers}; {script}"));
        }
        lab.sh(host, &format!("at={at}; {WAIT_FOR_API_SERVER}"));
        let ready = "https://127.0.0.1:6443/readyz";
        lab.patiently(&["sh", host, "curl", "-skf", "-m", "3", ready]);
    }
}

/// Replaces the static pod of etcd on node1 by a service on `host`, which has the `address`.
pub(super) fn make_etcd_external(lab: &TestLab, host: &str, address: &str) {
    let variables = format!("at={address}; servers=https://{address}:2379");
    let run = |on: &str, script: &str| lab.sh(on, &format!("{variables}; {script}"));
    run("node1", DECLARE_EXTERNAL);
    let members = lab.etcdctl("node1", &["member", "list"]);
    let id = members.split(',').next().expect("a member");
    let url = format!("--peer-urls=https://{address}:2380");
    lab.etcdctl("node1", &["member", "update", id, &url]);
    run("node1", STOP_POD);

    if host != "node1" {
        let mut copy = Command::new("cp");
        copy.current_dir(lab.disk("node1"))
            .args(["-a", "--parents", "var/lib/etcd", "etc/kubernetes/pki/etcd"])
            .arg(lab.disk(host));
        finish(&mut copy).says(0, &[]);
        run(
            "node1",
            "rm -r /var/lib/etcd; find /etc/kubernetes/pki/etcd -type f ! -name ca.crt -delete",
        );
    }

    copy_programs(lab, host);
    run(host, START_SERVICE);
    run("node1", WAIT_FOR_API_SERVER);
    lab.patiently(&["kubectl", "get", "--raw", "/readyz"]);
}

/// Writes the inventory with this control-plane host, and with etcd on the `members`.
pub(super) fn declare_own_etcd_hosts(lab: &TestLab, control_plane: &str, members: &[&str]) {
    lab.declare(&[&[control_plane][..], members].concat(), &["node4"]);
    let members = format!("{}: {{}}", members.join(": {}, "));
    let both = format!("{control_plane}: {{}}, {members}");
    let text = fs::read_to_string(lab.inventory()).expect("an inventory");
    // The group of etcd comes first.
    let text = text.replacen(&both, &members, 1);
    let text = text.replacen(&both, &format!("{control_plane}: {{}}"), 1);
    fs::write(lab.inventory(), text).expect("written");
}

/// The new machine has another name and another address. The first run is killed.
#[test]
#[ignore = "make test-long"]
fn no_write_is_lost_with_the_control_plane_of_a_living_etcd() {
    let mut cluster = SmallCluster::start_changed("livingetcd", "10.99.0.13", |lab| {
        lab.more(&["node2"]);
        make_etcd_external(lab, "node2", "10.99.0.12");
        declare_own_etcd_hosts(lab, "node1", &["node2"]);
    });
    cluster.lab.more_empty(&["node3"]);
    let lab = &cluster.lab;
    lab.patiently(&["kubectl", "create", "configmap", "after-the-backup"]);
    let process = lab.sh("node2", "pgrep -x etcd");
    declare_own_etcd_hosts(lab, "node3", &["node2"]);
    lab.run(&["rm", "node1"]);

    let empty_since = cluster.read_clock();
    lab.etcdctl("node2", &["put", "/kopsrun/lock", "another controller"]);
    let locked = lab.kopsrun(&["recover", "--yes"]);
    locked.says(6, &["its lock expires"]);
    lab.etcdctl("node2", &["del", "/kopsrun/lock"]);
    lab.kill_after(&["recover", "--yes"], "forget-old-machines");
    lab.kopsrun(&["recover", "--yes"]).says(
        0,
        &[
            "was interrupted",
            "keeps its data",
            "nothing is left to recover",
        ],
    );
    lab.patiently(&["kubectl", "get", "configmap", "after-the-backup"]);
    assert_eq!(lab.sh("node2", "pgrep -x etcd"), process);
    cluster.assert_recovered_with("node3", "node2", &empty_since);
}

#[test]
#[ignore = "make test-long"]
fn one_command_restores_an_etcd_service_and_then_its_control_plane() {
    let cluster = SmallCluster::start_changed("etcdservice", "10.99.0.11", |lab| {
        make_etcd_external(lab, "node1", "10.99.0.11");
    });
    let lab = &cluster.lab;
    lab.run(&["replace", "node1"]);
    lab.run(&["empty", "node1"]);

    let empty_since = cluster.read_clock();
    let programs = find_programs(lab);
    let recover = ["recover", "--accept-new-host-key", "node1", "--yes"];
    let ran = lab.kopsrun(&[&recover[..], &["--programs", programs.as_str()]].concat());
    ran.says(
        0,
        &[
            "To do: restore etcd",
            "then rebuild",
            "nothing is left to recover",
        ],
    );
    cluster.assert_recovered("node1", &empty_since);
}

/// Gives node2 an empty successor at the address `new`. The inventory has it at `old`.
fn replace_etcd_machine(lab: &TestLab, old: &str, new: &str) {
    // The lab keeps a host's network for its successor, and waits for that one at its own address.
    let own = "10.99.0.12";
    let move_address = |from: &str, to: &str| {
        let script = format!("ip addr del {from}/24 dev eth0; ip addr add {to}/24 dev eth0");
        if from != to {
            lab.sh("node2", &script);
        }
    };
    move_address(old, own);
    lab.run(&["replace", "node2"]);
    lab.run(&["empty", "node2"]);
    move_address(own, new);

    let inventory = fs::read_to_string(lab.inventory()).expect("an inventory");
    lab.write("inventory.yml", &inventory.replace(old, new));
}

/// Checks that kubeadm's ConfigMap has etcd at the address `new`, and no longer at `old`.
fn assert_kubeadm_follows(lab: &TestLab, old: &str, new: &str) {
    let map = "configmap/kubeadm-config";
    let output = "-o=jsonpath={.data.ClusterConfiguration}";
    let text = lab.patiently(&["kubectl", "get", "-n", "kube-system", map, output]);
    assert!(text.contains(&format!("https://{new}:2379")), "{text}");
    assert!(!text.contains(&format!("https://{old}:2379")), "{text}");
}

/// The control plane lives the first time, and is lost with etcd the second time. That move goes back
/// to the lab's own address of node2, where the check of the cluster expects the member.
#[test]
#[ignore = "make test-long"]
fn the_only_etcd_machine_comes_back_at_a_new_address() {
    let cluster = SmallCluster::start_changed("movedetcd", "10.99.0.11", |lab| {
        lab.more(&["node2"]);
        make_etcd_external(lab, "node2", "10.99.0.12");
        declare_own_etcd_hosts(lab, "node1", &["node2"]);
    });
    let lab = &cluster.lab;
    let programs = find_programs(lab);
    let key = "--accept-new-host-key=node2";
    let recover = ["recover", "--yes", key, "--programs", programs.as_str()];

    replace_etcd_machine(lab, "10.99.0.12", "10.99.0.92");
    lab.kopsrun(&recover)
        .says(0, &["moves to 10.99.0.92", "nothing is left to recover"]);
    lab.patiently(&["kubectl", "get", "pod/web"]);
    assert_kubeadm_follows(lab, "10.99.0.12", "10.99.0.92");

    super::proven_set(lab);
    lab.run(&["replace", "node1"]);
    lab.run(&["empty", "node1"]);
    replace_etcd_machine(lab, "10.99.0.92", "10.99.0.12");
    let empty_since = cluster.read_clock();
    lab.kopsrun(&[&recover[..], &["--accept-new-host-key=node1"]].concat())
        .says(0, &["moves to 10.99.0.12", "nothing is left to recover"]);
    cluster.assert_recovered_with("node1", "node2", &empty_since);
    assert_kubeadm_follows(lab, "10.99.0.92", "10.99.0.12");
}
