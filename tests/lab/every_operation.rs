//! Each operation once, in its ordinary case: the chapters of `make test`, and one scenario on etcd alone.

use crate::cluster_check::{ClusterCheck, STORED_LEARNER};
use crate::disasters::newest_set;
use crate::machines::empty::EmptyMachines;
use crate::machines::kubernetes::{KubeCluster, NEW, OLD, PLANES};
use crate::machines::{FinishedCommand, LOSE, TestLab};
use crate::nodes::{arrange, falls_silent};

/// Runs these words, which must succeed.
#[track_caller]
fn run(lab: &TestLab, line: &str) -> FinishedCommand {
    lab.succeed(&Vec::from_iter(line.split(' ')))
}

pub fn scheduled_snapshot_allows_an_upgrade(cluster: &KubeCluster) {
    take_scheduled_snapshot(&cluster.0);
    upgrade_with_limit(cluster);
}

pub fn replace_dead_control_plane_node(cluster: &KubeCluster) {
    let lab = &cluster.0;
    let member = || {
        let members = lab.etcdctl("node2", &["member", "list"]);
        let line = members.lines().find(|line| line.contains("10.99.0.11"));
        line.expect("a member on node1").to_owned()
    };
    let dead_member = member();
    lab.run(&["kill", "node1"]);
    falls_silent(cluster, "node1");
    run(lab, "replace-node node1 --plan").says(0, &["no machine answers", "Promote node1"]);
    lab.run(&["replace", "node1"]);

    // etcd has its third voter before the machine has anything of Kubernetes.
    let replace = [
        "replace-node",
        "node1",
        "--yes",
        "--accept-new-host-key=node1",
    ];
    lab.kill_after(&replace, "promote");
    let new_member = member();
    assert!(
        new_member != dead_member && new_member.ends_with("false"),
        "{new_member}"
    );
    assert!(!lab.recorded("step_succeeded", "prepare-machine"));

    lab.succeed(&replace);
    assert_eq!(member(), new_member);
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

/// Runs `work` while the inventory has both hooks: a role, and a playbook. They write `/root/hooks`.
fn with_hooks(lab: &TestLab, work: impl FnOnce()) {
    let task = "shell: echo {{ kopsrun_operation }} {{ ansible_hostname }} >>/root/hooks";
    lab.write(
        "roles/note/tasks/main.yml",
        &format!("- {task}\n  become: true"),
    );
    lab.write("after.yml", "- hosts: kube_node\n  roles: [note]");
    let hooks = "kopsrun_before_node: roles/note\nkopsrun_after_node: after.yml";
    let file = lab.write("group_vars/kube_node/hooks.yml", hooks);
    work();
    std::fs::remove_file(file).expect("removed");
}

/// The plan of `command` must have the hook `wanted`, and not the other.
fn assert_one_hook(lab: &TestLab, command: &str, wanted: &str) {
    with_hooks(lab, || {
        let plan = run(lab, &format!("{command} --plan")).text();
        for hook in ["--before-node", "--after-node"] {
            assert_eq!(plan.contains(hook), hook == wanted, "{plan}");
        }
        for hosts in ["kube_nodes", "localhost"] {
            let hook = lab.write("idle.yml", &format!("- hosts: {hosts}\n  roles: [note]"));
            let line = format!("{command} --plan {wanted} {}", hook.display());
            lab.kopsrun(&Vec::from_iter(line.split(' ')))
                .says(5, &["would never run"]);
        }
    });
}

pub fn add_patch_heal_and_remove_workers(cluster: &mut KubeCluster) {
    cluster.0.more(&["node7"]);
    let lab = &cluster.0;
    arrange(lab, &["node1"], &["node4", "node5", "node6", "node7"], &[]);
    assert_one_hook(lab, "add-node node7", "--after-node");
    run(lab, "add-node node7 --yes")
        .is_shown_in("nodes.md", "kopsrun add-node node7 -i inventory.yml --yes");
    with_hooks(lab, || run_case!(patch_and_reboot(lab, "node7")));
    assert_eq!(
        lab.sh("node7", "cat /root/hooks"),
        "patch node7\npatch node7"
    );
    run_case!(crate::healing::a_stopped_kubelet_is_started(
        cluster, "node7"
    ));
    assert_one_hook(lab, "remove-node node6", "--before-node");
    run(lab, "remove-node node6 --yes").is_shown_in(
        "nodes.md",
        "kopsrun remove-node node6 -i inventory.yml --yes",
    );
}

pub fn drain_and_fence_worker(cluster: &KubeCluster) {
    let lab = &cluster.0;
    lab.kopsrun(&["doctor"])
        .is_shown_in("loss-forecast.md", "kopsrun doctor -i inventory.yml");
    run(lab, "node drain node5 --yes").is_shown_in(
        "nodes.md",
        "kopsrun node drain node5 -i inventory.yml --yes",
    );
    assert!(cluster.cordoned("node5"));
    assert_eq!(cluster.pods_on("node5"), 0);

    crate::fencing::running_node_is_fenced_and_comes_back(cluster, "node5");
    run(lab, "node uncordon node5");
}

pub fn replace_dead_worker(cluster: &KubeCluster) {
    let lab = &cluster.0;
    run(lab, "node label node4 disk=ssd");
    lab.run(&["replace", "node4"]);
    falls_silent(cluster, "node4");
    with_hooks(lab, || {
        run(lab, "replace-node node4 --yes --accept-new-host-key node4");
    });
    // The first hook is for the old machine.
    assert_eq!(lab.sh("node4", "cat /root/hooks"), "replace-node node4");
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

/// Makes a bundle, and then a cluster of empty machines. The first is its control-plane node.
pub fn create_cluster(nodes: &[&str]) -> KubeCluster {
    let machines = EmptyMachines::with_version("fire", NEW, &nodes[..1], &nodes[1..]);
    let lab = &machines.0;
    run(
        lab,
        "bundle --host node4 --output-dir bundles --image lab/idle:1",
    );
    run(lab, "apply --yes").is_shown_in("apply.md", "kopsrun apply -i inventory.yml --yes");
    ClusterCheck::of(lab, &nodes[..1], nodes).assert_healthy("apply");
    machines.into_cluster()
}

/// Proves docs/security.md: "Root on a worker does not get his CA, flags or files in a rebuilt cluster or a drill".
pub fn cluster_is_rebuilt_after_a_fire(cluster: &KubeCluster) {
    let lab = &cluster.0;
    let nodes = ["node1", "node4"];
    let kubectl = |line: &str| lab.patiently(&Vec::from_iter(format!("kubectl {line}").split(' ')));
    kubectl("create secret generic card --from-literal=pin=before-the-fire");
    kubectl("delete secret card");
    run(lab, "restore objects --deleted secret/card --yes")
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
    lab.sh(
        "node4",
        "echo KUBELET_EXTRA_ARGS=--max-pods=77 --config-dir=/etc/kubelet.d >/etc/default/kubelet; mkdir /etc/kubelet.d; \
         echo 'nameserver 192.0.2.53' >/etc/pods-resolv.conf; \
         printf '%s\\n' 'apiVersion: kubelet.config.k8s.io/v1beta1' 'kind: KubeletConfiguration' 'resolvConf: /etc/pods-resolv.conf' >/etc/kubelet.d/10-dns.conf",
    );
    let config = "/var/lib/kubelet/config.yaml";
    for (node, limit) in [("node1", 71), ("node4", 74)] {
        lab.sh(
            node,
            &format!("echo 'imageGCLowThresholdPercent: {limit}' >>{config}"),
        );
    }
    // Root on the worker makes it look like a control plane with other keys.
    lab.sh("node4", LOOK_LIKE_A_CONTROL_PLANE);
    // The set holds an alarm, which must not stop the writes of the new cluster.
    change_alarm(lab, "ACTIVATE");
    let taken = run(lab, "backup create")
        .is_shown_in("backups.md", "kopsrun backup create -i inventory.yml")
        .text();
    change_alarm(lab, "DEACTIVATE");
    assert!(!taken.contains("audit-policy-file"), "{taken}");
    assert!(!taken.contains("INCOMPLETE"), "{taken}");
    let set = newest_set(lab);
    // A new cluster encrypts its Secrets, and the worker's forged keys don't count.
    lab.kopsrun(&["backup", "create", "--limit", "node4"])
        .says(2, &["INCOMPLETE", "kube_control_plane", "secretbox:"]);
    kubectl("create configmap after-the-backup");

    lab.run(&["replace", "node1", "node4"]);
    lab.run(&["empty", "node1", "node4"]);
    // The fire took the package repository and the registry too.
    lab.set_variables("kube_bundle: bundles\n");
    for host in nodes {
        crate::bundle::cut_off(lab, host);
    }
    let keys = "--accept-new-host-key=node1 --accept-new-host-key=node4";
    run(lab, &format!("rebuild {set} --yes {keys}")).says(0, &["the cluster is back"]).is_shown_in("rebuild.md", "kopsrun rebuild SET -i inventory.yml --accept-new-host-key node1 --accept-new-host-key node2 --yes");
    let pin = kubectl("get secret card -o go-template={{.data.pin|base64decode}}");
    assert_eq!(pin, "before-the-fire");
    let marks = kubectl("get nodes -o jsonpath={..labels.rack}{..spec.providerID}");
    assert_eq!(marks, "a a");
    let room = kubectl("get node node4 -o jsonpath={.status.capacity.pods}");
    assert_eq!(room, "77");
    let live = kubectl("get --raw /api/v1/nodes/node4/proxy/configz");
    assert!(live.contains("/etc/pods-resolv.conf"), "{live}");
    let resolver = lab.sh("node4", "cat /etc/pods-resolv.conf");
    assert_eq!(resolver, "nameserver 192.0.2.53");
    lab.sh("node1", "test ! -e /etc/pods-resolv.conf");
    for (node, limit) in [("node1", 71), ("node4", 74)] {
        let live = kubectl(&format!("get --raw /api/v1/nodes/{node}/proxy/configz"));
        let setting = format!(r#""imageGCLowThresholdPercent":{limit}"#);
        assert!(live.contains(&setting), "{live}");
    }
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
