//! "Done" means that the applications run: faults that sleep, volumes, wrong inventories, old records, expired certificates.
//! Needs root and the lab.

mod access;
pub mod copies;

use crate::cluster_check::{ClusterCheck, STORED_LEARNER};
use crate::machines::kubernetes::{KubeCluster, NEW, OLD, ONE_PLANE, PLANES};
use crate::machines::{FinishedCommand, TestLab, finish};
use crate::nodes::{arrange, falls_silent};
use std::fs;
use std::process::Command;

/// It acts at the next start.
pub const BREAK_SCHEDULER: &str = "sed -i 's/^ExecStart=.*scheduler /&--no-such-flag /' /etc/systemd/system/kube-scheduler.service; systemctl daemon-reload";
pub const REPAIR_SCHEDULER: &str = "sed -i 's/--no-such-flag //g' /etc/systemd/system/kube-scheduler.service; systemctl daemon-reload";

pub const DEAD_WEBHOOK: &str = "
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingWebhookConfiguration
metadata: {name: gone}
webhooks:
- name: gone.example.com
  admissionReviewVersions: [v1]
  sideEffects: None
  clientConfig: {service: {namespace: default, name: gone}}
  namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: default}}
  rules: [{apiGroups: [''], apiVersions: [v1], operations: [CREATE], resources: [pods]}]
";

/// Its volume is /srv/db on node4.
pub const DATABASE: &str = "
apiVersion: v1
kind: PersistentVolume
metadata: {name: db}
spec:
  capacity: {storage: 1Gi}
  accessModes: [ReadWriteOnce]
  local: {path: /srv/db}
  claimRef: {namespace: default, name: data-db-0}
  nodeAffinity: {required: {nodeSelectorTerms: [{matchExpressions: [{key: kubernetes.io/hostname, operator: In, values: [node4]}]}]}}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: db}
spec:
  selector: {matchLabels: {app: db}}
  template:
    metadata: {labels: {app: db}}
    spec:
      terminationGracePeriodSeconds: 1
      containers: [{name: db, image: lab/idle:1, volumeMounts: [{name: data, mountPath: /data}]}]
  volumeClaimTemplates: [{metadata: {name: data}, spec: {accessModes: [ReadWriteOnce], volumeName: db, resources: {requests: {storage: 1Gi}}}}]
";

/// A pod on each of three workers, without a budget. A new one starts only while its ConfigMap has the key.
const SHOP: &str = "
apiVersion: v1
kind: ConfigMap
metadata: {name: shop}
data: {key: value}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: shop}
spec:
  replicas: 3
  selector: {matchLabels: {app: shop}}
  template:
    metadata: {labels: {app: shop}}
    spec:
      terminationGracePeriodSeconds: 1
      topologySpreadConstraints: [{maxSkew: 1, topologyKey: kubernetes.io/hostname, whenUnsatisfiable: DoNotSchedule, nodeTaintsPolicy: Honor,
        labelSelector: {matchLabels: {app: shop}}}]
      containers: [{name: shop, image: lab/idle:1, env: [{name: KEY, valueFrom: {configMapKeyRef: {name: shop, key: key}}}]}]
";

/// Nothing holds it on the worker that has its data.
pub const WANDERER: &str = "
apiVersion: apps/v1
kind: Deployment
metadata: {name: wanderer}
spec:
  selector: {matchLabels: {app: wanderer}}
  template:
    metadata: {labels: {app: wanderer}}
    spec:
      terminationGracePeriodSeconds: 1
      affinity: {nodeAffinity: {requiredDuringSchedulingIgnoredDuringExecution: {nodeSelectorTerms: [{matchExpressions: [
        {key: kubernetes.io/hostname, operator: NotIn, values: [node1]}]}]}}}
      volumes: [{name: notes, hostPath: {path: /srv/notes, type: DirectoryOrCreate}}]
      containers: [{name: idle, image: lab/idle:1, volumeMounts: [{name: notes, mountPath: /notes}]}]
";

/// It has no pod, and its data are one file.
const SUSPENDED_JOB: &str = "
apiVersion: batch/v1
kind: Job
metadata: {name: report}
spec:
  suspend: true
  template:
    spec:
      restartPolicy: Never
      volumes: [{name: db, hostPath: {path: /srv/sqlite, type: File}}]
      containers: [{name: idle, image: lab/idle:1, volumeMounts: [{name: db, mountPath: /db}]}]
";

fn run(lab: &TestLab, line: &str) -> FinishedCommand {
    lab.kopsrun(&Vec::from_iter(line.split(' ')))
}

pub fn wait_for_replicas(cluster: &KubeCluster, workload: &str, count: &str) {
    cluster.until(workload, || {
        cluster.kubectl(&["get", workload, "-o", "jsonpath={.status.readyReplicas}"]) == count
    });
}

/// `files`: below the host's root; empty for all.
pub fn expire_certificates(lab: &TestLab, signer: &str, host: &str, files: &[&str]) {
    let (ca, from, root) = (lab.home().join("ca"), lab.disk(signer), lab.disk(host));
    fs::create_dir_all(&ca).expect("a directory");
    let (pki, etcd) = if from.join("etc/ssl/etcd/ssl").exists() {
        (
            "etc/kubernetes/ssl",
            ["etc/ssl/etcd/ssl/ca.pem", "etc/ssl/etcd/ssl/ca-key.pem"],
        )
    } else {
        (
            "etc/kubernetes/pki",
            [
                "etc/kubernetes/pki/etcd/ca.crt",
                "etc/kubernetes/pki/etcd/ca.key",
            ],
        )
    };
    for name in [
        "ca.crt",
        "ca.key",
        "front-proxy-ca.crt",
        "front-proxy-ca.key",
    ] {
        fs::copy(from.join(pki).join(name), ca.join(name)).expect(name);
    }
    for (path, name) in etcd.iter().zip(["etcd-ca.crt", "etcd-ca.key"]) {
        fs::copy(from.join(path), ca.join(name)).expect(path);
    }
    let files = String::from_iter(
        files
            .iter()
            .map(|file| format!("{}/{file} ", root.display())),
    );
    let mut script = Command::new("sh");
    script.args(["-c", include_str!("expire.sh")]);
    finish(script.env("ca", ca).env("root", root).env("files", files)).says(0, &[]);
}

#[test]
#[ignore = "make test-long"]
fn a_fault_that_sleeps_stops_the_upgrade_at_the_first_node() {
    let cluster = KubeCluster::on("sleeping", OLD, &ONE_PLANE);
    let lab = &cluster.0;
    let programs = lab.run(&["fetch-kubernetes", NEW]);
    let services = "kubernetes_services: [kube-apiserver, kube-scheduler, kubelet]";
    lab.write(
        "group_vars/all.yml",
        &format!("provisioner: binaries\nkubernetes_programs: {programs}{services}\n"),
    );
    cluster.kubectl(&[
        "taint",
        "node",
        "node1",
        "node-role.kubernetes.io/control-plane:NoSchedule",
    ]);
    cluster.apply(SHOP);
    wait_for_replicas(&cluster, "deployment/shop", "3");
    let upgrade = |limit: u32| {
        run(
            lab,
            &format!(
                "upgrade --to {NEW} --yes --soak 0 --skip-check=backup --ready-timeout {limit}s"
            ),
        )
    };

    cluster.kubectl(&["delete", "configmap", "shop"]);
    upgrade(40).says(
        5,
        &["default/shop could start no new pod, because configmaps/shop is missing"],
    );
    cluster.apply(SHOP);

    // The running pods have the priority from before this default.
    cluster.kubectl(&[
        "create",
        "priorityclass",
        "usual",
        "--value=5",
        "--global-default",
    ]);
    run(
        lab,
        &format!("upgrade --to {NEW} --plan --skip-check=backup"),
    )
    .says(0, &[]);
    cluster.kubectl(&["delete", "priorityclass", "usual"]);

    cluster.apply(DEAD_WEBHOOK);
    upgrade(40).says(
        5,
        &[
            "Deployment default/shop would get no new pod",
            "gone.example.com",
        ],
    );
    run(lab, "doctor").says(2, &["the webhook gone rejects"]);
    cluster.kubectl(&["delete", "validatingwebhookconfiguration", "gone"]);

    // The file ends the scheduler at its start. Without the trial start, only the first node shows that.
    let config = "s|^ExecStart=.*scheduler |&--config=/missing.yaml |";
    lab.sh(
        "node1",
        &format!(
            "sed -i '{config}' /etc/systemd/system/kube-scheduler.service; systemctl daemon-reload"
        ),
    );
    upgrade(40).says(2, &["kube-scheduler would not start", "/missing.yaml"]);
    assert_eq!(cluster.kubelets(), [OLD; 4].join(" "));
    let options = "--yes --soak 0 --skip-check=backup --ready-timeout 40s --skip-check=trial-start";
    run(lab, &format!("upgrade --to {NEW} {options}")).says(3, &["kube-scheduler"]);
    assert_eq!(cluster.kubelets(), [NEW, OLD, OLD, OLD].join(" "));
    run(lab, "doctor").says(2, &["no kube-scheduler is at work"]);
    run(lab, "node drain node4 --yes").says(5, &["no kube-scheduler is at work"]);
    // If it has seen the scheduler between two crashes, it starts nothing and only its last check fails.
    let recovery = run(lab, "recover --yes");
    if recovery.code != 2 {
        recovery.says(3, &["kube-scheduler"]);
    }
    let recovery = recovery.text();
    assert!(!recovery.contains("kopsrun recover"), "{recovery}");
    lab.sh("node1", "sed -i 's|--config=/missing.yaml ||' /etc/systemd/system/kube-scheduler.service; systemctl daemon-reload");

    cluster.kubectl(&["patch", "configmap", "shop", "-p", r#"{"data": null}"#]);
    upgrade(60).says(
        2,
        &["shop can start no new pod", "CreateContainerConfigError"],
    );
    assert_eq!(cluster.kubelets(), [NEW, OLD, OLD, OLD].join(" "));
    cluster.kubectl(&[
        "annotate",
        "deployment/shop",
        "kopsrun.io/successor-first=false",
    ]);
    // A second try must not take the next pod either.
    for limit in [60, 5] {
        upgrade(limit).says(
            2,
            &[
                "no further node is drained",
                "Deployment default/shop has 2 of 3 pods Ready (3 before)",
            ],
        );
        assert_eq!(cluster.kubelets(), [NEW, NEW, OLD, OLD].join(" "));
    }
    run(lab, "doctor").says(
        2,
        &["shop has 2 of 3 pods Ready", "CreateContainerConfigError"],
    );
    cluster.apply(SHOP);
    upgrade(120).says(0, &["all healthy"]);
    wait_for_replicas(&cluster, "deployment/shop", "3");
    ClusterCheck::new(&cluster, &["node1"], &ONE_PLANE).assert_healthy("the upgrade");
}

pub fn machine_leaves_as_the_cluster_allows(cluster: &KubeCluster) {
    let lab = &cluster.0;
    run_case!(access::services_are_reached(cluster));
    run(lab, "node cordon node4 --dry-run").says(0, &["node4 would be cordoned"]);
    assert!(!cluster.cordoned("node4"));
    run_case!(swapped_addresses_are_refused(lab));
    run_case!(a_disabled_unit_forbids_the_reboot(lab));
    run_case!(an_old_record_does_not_keep_a_node(cluster));
    run_case!(data_of_drained_pods_need_consent(cluster));
    run_case!(a_node_stays_until_its_pods_run_elsewhere(cluster));

    lab.sh("node4", "mkdir /srv/db");
    cluster.apply(DATABASE);
    wait_for_replicas(cluster, "statefulset/db", "1");
    let volume = "PersistentVolume db at /srv/db (claim default/data-db-0, used by default/db-0)";
    run(lab, "node drain node4 --yes").says(5, &["default/db-0 (its volume is bound to a node)"]);
    run(lab, "remove-node node4 --yes --output json")
        .says(5, &[volume, r#""argv":["--abandon-volumes"]"#]);
    lab.run(&["kill", "node4"]);
    falls_silent(cluster, "node4");
    run(lab, "replace-node node4 --yes").says(
        5,
        &[
            "start a new machine at its address",
            "--with NEWNODE",
            "remove-node node4",
        ],
    );
    lab.run(&["replace", "node4"]);
    let new_machine = ["node4 has a new machine", "kopsrun replace-node node4"];
    run(
        lab,
        "patch --limit node4 --reboot always --yes --accept-new-host-key node4",
    )
    .says(5, &new_machine);
    run(lab, "add-node node4 --yes").says(5, &new_machine);
    run(lab, "doctor").says(2, &new_machine);
    run(lab, "replace-node node4 --yes --accept-new-host-key node4").says(
        0,
        &["LOST", volume, "kubectl delete pvc -n default data-db-0"],
    );
    // The exit code depends on whether an earlier chapter has taken a backup.
    let said = run(lab, "doctor").text();
    let warning = "StatefulSet default/db has 0 of 1 pods Ready";
    assert!(said.contains(warning), "{said}");
    cluster.kubectl(&["delete", "statefulset", "db"]);

    lab.run(&["kill", "node6"]);
    falls_silent(cluster, "node6");
    run(lab, "remove-node node6 --yes --fenced node6").says(0, &["wipe the old machine of node6"]);
    let text = fs::read_to_string(lab.inventory()).expect("an inventory");
    fs::write(
        lab.inventory(),
        text.replace("node6", "spare")
            .replace("10.99.0.16", "10.99.0.15"),
    )
    .expect("written");
    lab.run(&["on", "node6"]);
    cluster.until("doctor sees the node", || {
        run(lab, "doctor")
            .text()
            .contains("these nodes are not in the inventory: node6")
    });
    arrange(lab, &["node1"], &["node4", "node6"], &[]);
}

fn swapped_addresses_are_refused(lab: &TestLab) {
    let text = fs::read_to_string(lab.inventory()).expect("an inventory");
    let swapped = text
        .replace("10.99.0.14", "@")
        .replace("10.99.0.15", "10.99.0.14")
        .replace('@', "10.99.0.15");
    fs::write(lab.inventory(), swapped).expect("written");
    let refusal = "the inventory's address of node4 leads to the machine of the node node5";
    lab.sh(
        "node5",
        concat!("kernel=false\n", include_str!("../patch/updates.sh")),
    );
    run(lab, "patch --limit node4 --reboot always --yes").says(5, &[refusal]);
    run(lab, "remove-node node4 --yes").says(5, &[refusal]);
    run(lab, "replace-node node4 --plan").says(5, &[refusal]);
    run(lab, "doctor").says(2, &["leads to the machine of the node node5"]);
    fs::write(lab.inventory(), text).expect("written");
}

fn a_disabled_unit_forbids_the_reboot(lab: &TestLab) {
    lab.sh("node5", "systemctl disable kubelet");
    let refusal = "after a reboot, node5 would not start kubelet.service";
    run(lab, "patch --limit node5 --reboot always --yes")
        .says(5, &[refusal, "systemctl enable kubelet.service"]);
    assert!(run(lab, "doctor").text().contains(refusal));
    lab.sh("node5", "systemctl enable kubelet");
}

fn data_of_drained_pods_need_consent(cluster: &KubeCluster) {
    let lab = &cluster.0;
    cluster.apply(WANDERER);
    wait_for_replicas(cluster, "deployment/wanderer", "1");
    let node = cluster.kubectl(&[
        "get",
        "pods",
        "-l",
        "app=wanderer",
        "-o",
        "jsonpath={.items[0].spec.nodeName}",
    ]);
    lab.sh(&node, "touch /srv/notes/one");
    run(lab, &format!("node drain {node} --yes")).says(
        0,
        &[
            "LOST: on another node, pods start without",
            "hostPath /srv/notes",
        ],
    );
    run(lab, &format!("remove-node {node} --yes"))
        .says(5, &["hostPath /srv/notes", "--abandon-volumes"]);
    cluster.kubectl(&["scale", "deployment/wanderer", "--replicas=0"]);
    cluster.until("it has no pod", || {
        cluster
            .kubectl(&["get", "pods", "-l", "app=wanderer", "-o", "name"])
            .is_empty()
    });
    lab.sh(&node, "echo data >/srv/sqlite");
    cluster.apply(SUSPENDED_JOB);
    run(lab, &format!("remove-node {node} --yes")).says(
        5,
        &[
            "hostPath /srv/notes (used by default/deployments/wanderer)",
            "hostPath /srv/sqlite (used by default/jobs/report)",
        ],
    );
    cluster.kubectl(&["delete", "deployment/wanderer", "job/report"]);
    let added = run(lab, &format!("add-node {node} --yes"));
    assert!(
        !added
            .says(0, &["is cordoned"])
            .text()
            .contains("Ready and schedulable")
    );
    run(lab, &format!("node uncordon {node}")).says(0, &[]);
}

/// No plan can know that a pod starts on only one machine.
fn a_node_stays_until_its_pods_run_elsewhere(cluster: &KubeCluster) {
    let lab = &cluster.0;
    lab.sh("node6", "mkdir /run/licence");
    cluster.kubectl(&["cordon", "node4"]);
    cluster.apply(&WANDERER.replace(
        "/srv/notes, type: DirectoryOrCreate",
        "/run/licence, type: Directory",
    ));
    wait_for_replicas(cluster, "deployment/wanderer", "1");
    cluster.kubectl(&["uncordon", "node4"]);
    run(lab, "remove-node node6 --yes --drain-timeout 60s").says(
        2,
        &[
            "node6 is not removed",
            "Deployment default/wanderer has 0 of 1 pods Ready",
        ],
    );
    assert!(!cluster.cordoned("node6"));
    cluster.kubectl(&["delete", "deployment", "wanderer", "--cascade=foreground"]);
}

/// Afterwards node5 is no node.
fn an_old_record_does_not_keep_a_node(cluster: &KubeCluster) {
    let lab = &cluster.0;
    lab.kill_after(&["replace-node", "node5", "--in-place", "--yes"], "reset");
    let killed = lab.runs().pop().expect("a run");
    let killed = killed.file_name().expect("an id").to_string_lossy();
    run(lab, "add-node node5 --yes").says(0, &[]);
    assert!(!run(lab, "doctor").text().contains("has not finished"));
    run(lab, &format!("resume {killed} --yes"))
        .says(5, &["another run has replaced, added or removed node5"]);
    run(lab, "remove-node node6 --yes").says(0, &[]);
    run(lab, "replace-node node5 --with node6 --yes").says(0, &["Delete the node node5"]);
    assert!(
        !cluster
            .kubectl(&["get", "nodes", "-o", "name"])
            .contains("node5")
    );
}

#[test]
#[ignore = "make test-long"]
fn a_cluster_that_was_off_for_a_year_comes_back_with_one_command() {
    let nodes = ["node1", "node2", "node3", "node4"];
    let cluster = KubeCluster::on("year", NEW, &nodes);
    let lab = &cluster.0;
    a_member_is_found_without_its_group(lab);
    for host in nodes {
        expire_certificates(lab, "node2", host, &[]);
    }
    lab.run(&[&["kill"], &nodes[..]].concat());
    lab.run(&["replace", "node1"]);
    lab.run(&[&["on"], &nodes[1..]].concat());
    servers_are_found_without_an_inventory(lab);
    let expected = [
        "kube-proxy.conf",
        "no API server is ready, so nodes and workloads are not checked",
        "nothing is left to recover",
    ];
    let recovery = run(lab, "recover --yes --accept-new-host-key node1 -v");
    assert!(
        !recovery
            .says(0, &expected)
            .text()
            .contains("were not checked")
    );
    assert!(!run(lab, "certs list --bad").text().contains("EXPIRED"));
    let check = ClusterCheck::new(&cluster, &PLANES, &nodes).with_known_fault(STORED_LEARNER);
    check.assert_healthy("a year");

    lab.sh("node2", "sed -i 's|,https://10.99.0.13:2379||' /etc/systemd/system/kube-apiserver.service; systemctl daemon-reload; systemctl restart kube-apiserver");
    lab.follow_hint(
        run(lab, "doctor").says(2, &["--etcd-servers of its API server differs"]),
        "recover",
    );
    lab.sh(
        "node2",
        "pgrep -af kube-apiserver | grep -q 10.99.0.13:2379",
    );

    run(
        lab,
        "backup schedule add nightly --every 1d --drill --metrics metrics --print cron",
    )
    .says(0, &[]);
    lab.run(&["kill", "node4"]);
    lab.bare(&["backup", "schedule", "run", "nightly"])
        .says(0, &["VERIFIED", "lacks the files of node4"]);
    let metrics = fs::read_to_string(lab.home().join("metrics")).expect("metrics");
    assert!(
        metrics.contains("backup_missing_hosts{schedule=\"nightly\"} 1")
            && !metrics.contains("seconds{schedule=\"nightly\"} 0\n"),
        "{metrics}"
    );
}

fn servers_are_found_without_an_inventory(lab: &TestLab) {
    lab.write(".ssh/known_hosts", &lab.run(&["known-hosts"]));
    let key = lab.ssh_key();
    let login = ["-u", "root", "--private-key", key.to_str().unwrap()];
    let init = ["init", "--host=10.99.0.12", "--output-file=found.yml"];
    lab.bare(&[&init[..], &login].concat())
        .says(0, &["certificates have expired", "certs renew"]);
    lab.bare(&["certs", "list", "-i", "found.yml"])
        .says(2, &["etcd1", "etcd3", "EXPIRED"]);
}

fn a_member_is_found_without_its_group(lab: &TestLab) {
    let text = fs::read_to_string(lab.inventory()).expect("an inventory");
    fs::write(lab.inventory(), text.replace("    etcd:\n", "    other:\n")).expect("written");
    run(lab, "remove-node node3 --plan").says(5, &["node3 runs an etcd member"]);
    fs::write(lab.inventory(), text).expect("written");
}
