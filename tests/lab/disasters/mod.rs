//! Restore, recovery, cold start and new certificates under a real Kubernetes of systemd units. Needs root and the lab.
//! Also the loss of the only control-plane machine of a kubeadm cluster.
#![allow(clippy::print_stderr, reason = "people read the time")]

mod changed_nodes;

pub mod external_etcd;

mod losses;

mod kubespray;

use crate::cluster_check::ClusterCheck;
use crate::machines::TestLab;
use crate::machines::kubernetes::{KubeCluster, NODES, OLD, PLANES};
use serde_json::Value;
use std::borrow::Borrow;

/// Takes a backup set and drills it; its name.
pub fn proven_set(lab: &TestLab) -> String {
    lab.succeed(&["backup", "create"]);
    drilled_set(lab)
}

pub fn drilled_set(lab: &TestLab) -> String {
    // An API server costs seconds, and these scenarios are about what comes after the drill.
    lab.succeed(&["backup", "drill", "--depth=etcd"])
        .says(0, &["VERIFIED"]);
    newest_set(lab)
}

pub fn newest_set(lab: &TestLab) -> String {
    let list = lab.succeed(&["backup", "list", "--output", "json"]);
    let list: Vec<Value> = serde_json::from_str(&list.stdout).expect("JSON");
    let sets = list.iter().filter_map(|set| set["set"].as_str());
    let newest = sets.filter(|set| set.starts_with("cluster-")).max();
    newest.expect("a set").to_owned()
}

fn lose_two_disks(lab: &TestLab) {
    for host in &PLANES[1..] {
        lab.sh(
            host,
            "systemctl kill -s KILL etcd; systemctl stop etcd; rm -r /var/lib/etcd/member",
        );
    }
}

pub fn rollback_keeps_the_machines_working(cluster: &KubeCluster) {
    let lab = &cluster.0;
    crate::ordinary::jobs::schedule_verified_backup(lab);
    let set = newest_set(lab);
    cluster.kubectl(&["create", "configmap", "after-the-backup"]);

    lab.kopsrun(&["restore", "etcd", &set, "--rollback", "--yes"])
        .says(0, &["3 members with the same", "5 of 5 nodes Ready"]);
    let later = ["get", "configmap", "after-the-backup", "--ignore-not-found"];
    assert_eq!(cluster.kubectl(&later), "");
}

const NEWER_POD: &str = r#"{"apiVersion": "v1", "spec": {"terminationGracePeriodSeconds": 1}}"#;

/// The second time, the cluster has written more than raft's log tells. One worker is dead all along.
#[test]
#[ignore = "make test-long"]
fn every_node_works_after_a_restore() {
    let cluster = KubeCluster::new("restored");
    let lab = &cluster.0;
    cluster.serve_web();
    lab.run(&["kill", "node6"]);
    cluster.kubectl(&["delete", "node", "node6"]);
    lab.succeed(&["backup", "create", "--limit", "all:!node6"]);
    let set = drilled_set(lab);
    let restore = ["restore", "etcd", &set, "--yes"];
    for time in ["first", "second"] {
        // It can be made again because the restore has lost it.
        cluster.kubectl(&["create", "configmap", "after-the-backup"]);
        cluster.kubectl(&[
            "run",
            "newer",
            "--image=lab/idle:1",
            "--overrides",
            NEWER_POD,
        ]);
        cluster.kubectl(&["wait", "--for=condition=Ready", "pod/newer"]);
        lose_two_disks(lab);
        let restored = lab.kopsrun(&restore);
        let checked = "no pod address is in use twice";
        restored.says(0, &["members with the same", "restarted", checked]);
        for text in ["pod restarted", "pods restarted", "not in the API"] {
            assert!(!restored.text().contains(text), "{restored}");
        }

        cluster.until("no pod address is in use twice", || {
            let path =
                r#"jsonpath={range .items[*]}{.status.podIP} {.spec.hostNetwork}{"\n"}{end}"#;
            let pods = cluster.kubectl(&["get", "pods", "-A", "-o", path]);
            let of_pods = pods.lines().filter(|line| !line.ends_with("true"));
            let addresses: Vec<_> = of_pods.flat_map(str::split_whitespace).collect();
            let distinct: std::collections::BTreeSet<_> = addresses.iter().collect();
            addresses.len() >= 3 && distinct.len() == addresses.len()
        });
        ClusterCheck::new(&cluster, &PLANES, &NODES[..5])
            .assert_healthy(&format!("the {time} restore"));
    }
    lab.has_nothing_to_do(&restore, &[]);
    cluster.all_available();
}

pub fn cold_start_and_recovery_lose_no_write(cluster: &KubeCluster) {
    let lab = &cluster.0;
    let check = ClusterCheck::new(cluster, &PLANES, &NODES);
    for host in PLANES {
        lab.sh(
            host,
            "systemctl disable -q etcd; systemctl kill -s KILL etcd; systemctl stop etcd",
        );
    }
    let recover = ["recover", "--yes"];
    lab.succeed(&recover).says(0, &["nothing is lost"]);
    check.assert_healthy("a cold start");
    lab.has_nothing_to_do(&recover, &[]);
    lose_two_disks(lab);
    lab.succeed(&recover).says(0, &["from a surviving member"]);
    check.assert_healthy("a recovery");
    lab.has_nothing_to_do(&recover, &[]);
}

/// An administrator's certificate that ends in 30 days, and its copy.
const SHORT_LIVED: &str = r#"set -e; cd /etc/kubernetes
short=$(sed -n 's/ *client-key-data: //p' admin.conf | base64 -d | openssl req -new -key /dev/stdin -subj /O=system:masters/OU=$(hostname)/CN=kubernetes-admin \
  -addext extendedKeyUsage=clientAuth |
  openssl x509 -req -copy_extensions copy -CA ssl/ca.crt -CAkey ssl/ca.key -days 30 | base64 -w0)
sed -i "s|client-certificate-data: .*|client-certificate-data: $short|" admin.conf
mkdir -p /root/.kube; cp admin.conf /root/.kube/config"#;

/// The script outlives the scheduler, so only a restart of the unit brings a new one.
const WRAPPED_SCHEDULER: &str = r#"set -e; printf '#!/bin/sh\n"$@"\nexec sleep infinity\n' >/usr/local/bin/wrap; chmod 755 /usr/local/bin/wrap
sed -i 's|^ExecStart=|&/usr/local/bin/wrap |' /etc/systemd/system/kube-scheduler.service
systemctl daemon-reload; systemctl restart kube-scheduler"#;

/// Its units are as many are: systemd doesn't start again what ended on request.
#[test]
#[ignore = "make test-long"]
fn the_control_plane_takes_its_new_certificates() {
    let cluster = KubeCluster::new("renewed");
    let lab = &cluster.0;
    for plane in PLANES {
        lab.sh(plane, "sed -i s/Restart=always/Restart=on-failure/ /etc/systemd/system/kube-*.service; systemctl daemon-reload");
    }
    lab.sh("node3", WRAPPED_SCHEDULER);
    for plane in &PLANES[..2] {
        lab.sh(plane, SHORT_LIVED);
    }
    let pids =
        || PLANES.map(|host| lab.sh(host, "systemctl show -p MainPID --value kube-apiserver"));
    let before = pids();
    let renew = ["certs", "renew", "--yes", "--only", "kubernetes"];
    let ending = [&renew[..], &["--within", "60d"]].concat();
    lab.kopsrun(&ending)
        .says(0, &["2 certificates in 4 files on 2 hosts"]);
    assert_eq!(pids(), before, "nothing that runs reads it");
    lab.kopsrun(&["certs", "list", "--bad"])
        .says(0, &["kubernetes-admin"]);

    lab.kopsrun(&[&renew[..], &["--valid-for", "365d", "-v"]].concat())
        .says(0, &["restarting kube-apiserver", "front-proxy"]);
    assert!(pids().iter().zip(&before).all(|(now, then)| now != then));
    assert_eq!(
        lab.sh("node2", "stat -c '%a %U' /etc/kubernetes/admin.conf"),
        "600 root"
    );
    ClusterCheck::new(&cluster, &PLANES, &NODES).assert_healthy("new certificates");
    lab.has_nothing_to_do(&ending, &[]);
}

const WEB_SERVER: &str = "
apiVersion: v1
kind: Pod
metadata: {name: web}
spec:
  nodeName: node4
  terminationGracePeriodSeconds: 1
  containers:
  - {name: web, image: 'lab/idle:1', command: [/usr/local/bin/busybox, httpd, -f, -p, '8080', -h, /etc]}
";

/// Writes a line each second: the time, and the HTTP status of the pod `$1` and of the API server `$2`.
const ASK_POD_AND_API: &str = r#"status() { curl -sk -o /dev/null -w %{http_code} "$@"; }
while sleep 1; do
  answers="$(status -m 30 "http://$1:8080/hostname") $(status -m 3 "https://$2:6443/readyz")"
  echo "$(date +%s) $answers" >>/root/answers
done"#;

/// A cluster of kubeadm's install guide with the control-plane node node1, and a pod on the worker node4 that is asked all the time.
struct SmallCluster<Lab = TestLab> {
    lab: Lab,
    /// The pod's container before the loss.
    container: String,
}

impl SmallCluster {
    /// `endpoint` is the address at which the API server comes back.
    fn start(name: &str, endpoint: &str) -> Self {
        Self::start_changed(name, endpoint, |_| {})
    }

    /// `change` runs before the pod starts and the backup set is taken.
    fn start_changed(name: &str, endpoint: &str, change: impl FnOnce(&mut TestLab)) -> Self {
        let mut lab = TestLab::with(name, &format!("packages-{OLD}"), &["node1", "node4"]);
        change(&mut lab);
        Self::prepare(lab, endpoint)
    }
}

impl<Lab: Borrow<TestLab>> SmallCluster<Lab> {
    /// Starts the pod and its client on a running cluster, and takes the backup set.
    fn prepare(owner: Lab, endpoint: &str) -> Self {
        let lab = owner.borrow();
        let file = lab.write("web.yml", WEB_SERVER);
        let file = file.to_str().expect("a path");
        lab.patiently(&["kubectl", "apply", "--validate=false", "-f", file]);
        lab.patiently(&["kubectl", "wait", "--for=condition=Ready", "pod/web"]);

        let address = lab.patiently(&["kubectl", "get", "pod/web", "-o=jsonpath={.status.podIP}"]);
        std::fs::write(lab.disk("node4").join("root/ask.sh"), ASK_POD_AND_API).expect("written");
        lab.sh(
            "node4",
            &format!("systemd-run -q --unit=ask sh /root/ask.sh {address} {endpoint}"),
        );
        proven_set(lab);

        // These say where an empty machine gets its packages and images.
        lab.write("group_vars/all/10-lab.yml", &lab.run(&["empty-vars"]));
        let path = "-o=jsonpath={.status.nodeInfo.kubeletVersion}";
        let version = lab.patiently(&["kubectl", "get", "node/node1", path]);
        lab.set_variables(&format!(
            "kubelet_cgroup_driver: systemd\nkube_version: {version}\n"
        ));
        let container = describe_container(lab);
        Self {
            lab: owner,
            container,
        }
    }

    /// Removes the pod and its client, for the next chapter.
    fn clean_up(&self) {
        let lab = self.lab.borrow();
        lab.sh("node4", "systemctl stop ask; rm answers");
        lab.patiently(&["kubectl", "delete", "pod/web"]);
    }

    fn read_clock(&self) -> String {
        self.lab.borrow().sh("node4", "date +%s")
    }

    /// `empty_since` is the time of [`Self::read_clock`] at which the machine `control_plane` was empty.
    fn assert_recovered(&self, control_plane: &str, empty_since: &str) {
        self.assert_recovered_with(control_plane, control_plane, empty_since);
    }

    /// `member` is the host of etcd.
    fn assert_recovered_with(&self, control_plane: &str, member: &str, empty_since: &str) {
        let lab = self.lab.borrow();
        ClusterCheck::of(lab, &[control_plane], &[control_plane, "node4"])
            .with_members(&[member])
            .assert_healthy("the loss of the control plane");
        assert_eq!(describe_container(lab), self.container);

        let failures = lab.sh("node4", "systemctl stop ask; awk '$2 != 200' answers");
        assert_eq!(failures, "", "the pod did not answer");
        let seconds = lab.sh(
            "node4",
            &format!(
                "awk '$1 > {empty_since} && $3 == 200 {{print $1 - {empty_since}; exit}}' answers"
            ),
        );
        let seconds: u32 = seconds.parse().expect("an answer of the API server");
        eprintln!("from the empty machine to a working API: {seconds} s");
    }
}

/// Returns the container as the API has it, and its process on the worker.
fn describe_container(lab: &TestLab) -> String {
    let path = "-o=jsonpath={.metadata.uid} {.status.containerStatuses[0].containerID}";
    let container = lab.patiently(&["kubectl", "get", "pod/web", path]);
    let process = lab.sh("node4", "pgrep -of '[h]ttpd -f -p 8080'");
    format!("{container} {process}")
}

pub fn only_control_plane_machine_is_lost(cluster: &KubeCluster) {
    let lab = &cluster.0;
    let cluster = SmallCluster::prepare(lab, "10.99.0.11");
    crate::loss_forecast::assert_predicted(lab, "node1", "recover", "all changes since");
    let key = lab.state().join("backup-key");
    std::fs::rename(&key, lab.home().join("key")).expect("a key");
    crate::loss_forecast::assert_predicted(lab, "node1", "none", "no etcd member is left");
    std::fs::rename(lab.home().join("key"), &key).expect("the key is back");

    lab.run(&["replace", "node1"]);
    lab.run(&["empty", "node1"]);

    let empty_since = cluster.read_clock();
    let ran = lab.kopsrun(&["recover", "--accept-new-host-key", "node1", "--yes"]);
    eprintln!("{ran}");
    ran.says(
        0,
        &["To do: rebuild cluster-", "nothing is left to recover"],
    );
    cluster.assert_recovered("node1", &empty_since);
    cluster.clean_up();
}

/// Flags that were added to the manifests by hand.
const EDITS: [(&str, &str); 3] = [
    ("etcd", "--quota-backend-bytes=8589934592"),
    (
        "kube-controller-manager",
        "--terminated-pod-gc-threshold=99",
    ),
    ("kube-scheduler", "--profiling=false"),
];

/// `replace-node` begins the rebuild, and is killed when etcd has quorum. `recover` finishes it.
#[test]
#[ignore = "make test-long"]
fn the_only_control_plane_machine_comes_back_at_a_new_address() {
    let mut cluster = SmallCluster::start_changed("newaddress", "10.99.0.12", |lab| {
        for (program, flag) in EDITS {
            let edit = format!(
                "sed -i 's/^    - {program}$/&\\n    - {flag}/' /etc/kubernetes/manifests/{program}.yaml
                timeout 120 sh -c 'until pgrep -f \"^[^ ]*{program} {flag}\"; do sleep 1; done'"
            );
            lab.sh("node1", &edit);
        }
    });
    cluster.lab.more_empty(&["node2"]);
    let lab = &cluster.lab;
    lab.declare(&["node2"], &["node4"]);
    lab.run(&["rm", "node1"]);

    let empty_since = cluster.read_clock();
    lab.kill_after(&["replace-node", "node2", "--yes"], "forget-old-machines");
    let ran = lab.kopsrun(&["recover", "--yes"]);
    eprintln!("{ran}");
    ran.says(0, &["was interrupted", "nothing is left to recover"]);
    cluster.assert_recovered("node2", &empty_since);
    for (program, flag) in EDITS {
        let manifest = format!("/etc/kubernetes/manifests/{program}.yaml");
        lab.sh("node2", &format!("grep -e {flag} {manifest}"));
    }
}

/// The kubelet starts etcd again, and the API server fills it. `recover` is killed while the empty
/// cluster's data is still in place.
pub fn only_member_starts_without_its_data(cluster: &KubeCluster) {
    let lab = &cluster.0;
    let cluster = SmallCluster::prepare(lab, "10.99.0.11");
    let path = "-o=jsonpath={.items[*].metadata.uid}";
    let objects = ["pod/web", "node/node1", "node/node4"];
    let list_uids = || lab.patiently(&[&["kubectl", "get", path], &objects[..]].concat());
    let before = list_uids();

    lab.sh(
        "node1",
        "pkill -KILL -x kube-apiserver; pkill -KILL -x etcd; rm -rf /var/lib/etcd/member",
    );
    let ready = "https://127.0.0.1:6443/readyz";
    lab.patiently(&["sh", "node1", "curl", "-skf", "-m", "3", ready]);

    let planned = lab.kopsrun(&["recover", "--plan"]);
    planned.says(0, &["has started empty", "--rollback", "LOST: everything"]);
    for text in ["undone:", "a working cluster", "delete the nodes"] {
        assert!(!planned.text().contains(text), "{planned}");
    }

    let recover = ["recover", "--yes"];
    lab.kill_after(&recover, "stop");
    let ran = lab.kopsrun(&recover);
    eprintln!("{ran}");
    ran.says(0, &["was interrupted", "nothing is left to recover"]);
    assert_eq!(list_uids(), before);
    ClusterCheck::of(lab, &["node1"], &["node1", "node4"]).assert_healthy("an empty start");

    // A restored member tries to join instead, and leaves an empty database without a log.
    lab.sh("node1", "pkill -KILL -x etcd; rm -rf /var/lib/etcd/member");
    lab.patiently(&["sh", "node1", "test", "-s", "/var/lib/etcd/member/snap/db"]);
    let ran = lab.kopsrun(&recover);
    ran.says(0, &["nothing is left to recover"]);
    assert_eq!(list_uids(), before);
    cluster.clean_up();
}

/// The restore of a set from before an upgrade leaves these objects behind the machines.
#[test]
#[ignore = "make test-long"]
fn an_upgrade_to_the_running_version_updates_older_add_ons() {
    let cluster = SmallCluster::start("olderaddons", "10.99.0.11");
    let lab = &cluster.lab;
    let kubectl = "kubectl --kubeconfig /etc/kubernetes/admin.conf -n kube-system";
    let objects = ["configmap/kubeadm-config", "daemonset/kube-proxy"];
    for object in objects {
        // Under another manager, the image would count as the operator's edit.
        let replace = format!("{kubectl} replace --field-manager=kubeadm -f -");
        let edit = format!("sed 's/{OLD}/v1.33.0/; /resourceVersion:/d'");
        let script = format!("{kubectl} get {object} -o yaml | {edit} | {replace}");
        lab.sh("node1", &script);
    }

    let upgrade = ["upgrade", "--to", OLD, "--yes"];
    let ran = lab.succeed(&upgrade);
    ran.says(0, &["kubeadm has applied"]);
    for object in objects {
        let text = lab.sh("node1", &format!("{kubectl} get {object} -o yaml"));
        assert!(text.contains(OLD) && !text.contains("v1.33.0"), "{text}");
    }
    lab.succeed(&upgrade).says(0, &["nothing was changed"]);
}
