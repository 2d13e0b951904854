//! Changes that would break a cluster. Each is stopped by the plan, the trial start or the rollback, and leaves the cluster as it was.

use super::{
    HOSTS, apply, assert_in_line, assert_no_write_failed, check_cluster, declare, with_flags,
};
use crate::machines::TestLab;
use crate::machines::kubernetes::{KubeCluster, NEW, ObjectWriter};
use serde_json::{Value, json};

const PLAN: &str = "";
const TRIAL: &str = "trial: ";
const ROLLBACK: &str = "has its old settings back";

fn api_server(flag: &str) -> Value {
    with_flags("apiServer", &[flag])
}

/// The variables, what stops them, and a part of the reason.
fn list_changes() -> Vec<(Value, &'static str, &'static str)> {
    vec![
        // https://github.com/kubernetes/kops/issues/15489
        (
            api_server("audit-policy-file=/srv/policy.yaml"),
            PLAN,
            "the pod has no volume for it",
        ),
        (
            api_server("enable-admission-plugins=AlwaysPullImages"),
            PLAN,
            "add NodeRestriction",
        ),
        (
            api_server("audit-log-maxages=3"),
            TRIAL,
            "unknown flag: --audit-log-maxages",
        ),
        // https://github.com/kubernetes-sigs/kubespray/issues/6242
        (
            api_server("anonymous-auth=false"),
            TRIAL,
            "its probes are anonymous",
        ),
        (
            api_server("authorization-mode=RBAC"),
            TRIAL,
            "kubelets would be locked out",
        ),
        // https://github.com/kubermatic/kubermatic/pull/11836
        (
            api_server("enable-admission-plugins=NodeRestriction,PodSecurityPolicy"),
            TRIAL,
            "PodSecurityPolicy",
        ),
        // https://github.com/kubernetes/kubernetes/issues/100988
        (
            with_flags(
                "controllerManager",
                &["feature-gates=TTLAfterFinished=true"],
            ),
            TRIAL,
            "unrecognized feature gate",
        ),
        (
            with_flags(
                "controllerManager",
                &["cluster-signing-key-file=/etc/kubernetes/pki/sa.key"],
            ),
            TRIAL,
            "kube-controller-manager would not start",
        ),
        (
            api_server("runtime-config=discovery.k8s.io/v1=true,batch/v1=false"),
            TRIAL,
            "batch/v1 CronJob",
        ),
        (
            api_server("kubelet-certificate-authority=/etc/kubernetes/pki/ca.crt"),
            ROLLBACK,
            "logs and exec would fail",
        ),
        (
            api_server("bind-address=192.0.2.9"),
            ROLLBACK,
            "cannot assign requested address",
        ),
        (
            json!({ "kubeadm_cluster_configuration": { "etcd": { "local": { "extraArgs": [{ "name": "quota-backend-bytes", "value": "8GB" }] } } } }),
            PLAN,
            "etcd would not start",
        ),
        // https://github.com/siderolabs/talos/issues/7504
        (
            json!({ "kubelet_configuration": { "cpuManagerPolicy": "static" } }),
            ROLLBACK,
            "unable to determine reserved CPU",
        ),
    ]
}

fn read_settings(lab: &TestLab) -> [String; 4] {
    HOSTS.map(|host| lab.sh(host, "sha256sum /etc/kubernetes/manifests/*.yaml /var/lib/kubelet/config.yaml 2>/dev/null; ls /var/lib/kopsrun/change 2>/dev/null; :"))
}

fn try_changes(name: &str, is_chosen: impl Fn(&str) -> bool) {
    let cluster = KubeCluster::of_kubeadm(name, NEW, &HOSTS);
    let lab = &cluster.0;
    cluster.kubectl(&[
        "create",
        "cronjob",
        "yearly",
        "--image=lab/idle:1",
        "--schedule=0 0 1 1 *",
    ]);
    let (before, writer) = (read_settings(lab), ObjectWriter::start(&cluster));
    for (variables, stop, why) in list_changes()
        .into_iter()
        .filter(|change| is_chosen(change.2))
    {
        declare(lab, &variables);
        let ran = apply(lab, &["--ready-timeout=60s"]);
        ran.says(if stop == PLAN { 5 } else { 2 }, &[stop, why]);
        if stop == TRIAL && why.starts_with("unknown flag") {
            ran.says(2, &["kubeadm-config: remove it there"]);
        }
        assert_eq!(read_settings(lab), before, "{variables}");
        assert!(!cluster.cordoned("node4"), "{variables}");
    }
    assert_no_write_failed(writer, &cluster);
    declare(lab, &json!({}));
    assert_in_line(lab);
    check_cluster(&cluster).assert_healthy("bad changes");
}

#[test]
#[ignore = "make test-long"]
fn some_bad_changes_leave_the_cluster_as_it_was() {
    let chosen = [
        "volume",
        "unknown flag",
        "anonymous",
        "locked out",
        "assign",
        "reserved CPU",
    ];
    try_changes("settings-bad", |why| {
        chosen.iter().any(|word| why.contains(word))
    });
}

#[test]
#[ignore = "make test-long"]
fn all_bad_changes_leave_the_cluster_as_it_was() {
    try_changes("settings-worse", |_| true);
}
