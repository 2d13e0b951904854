//! The inventory is the desired state. Needs root and the lab.
#![allow(clippy::print_stdout, reason = "plans and times are worth reading")]

use crate::cluster_check::{ClusterCheck, STORED_LEARNER};
use crate::machines::empty::EmptyMachines;
use crate::machines::kubernetes::{KubeCluster, NEW, PLANES, V1_36};
use crate::machines::{FinishedCommand, TestLab, finish};
use crate::nodes::while_a_service_goes_on;
use serde_json::Value;
use std::fs;

const MATCHES: &str = "the cluster matches the inventory";

#[track_caller]
fn apply(lab: &TestLab, more: &[&str]) -> FinishedCommand {
    let ran = lab.kopsrun(&[&["apply", "--yes"], more].concat());
    println!("{ran}");
    ran.says(0, &[]);
    ran
}

#[track_caller]
fn assert_in_line(lab: &TestLab) {
    lab.kopsrun(&["apply", "--plan"]).says(0, &[MATCHES]);
}

/// The titles of the steps, as a merge request gets them.
#[track_caller]
fn planned_titles(lab: &TestLab, more: &[&str]) -> Vec<String> {
    let ran = lab.kopsrun(&[&["apply", "--plan", "--output=json"], more].concat());
    ran.says(2, &[]);
    let events = ran.stdout.lines().map(serde_json::from_str::<Value>);
    let mut events = events.map(|event| event.expect("JSON"));
    let plan = events
        .find(|event| event["event"] == "plan")
        .expect("a plan");
    let steps = plan["steps"].as_array().expect("steps").iter();
    steps
        .map(|step| step["title"].as_str().expect("a title").to_owned())
        .collect()
}

/// For a scenario whose cluster is as its inventory says. Takes a few seconds.
pub fn labels_follow_the_inventory(cluster: &KubeCluster) {
    let lab = &cluster.0;
    let marks = || {
        let path = "jsonpath={.metadata.labels.disk} {.metadata.labels.own} {.spec.taints[?(@.key=='gpu')].value}";
        cluster.kubectl(&["get", "node", "node4", "-o", path])
    };
    cluster.kubectl(&["label", "node", "node4", "own=hand"]);
    let declared = "node_labels: {disk: ssd}\nnode_taints: ['gpu=one:PreferNoSchedule']\n";
    let file = lab.write("host_vars/node4/apply.yml", declared);
    assert_eq!(
        planned_titles(lab, &[]),
        [
            "Set labels and taints of node4: set the label disk=ssd, set the taint gpu=one:PreferNoSchedule"
        ]
    );
    apply(lab, &[]);
    assert_eq!(marks(), "ssd hand one");
    fs::remove_file(file).expect("removed");
    apply(lab, &[]).says(0, &["remove the label disk"]);
    assert_eq!(marks(), " hand ");
    assert_in_line(lab);
}

#[test]
#[ignore = "creates and upgrades a cluster of its own: make test-long"]
fn one_plan_adds_removes_and_upgrades_while_a_service_and_a_writer_go_on() {
    let mut machines = EmptyMachines::new("apply", &PLANES, &["node4", "node5"]);
    apply(&machines.0, &[]);
    assert_in_line(&machines.0);
    machines.0.more_empty(&["node6"]);
    let workers = ["node5", "node6"];
    while_a_service_goes_on(machines.into_cluster(), &[], |cluster| {
        let lab = &cluster.0;
        lab.declare(&PLANES, &workers);
        lab.set_variables(&format!("kube_version: {V1_36}\n"));
        let titles = ["Join node6", "Remove node4", "Upgrade 5 nodes to v1.36.7"];
        assert_eq!(planned_titles(lab, &["--prune"]), titles);
        lab.kopsrun(&["apply", "--prune", "--yes"])
            .says(5, &["no verified backup"]);
        apply(lab, &["--prune", "--skip-check=backup", "--soak=0"]).says(0, &[MATCHES, " (2/"]);

        let path = "jsonpath={.items[*].status.nodeInfo.kubeletVersion}";
        assert_eq!(
            cluster.kubectl(&["get", "nodes", "-o", path]),
            [V1_36; 5].join(" ")
        );
        lab.sh(
            "node4",
            "! systemctl is-active kubelet && test ! -e /etc/kubernetes/kubelet.conf",
        );
        let held = lab.sh("node6", "apt-mark showhold | xargs");
        assert_eq!(held, "kubeadm kubectl kubelet");
        assert_in_line(lab);
        lab.set_variables("");
        lab.kopsrun(&["apply", "--plan"]).says(5, &["downgrade"]);
        ClusterCheck::new(cluster, &PLANES, &[&PLANES[..], &workers].concat())
            .assert_healthy("apply");
    });
}

#[test]
#[ignore = "what other tests do with add-node and remove-node: make test-long"]
fn a_control_plane_node_is_exchanged_whenever_apply_is_killed() {
    let mut cluster = KubeCluster::on("exchange", NEW, &["node1", "node2", "node3", "node4"]);
    cluster.0.more(&["node7"]);
    let lab = &cluster.0;
    lab.declare(&PLANES[..2], &[]);
    lab.kopsrun(&["apply", "--prune", "--yes"])
        .says(5, &["2 hosts would be removed"]);
    lab.kopsrun(&["apply", "--prune", "--max-prune=2", "--yes"])
        .says(5, &["etcd would have 2 voters"]);
    assert_eq!(planned_titles(lab, &[]), [""; 0]);

    let control_planes = ["node1", "node2", "node7"];
    lab.declare(&control_planes, &["node4"]);
    assert_eq!(
        planned_titles(lab, &["--prune"]),
        ["Join node7", "Remove node3"]
    );
    let words = ["apply", "--yes", "--prune", "--skip-check=backup"];
    for moment in [
        ("step_succeeded", "add-learner", 0),
        ("step_started", "etcd-servers", 0),
        ("step_succeeded", "remove-member", 0),
        ("step_succeeded", "delete-node", 0),
    ] {
        assert!(lab.kill_at(&words, moment), "{moment:?}");
    }
    lab.kopsrun(&["resume", "--yes"]).says(0, &[MATCHES]);
    assert_in_line(lab);
    lab.sh("node3", "test ! -e /etc/kubernetes/kubelet.conf");
    let unit = lab.sh("node2", "systemctl cat kube-apiserver");
    assert!(!unit.contains("10.99.0.13"), "{unit}");
    ClusterCheck::new(
        &cluster,
        &control_planes,
        &["node1", "node2", "node4", "node7"],
    )
    .with_known_fault(STORED_LEARNER)
    .assert_healthy("apply");
}

#[test]
#[ignore = "a daemon and a renewal, which other tests have too: make test-long"]
fn serve_shows_a_commit_and_certificates_are_renewed() {
    let cluster = KubeCluster::on("gitops", NEW, &["node1", "node4"]);
    let lab = &cluster.0;
    labels_follow_the_inventory(&cluster);
    a_certificate_that_expires_soon_is_renewed(lab);

    let shell = |script: &str| {
        let commit = "commit() { git -C origin add .; git -C origin -c user.name=a -c user.email=a@b commit -qm a; }";
        let mut shell = lab.inside("sh");
        finish(
            shell
                .current_dir(lab.home())
                .args(["-ec", &format!("{commit}; {script}")]),
        )
        .says(0, &[]);
    };
    shell(
        "git init -q origin; touch origin/node4.yml; commit; rm -r host_vars; git clone -q origin host_vars",
    );
    lab.write("serve.yml", "git: host_vars\ndrift: 1s\n");
    let daemon = BackgroundServer(lab.start(&["serve", "--config=serve.yml"]));
    let ask = |path: &str| {
        let token = fs::read_to_string(lab.state().join("serve/token")).unwrap_or_default();
        let header = format!("Authorization: Bearer {}", token.trim());
        let url = format!("http://127.0.0.1:8620{path}");
        finish(lab.inside("curl").args(["-s", "-H", &header, &url])).stdout
    };
    let is_in_line = || ask("/api/v1/drift").contains(r#""state":"in-line""#);
    cluster.until("the daemon has compared", is_in_line);
    shell("echo 'node_labels: {from: git}' >origin/node4.yml; commit");
    cluster.until("the page shows the commit", || {
        ask("/drift").contains("node4: set the label from=git")
    });
    apply(lab, &[]).says(0, &[MATCHES]);
    cluster.until("the commit is applied", is_in_line);
    assert_eq!(
        cluster.kubectl(&["get", "nodes", "-l", "from=git", "-o", "name"]),
        "node/node4\n"
    );
    drop(daemon);
}

/// Nothing uses it. It has a year, of which ten days are left.
fn a_certificate_that_expires_soon_is_renewed(lab: &TestLab) {
    let sign = r#"set -e; cd /etc/kubernetes/ssl; t=$(mktemp -d); touch $t/index
printf '[ca]\ndefault_ca=c\n[c]\ndatabase=%s/index\nnew_certs_dir=%s\nrand_serial=yes\ndefault_md=sha256\npolicy=p\nx509_extensions=x\n[p]\ncommonName=supplied\n[x]\nextendedKeyUsage=clientAuth\n' $t $t >$t/conf
openssl req -new -newkey rsa:2048 -nodes -subj /CN=old -keyout old.key -out $t/csr
openssl ca -batch -notext -config $t/conf -cert ca.crt -keyfile ca.key -in $t/csr -out old.crt -startdate $(date -ud '-355 days' +%y%m%d%H%M%SZ) -days 10"#;
    lab.sh("node1", sign);
    assert_eq!(planned_titles(lab, &[]), ["Renew certificates on node1"]);
    apply(lab, &[]).says(0, &[MATCHES]);
    lab.sh(
        "node1",
        "openssl x509 -checkend 20000000 -in /etc/kubernetes/ssl/old.crt",
    );
}

/// Ends also when the test has failed.
struct BackgroundServer(std::process::Child);

impl Drop for BackgroundServer {
    fn drop(&mut self) {
        self.0.kill().ok();
        self.0.wait().ok();
    }
}
