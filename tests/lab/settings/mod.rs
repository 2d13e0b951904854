//! `apply` changes the settings of a running cluster, and `secrets rotate` its keys. Needs root and the lab.
#![allow(clippy::print_stdout, reason = "plans and times are worth reading")]

mod bad_changes;
pub mod encryption;
mod kubespray;
mod nodes;

use crate::cluster_check::{ClusterCheck, STORED_LEARNER};
use crate::machines::kubernetes::{KubeCluster, NEW, OLD, ObjectWriter, PLANES};
use crate::machines::{FinishedCommand, TestLab, every_step};
use serde_json::{Value, json};
use std::time::Instant;

const HOSTS: [&str; 4] = ["node1", "node2", "node3", "node4"];
pub const APPLY: [&str; 4] = ["apply", "--yes", "--soak=1s", "--skip-check=backup"];
pub const MATCHES: &str = "the cluster matches the inventory";
const API_SERVER: &str = "/etc/kubernetes/manifests/kube-apiserver.yaml";

/// Takes the place of the variables of an earlier call.
pub fn declare(lab: &TestLab, variables: &Value) {
    lab.write("group_vars/k8s_cluster.yml", &variables.to_string());
}

/// The variables for flags of one component, each as `name=value`.
fn with_flags(section: &str, flags: &[&str]) -> Value {
    let flag = |text: &&str| {
        let (name, value) = text.split_once('=').expect("a value");
        json!({ "name": name, "value": value })
    };
    json!({ "kubeadm_cluster_configuration": { section: { "extraArgs": flags.iter().map(flag).collect::<Value>() } } })
}

#[track_caller]
fn apply(lab: &TestLab, more: &[&str]) -> FinishedCommand {
    let begin = Instant::now();
    let ran = lab.kopsrun(&[&APPLY[..], more].concat());
    println!("{ran}\n{:.1?}", begin.elapsed());
    ran
}

#[track_caller]
fn assert_in_line(lab: &TestLab) {
    lab.kopsrun(&["apply", "--plan"]).says(0, &[MATCHES]);
}

fn check_cluster(cluster: &KubeCluster) -> ClusterCheck<'_> {
    ClusterCheck::new(cluster, &PLANES, &HOSTS).with_known_fault(STORED_LEARNER)
}

#[track_caller]
pub fn assert_no_write_failed(writer: ObjectWriter, cluster: &KubeCluster) {
    let (written, lost, refused) = writer.result(cluster);
    assert!(
        written > 0 && lost.is_empty() && refused == 0,
        "{written} written, {refused} refused, lost: {lost:?}"
    );
}

fn audit_variables() -> Value {
    let flags = [
        "audit-policy-file=/etc/kubernetes/audit/policy.yaml",
        "audit-log-path=/var/log/audit/kube.log",
    ];
    let mut variables = with_flags("apiServer", &flags);
    let volume = |name, path| json!({ "name": name, "hostPath": path, "mountPath": path, "pathType": "DirectoryOrCreate" });
    let cluster = &mut variables["kubeadm_cluster_configuration"];
    cluster["apiServer"]["extraVolumes"] = json!([
        volume("policy", "/etc/kubernetes/audit"),
        volume("log", "/var/log/audit")
    ]);
    let rule = json!({ "level": "Metadata", "verbs": ["create"], "resources": [{ "group": "", "resources": ["configmaps"] }] });
    let policy = json!({ "apiVersion": "audit.k8s.io/v1", "kind": "Policy", "rules": [rule] });
    variables["kube_control_plane_files"] =
        json!([{ "dest": "/etc/kubernetes/audit/policy.yaml", "content": policy }]);
    let resources =
        json!({ "name": "kube-apiserver", "resources": { "requests": { "cpu": "123m" } } });
    variables["kubeadm_patches"] =
        json!([{ "target": "kube-apiserver", "patch": { "spec": { "containers": [resources] } } }]);
    variables["supplementary_addresses_in_ssl_keys"] = json!(["api.example.org"]);
    variables["provisioner"] = json!("kubeadm");
    variables
}

#[test]
#[ignore = "make test-long"]
fn audit_logging_is_turned_on_and_survives_an_upgrade() {
    let cluster = KubeCluster::of_kubeadm("settings-audit", OLD, &HOSTS);
    let lab = &cluster.0;
    assert_in_line(lab);
    let writer = ObjectWriter::start(&cluster);
    declare(lab, &audit_variables());
    let lacks =
        "node1, node2, node3: kube-apiserver lacks --audit-log-path=/var/log/audit/kube.log";
    lab.kopsrun(&["apply", "--plan"])
        .says(2, &[lacks, "the ConfigMap kubeadm-config lacks"])
        .is_shown_in("settings.md", "kopsrun apply -i inventory.yml --plan");
    lab.kopsrun(&["apply", "--yes"])
        .says(5, &["no verified backup"]);
    let mut moments = vec![("step_started", "configure-node2", 4000)];
    if every_step() {
        moments.insert(0, ("step_started", "trial", 5000));
        moments.extend([
            ("step_succeeded", "configure-node2", 0),
            ("step_succeeded", "configure-node3", 0),
        ]);
    }
    for moment in moments {
        assert!(lab.kill_at(&APPLY, moment), "{moment:?}");
    }
    apply(lab, &[]).says(0, &[MATCHES]);
    for host in PLANES {
        cluster.until("a write is in the audit log", || {
            lab.sh(host, "grep -c write- /var/log/audit/kube.log || :") != "0"
        });
        lab.sh(host, "openssl x509 -noout -checkhost api.example.org -in /etc/kubernetes/pki/apiserver.crt | grep 'does match'");
        assert_eq!(
            lab.sh(host, "systemctl list-timers --all --no-legend 'kopsrun-*'"),
            ""
        );
    }
    assert_no_write_failed(writer, &cluster);
    assert_in_line(lab);
    check_cluster(&cluster).assert_healthy("apply");

    an_edit_by_hand_is_kept_through_the_inventory(lab);
    a_locked_gate_stops_the_upgrade_before_any_drain(&cluster);
}

fn an_edit_by_hand_is_kept_through_the_inventory(lab: &TestLab) {
    let manifest = "/etc/kubernetes/manifests/kube-scheduler.yaml";
    let edit = format!(
        "sed -i 's/- --leader-elect=true/&\\n    - --feature-gates=PodLifecycleSleepAction=false/' {manifest}"
    );
    for host in PLANES {
        lab.sh(host, &edit);
    }
    let line = "kubeadm_cluster_configuration: {scheduler: {extraArgs: [{name: feature-gates, value: PodLifecycleSleepAction=false}]}}";
    lab.kopsrun(&["apply", "--plan"]).says(2, &[line]);
    lab.run(&["kubernetes-packages", "node1"]);
    lab.kopsrun(&[
        "upgrade",
        "--to",
        NEW,
        "--skip-check=backup",
        "--yes",
        "--limit=node1",
    ])
    .says(5, &[line]);
    let mut variables = audit_variables();
    let flags = json!([{ "name": "feature-gates", "value": "PodLifecycleSleepAction=false" }]);
    variables["kubeadm_cluster_configuration"]["scheduler"]["extraArgs"] = flags;
    declare(lab, &variables);
    let ran = apply(lab, &[]);
    assert!(
        !ran.says(0, &[MATCHES])
            .text()
            .contains("Configure the control plane"),
        "{ran}"
    );
}

fn a_locked_gate_stops_the_upgrade_before_any_drain(cluster: &KubeCluster) {
    let lab = &cluster.0;
    let upgrade = [
        "upgrade",
        "--to",
        NEW,
        "--yes",
        "--skip-check=backup",
        "--soak=0",
        "--limit=node1",
    ];
    let why = [
        "kube-scheduler would not start",
        "PodLifecycleSleepAction",
        "locked",
    ];
    lab.kopsrun(&upgrade).says(2, &why);
    assert!(!lab.recorded("step_started", "upgrade-node1") && !cluster.cordoned("node1"));
    lab.succeed(&["backup", "create"]);
    lab.kopsrun(&["backup", "drill", "--to", NEW])
        .says(2, &why)
        .says(2, &["is VERIFIED"]);

    declare(lab, &audit_variables());
    apply(lab, &[]).says(0, &["which is no longer declared", MATCHES]);
    println!(
        "{}",
        lab.kopsrun(&upgrade).says(
            0,
            &[
                "the control plane of v1.34.3 started",
                "can't show webhooks"
            ]
        )
    );
    let manifest = lab.sh("node1", &format!("cat {API_SERVER}"));
    assert!(
        [NEW, "--audit-log-path", "123m"]
            .iter()
            .all(|word| manifest.contains(word)),
        "{manifest}"
    );
    assert_in_line(lab);
    check_cluster(cluster)
        .with_known_fault("unsupported version skew: kubelet v1.34.3, API server v1.33.4")
        .assert_healthy("an upgrade");
}

/// For a cluster that `apply` has just made of node1 and node4.
pub fn settings_are_compared_and_one_is_changed(cluster: &KubeCluster) {
    let lab = &cluster.0;
    assert_in_line(lab);
    for (variables, code, text) in [
        (
            json!({ "kube_proxy_configuration": { "mode": "ipvs" } }),
            2,
            "has mode: nftables instead of ipvs",
        ),
        (
            with_flags("apiServer", &["v=4"]),
            2,
            "node1: kube-apiserver lacks --v=4",
        ),
        (
            json!({ "dns_domain": "other.local" }),
            5,
            "running pods and all tokens have the old domain",
        ),
        (
            json!({ "kubelet_cgroup_driver": "systemd" }),
            5,
            "replace the nodes",
        ),
        (
            json!({ "kubelet_configuration": { "maxPod": 9 } }),
            5,
            "did you mean maxPods?",
        ),
        (
            json!({ "kubeadm_patch": [] }),
            5,
            "did you mean kubeadm_patches?",
        ),
    ] {
        declare(lab, &variables);
        lab.kopsrun(&["apply", "--plan"]).says(code, &[text]);
    }
    declare(lab, &json!({}));
    let own = lab.write(
        "host_vars/node4/kubelet.yml",
        "kubelet_configuration: {maxPods: 150}",
    );
    apply(lab, &[])
        .says(0, &["node4: the kubelet lacks maxPods: 150", MATCHES])
        .is_shown_in("settings.md", "kopsrun apply -i inventory.yml --yes");
    let capacity = [
        "kubectl",
        "get",
        "nodes",
        "-o",
        "jsonpath={.items[*].status.capacity.pods}",
    ];
    assert_eq!(lab.patiently(&capacity), "110 150");
    lab.succeed(&["secrets", "status"])
        .says(0, &["all Secrets are encrypted"])
        .is_shown_in("rotation.md", "kopsrun secrets status -i inventory.yml");
    std::fs::remove_file(own).expect("removed");
}
