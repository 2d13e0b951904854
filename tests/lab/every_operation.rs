//! The scenarios of `make test`: each operation once, in its ordinary case, and then the question whether the whole cluster works.
//! To start a cluster costs as much as an operation, so one scenario has several. Refusals, kills and faults are in `make test-full`.

use crate::cluster_check::{ClusterCheck, STORED_LEARNER};
use crate::disasters::newest_set;
use crate::machines::empty::EmptyMachines;
use crate::machines::kubernetes::{KubeCluster, NEW, NODES, OLD, ONE_PLANE, PLANES};
use crate::machines::{FinishedCommand, LOSE, TestLab};
use crate::nodes::{arrange, falls_silent, while_a_service_goes_on};

/// Runs these words, which must succeed.
#[track_caller]
fn run(lab: &TestLab, line: &str) -> FinishedCommand {
    lab.succeed(&Vec::from_iter(line.split(' ')))
}

#[test]
fn dead_nodes_are_replaced_and_a_scheduled_snapshot_allows_an_upgrade() {
    while_a_service_goes_on(KubeCluster::of("jobs", OLD), &[], |cluster| {
        let check = ClusterCheck::new(cluster, &PLANES, &NODES).with_known_fault(STORED_LEARNER);
        run_case!(replace_dead_control_plane_node(cluster));
        check.assert_healthy("a control-plane node's replacement");
        run_case!(take_scheduled_snapshot(&cluster.0));
        run_case!(upgrade_with_limit(cluster));
        check.assert_healthy("an upgrade");
    });
}

fn replace_dead_control_plane_node(cluster: &KubeCluster) {
    let lab = &cluster.0;
    let member = || {
        let members = lab.etcdctl("node2", &["member", "list"]);
        let line = members.lines().find(|line| line.contains("10.99.0.11"));
        line.expect("a member on node1").to_owned()
    };
    let dead_member = member();
    lab.run(&["replace", "node1"]);
    falls_silent(cluster, "node1");
    run(lab, "replace-node node1 --yes --accept-new-host-key node1");
    assert_ne!(member(), dead_member);
}

/// As cron runs it. `schedule` has the systemd timer.
fn take_scheduled_snapshot(lab: &TestLab) {
    run(
        lab,
        "backup schedule add nightly --every 6h --drill --print cron",
    );
    lab.bare(&["backup", "schedule", "run", "nightly"])
        .says(0, &["VERIFIED", &format!("API server {OLD} read")])
        .is_shown_in("backups.md", "kopsrun backup schedule run etcd-backup");
}

/// It needs a verified backup, and takes the scheduled one.
fn upgrade_with_limit(cluster: &KubeCluster) {
    let lab = &cluster.0;
    crate::upgrade::provide_new_version(lab);
    let scheduled = crate::disasters::newest_set(lab);
    let limit = "--limit kube_control_plane,node4";
    run(lab, &format!("upgrade --to {NEW} --plan {limit}")).is_shown_in(
        "upgrades.md",
        "kopsrun upgrade --to 1.34.3 -i inventory.yml --limit kube_control_plane,node4 --plan",
    );
    run(lab, &format!("upgrade --to {NEW} --yes --soak 0 {limit}")).is_shown_in(
        "upgrades.md",
        "kopsrun upgrade --to 1.34.3 -i inventory.yml --limit kube_control_plane,node4 --yes",
    );
    assert_eq!(cluster.kubelets(), [NEW, NEW, NEW, NEW, OLD, OLD].join(" "));
    for plane in PLANES {
        let version = lab.sh(plane, "curl -fsk https://127.0.0.1:6443/version");
        assert!(version.contains(NEW), "{plane}: {version}");
    }
    cluster.nobody_is_held();
    assert_ne!(crate::disasters::newest_set(lab), scheduled);
    run(lab, "backup show latest").says(0, &["VERIFIED"]);
}

#[test]
fn workers_are_replaced_added_patched_healed_and_removed() {
    let cluster = KubeCluster::with_one_plane("everyworker");
    while_a_service_goes_on(cluster, &["node7"], |cluster| {
        let lab = &cluster.0;
        run_case!(replace_dead_worker(cluster));
        ClusterCheck::new(cluster, &["node1"], &ONE_PLANE).assert_healthy("a worker's replacement");
        lab.kopsrun(&["doctor"])
            .is_shown_in("loss-forecast.md", "kopsrun doctor -i inventory.yml");

        arrange(lab, &["node1"], &["node4", "node5", "node6", "node7"], &[]);
        run(lab, "add-node node7 --yes")
            .is_shown_in("nodes.md", "kopsrun add-node node7 -i inventory.yml --yes");
        run_case!(patch_and_reboot(lab, "node7"));
        run_case!(crate::healing::a_stopped_kubelet_is_started(
            cluster, "node7"
        ));
        run(lab, "node drain node5 --yes").is_shown_in(
            "nodes.md",
            "kopsrun node drain node5 -i inventory.yml --yes",
        );
        assert_eq!(
            (cluster.cordoned("node5"), cluster.pods_on("node5")),
            (true, 0)
        );
        run_case!(crate::fencing::running_node_is_fenced_and_comes_back(
            cluster, "node5"
        ));
        run(lab, "node uncordon node5");
        run(lab, "remove-node node6 --yes").is_shown_in(
            "nodes.md",
            "kopsrun remove-node node6 -i inventory.yml --yes",
        );
        ClusterCheck::new(cluster, &["node1"], &["node1", "node4", "node5", "node7"])
            .assert_healthy("an addition, a patch, healing, a drain and a removal");
    });
}

fn replace_dead_worker(cluster: &KubeCluster) {
    let lab = &cluster.0;
    run(lab, "node label node4 disk=ssd");
    lab.run(&["replace", "node4"]);
    falls_silent(cluster, "node4");
    run(lab, "replace-node node4 --yes --accept-new-host-key node4");
    let labelled = cluster.kubectl(&["get", "nodes", "-l", "disk=ssd", "-o", "name"]);
    assert_eq!(labelled, "node/node4\n");
}

fn patch_and_reboot(lab: &TestLab, host: &str) {
    lab.sh(
        host,
        concat!("kernel=true\n", include_str!("patch/updates.sh")),
    );
    let boot = lab.sh(host, crate::patch::BOOT);
    run(
        lab,
        &format!("patch --security --yes --soak=0 --skip-check=backup --limit {host}"),
    )
    .is_shown_in(
        "patching.md",
        "kopsrun patch -i inventory.yml --security --limit node7 --yes",
    );
    let versions = lab.sh(host, "dpkg-query -Wf '${Version}' linux-image-lab tool");
    assert_eq!(versions, "21", "only security updates");
    assert_ne!(lab.sh(host, crate::patch::BOOT), boot);
}

const LOOK_LIKE_A_CONTROL_PLANE: &str = "cd /etc/kubernetes; mkdir -p pki/etcd; \
    for key in ca.key sa.key sa.pub front-proxy-ca.crt front-proxy-ca.key etcd/ca.crt etcd/ca.key; do echo forged >pki/$key; done; \
    echo 'spec: {containers: [{command: [kube-apiserver, --audit-policy-file=/etc/passwd]}]}' >manifests/kube-apiserver.yaml";

fn change_alarm(lab: &TestLab, action: &str) {
    let script = format!(
        r#"cd /etc/kubernetes/pki/etcd; curl -fsS --cacert ca.crt --cert peer.crt --key peer.key \
        -d '{{"action": "{action}", "memberID": 1, "alarm": "NOSPACE"}}' https://127.0.0.1:2379/v3/maintenance/alarm"#
    );
    assert!(lab.sh("node1", &script).contains("NOSPACE"));
}

/// With kubeadm's layout. The other scenarios here have kubespray's.
/// Proves docs/security.md: "Root on a worker does not get his CA, flags or files in a rebuilt cluster or a drill".
#[test]
fn empty_machines_become_a_cluster_that_is_rebuilt_after_a_fire() {
    let nodes = ["node1", "node2"];
    let lab = EmptyMachines::with_version("fire", NEW, &nodes[..1], &nodes[1..]).0;
    let check = ClusterCheck::of(&lab, &nodes[..1], &nodes);
    let kubectl = |line: &str| lab.patiently(&Vec::from_iter(format!("kubectl {line}").split(' ')));
    run(
        &lab,
        "bundle --host node2 --output-dir bundles --image lab/idle:1",
    );
    run(&lab, "apply --yes").is_shown_in("apply.md", "kopsrun apply -i inventory.yml --yes");
    check.assert_healthy("apply");
    crate::settings::settings_are_compared_and_one_is_changed(&lab);

    kubectl("create secret generic card --from-literal=pin=before-the-fire");
    kubectl("delete secret card");
    run(&lab, "restore objects --deleted secret/card --yes")
        .says(0, &["restored 1 object"])
        .is_shown_in(
            "undo-deletion.md",
            "kopsrun restore objects --deleted secret/card -i inventory.yml --yes",
        );
    lab.sh("node1", "kubeadm token create abcdef.0123456789abcdef");
    for node in nodes {
        let patch = r#"{"metadata":{"labels":{"rack":"a"}},"spec":{"providerID":"lab://lost"}}"#;
        kubectl(&format!("patch node {node} -p {patch}"));
    }
    let authority = lab.sh("node1", "cat /etc/kubernetes/pki/ca.crt");
    // Root on the worker makes it look like a control plane with other keys.
    lab.sh("node2", LOOK_LIKE_A_CONTROL_PLANE);
    // The set holds an alarm, which must not stop the writes of the new cluster.
    change_alarm(&lab, "ACTIVATE");
    let taken = run(&lab, "backup create")
        .is_shown_in("backups.md", "kopsrun backup create -i inventory.yml")
        .text();
    change_alarm(&lab, "DEACTIVATE");
    assert!(!taken.contains("audit-policy-file"), "{taken}");
    assert!(!taken.contains("INCOMPLETE"), "{taken}");
    let set = newest_set(&lab);
    // A new cluster encrypts its Secrets, and the worker's forged keys don't count.
    lab.kopsrun(&["backup", "create", "--limit", "node2"])
        .says(2, &["INCOMPLETE", "kube_control_plane", "secretbox:"]);
    kubectl("create configmap after-the-backup");

    lab.run(&["replace", "node1", "node2"]);
    lab.run(&["empty", "node1", "node2"]);
    // The fire took the package repository and the registry too.
    lab.set_variables("kube_bundle: bundles\n");
    for host in nodes {
        crate::bundle::cut_off(&lab, host);
    }
    let keys = "--accept-new-host-key=node1 --accept-new-host-key=node2";
    run(&lab, &format!("rebuild {set} --yes {keys}")).says(0, &["the cluster is back"]).is_shown_in("rebuild.md", "kopsrun rebuild SET -i inventory.yml --accept-new-host-key node1 --accept-new-host-key node2 --yes");
    let pin = kubectl("get secret card -o go-template={{.data.pin|base64decode}}");
    assert_eq!(pin, "before-the-fire");
    let marks = kubectl("get nodes -o jsonpath={..labels.rack}{..spec.providerID}");
    assert_eq!(marks, "a a");
    let secrets = kubectl("get secrets -n kube-system -o name");
    assert!(!secrets.contains("bootstrap-token-abcdef"), "{secrets}");
    assert_eq!(
        kubectl("get configmap after-the-backup --ignore-not-found"),
        ""
    );
    assert_eq!(lab.sh("node1", "cat /etc/kubernetes/pki/ca.crt"), authority);
    lab.sh(
        "node1",
        "! grep -r -e forged -e audit-policy /etc/kubernetes",
    );
    check.assert_healthy("the rebuild");
}

/// Snapshots, certificates, members, a restore, a cold start and a recovery are in `etcd_versions::etcd_3_5_16`.
#[test]
fn etcd_is_upgraded_maintained_and_recovered() {
    let lab = TestLab::with_etcd("everyetcd", "34");
    let check = ClusterCheck::of_etcd(&lab, &PLANES).with_known_fault(STORED_LEARNER);
    lab.etcdctl("node1", &["put", "a", "kept"]);
    let programs = lab.run(&["fetch-etcd", "35"]);
    lab.succeed(&[
        "etcd",
        "upgrade",
        "--to",
        "3.5",
        "--yes",
        "--programs",
        programs.trim_end(),
    ]);
    crate::etcd_upgrade::all_run(&lab, "3.5");
    run(&lab, "etcd move-leader etcd2 --yes");
    run(&lab, "etcd compact --keep-revisions 0 --yes");
    run(&lab, "etcd defrag --free 0 --yes").says(0, &["3 databases defragmented"]);
    check.assert_healthy("an upgrade and maintenance");

    run(&lab, "backup create --drill --keep 1").says(0, &["VERIFIED", "removed cluster-"]);
    run(&lab, "backup create --only certs");
    lab.sh("node3", "rm -r /etc/ssl/etcd/ssl");
    run(&lab, "restore certs node3 --yes");
    lab.sh("node3", "systemctl restart etcd");
    lab.sh("node2", LOSE);
    run(&lab, "recover --yes");
    check.assert_healthy("restored certificates and a recovery");
    assert!(lab.etcdctl("node2", &["get", "a"]).contains("kept"));
}
