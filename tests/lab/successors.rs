//! Drains in which a pod leaves only when its successor is Ready. Needs root and the lab.

use crate::machines::FinishedCommand;
use crate::machines::kubernetes::KubeCluster;
use serde_json::{Value, json};
use std::time::Duration;

const OTHERS: [&str; 2] = ["node5", "node6"];
/// A new pod is Ready only while its node has this file. A kubelet asks no more once it was there.
const GATE: &str = "/run/gate/open";
const DRAIN: [&str; 4] = ["node", "drain", "node4", "--yes"];

pub fn successor_starts_first(cluster: &KubeCluster) {
    cluster.kubectl(&["create", "namespace", "shop"]);
    run_case!(single_replicas_stay_up(cluster));
    run_case!(a_quota_is_shared_and_a_full_zone_is_named(cluster));
    run_case!(a_killed_drain_leaves_nothing_for_long(cluster));
    run_case!(a_late_successor_is_not_awaited(cluster));
    run_case!(a_pod_without_a_possible_successor_stays(cluster));
    cluster.kubectl(&["delete", "deployments,pdb", "--all", "-n=shop"]);
}

fn describe_deployment(name: &str) -> Value {
    let labels = json!({ "app": name });
    let probe = json!({ "exec": { "command": ["busybox", "test", "-e", GATE] }, "periodSeconds": 1, "failureThreshold": 999, "timeoutSeconds": 9 });
    json!({
        "apiVersion": "apps/v1", "kind": "Deployment", "metadata": { "name": name, "namespace": "shop" },
        "spec": { "selector": { "matchLabels": labels }, "template": { "metadata": { "labels": labels }, "spec": {
            "terminationGracePeriodSeconds": 1,
            "containers": [{ "name": name, "image": "lab/idle:1", "startupProbe": probe, "volumeMounts": [{ "name": "gate", "mountPath": "/run/gate" }] }],
            "volumes": [{ "name": "gate", "hostPath": { "path": "/run/gate", "type": "DirectoryOrCreate" } }],
        } } },
    })
}

fn set_gate(cluster: &KubeCluster, nodes: &[&str], is_open: bool) {
    let verb = if is_open { "touch" } else { "rm -f" };
    for node in nodes {
        cluster
            .0
            .sh(node, &format!("mkdir -p /run/gate; {verb} {GATE}"));
    }
}

/// Replaces the Deployments of the namespace by these, with their pods on node4.
fn deploy_on_node4(cluster: &KubeCluster, deployments: &[Value]) {
    cluster.kubectl(&["delete", "deployments,pdb", "--all", "-n=shop"]);
    cluster.kubectl(&["uncordon", "node4"]);
    cluster.kubectl(&[&["cordon"], &OTHERS[..]].concat());
    set_gate(cluster, &["node4"], true);
    cluster.apply(&json!({ "apiVersion": "v1", "kind": "List", "items": deployments }).to_string());
    cluster.kubectl(&[
        "wait",
        "--for=condition=Available",
        "deployments",
        "--all",
        "-n=shop",
    ]);
    cluster.kubectl(&[&["uncordon"], &OTHERS[..]].concat());
}

fn list_pods(cluster: &KubeCluster, app: &str) -> Vec<Value> {
    let text = cluster.kubectl(&[
        "get",
        "pods",
        "-n=shop",
        &format!("-l=app={app}"),
        "-o=json",
    ]);
    let list: Value = serde_json::from_str(&text).expect("JSON");
    list["items"].as_array().expect("pods").clone()
}

fn find_condition<'a>(pod: &'a Value, kind: &str) -> &'a Value {
    let mut conditions = pod["status"]["conditions"]
        .as_array()
        .expect("a list")
        .iter();
    let found = conditions.find(|condition| condition["type"] == kind);
    found.unwrap_or_else(|| panic!("no {kind}: {pod}"))
}

/// Waits until the Deployment has one pod, which its ReplicaSet controls. Returns that pod.
fn wait_for_only_pod(cluster: &KubeCluster, app: &str) -> Value {
    cluster.until("one pod is left", || list_pods(cluster, app).len() == 1);
    let pod = list_pods(cluster, app).remove(0);
    assert_eq!(pod["metadata"]["ownerReferences"][0]["controller"], true);
    pod
}

fn single_replicas_stay_up(cluster: &KubeCluster) {
    let mut deployments = ["plain", "guarded", "recreate", "off"].map(describe_deployment);
    deployments[2]["spec"]["strategy"] = json!({ "type": "Recreate" });
    deployments[3]["metadata"]["annotations"] = json!({ "kopsrun.io/successor-first": "false" });
    deploy_on_node4(cluster, &deployments);
    set_gate(cluster, &OTHERS, true);

    let budget = [
        "create",
        "pdb",
        "guarded",
        "-n=shop",
        "--selector=app=guarded",
    ];
    cluster.kubectl(&[&budget[..], &["--max-unavailable=0"]].concat());
    let counted = "--for=jsonpath={.status.currentHealthy}=1";
    cluster.kubectl(&["wait", "pdb/guarded", "-n=shop", counted]);
    cluster
        .0
        .kopsrun(&DRAIN)
        .says(5, &["never allows an eviction"]);
    let one = r#"{"spec":{"maxUnavailable":null,"minAvailable":1}}"#;
    cluster.kubectl(&["patch", "pdb/guarded", "-n=shop", "--type=merge", "-p", one]);

    // A finalizer keeps the object of an old pod, with the way in which it has left.
    let set_finalizers = |pod: &Value, finalizers: Value| {
        let name = pod["metadata"]["name"].as_str().expect("a name");
        let patch = json!({ "metadata": { "finalizers": finalizers } }).to_string();
        cluster.kubectl(&[
            "patch",
            "pod",
            name,
            "-n=shop",
            "--type=merge",
            "-p",
            &patch,
        ]);
    };
    for app in ["plain", "guarded"] {
        set_finalizers(&list_pods(cluster, app)[0], json!(["example.org/keep"]));
    }
    let path = "-o=jsonpath={.items[*].metadata.generation}";
    let read_generations = || cluster.kubectl(&["get", "deployments,replicasets", "-n=shop", path]);
    let generations = read_generations();

    let ran = cluster.0.succeed(&DRAIN);

    ran.says(
        0,
        &[
            "Deployment shop/recreate (its strategy allows no extra pod)",
            "Deployment shop/off (it has the annotation",
        ],
    );
    assert!(
        !ran.text().contains("shop/plain") && !ran.text().contains("guarded"),
        "{ran}"
    );
    assert_eq!(read_generations(), generations);
    for app in ["plain", "guarded"] {
        let mut pods = list_pods(cluster, app);
        pods.sort_by_key(|pod| pod["spec"]["nodeName"].to_string());
        let [old, new] = &pods[..] else {
            panic!("{pods:?}");
        };
        let eviction = find_condition(old, "DisruptionTarget");
        assert_eq!(eviction["reason"], "EvictionByEvictionAPI");
        let [ready, evicted] = [find_condition(new, "Ready"), eviction]
            .map(|condition| condition["lastTransitionTime"].as_str());
        assert!(ready < evicted, "{pods:?}");
        set_finalizers(old, Value::Null);
    }
}

fn a_quota_is_shared_and_a_full_zone_is_named(cluster: &KubeCluster) {
    let mut deployments = ["one", "two", "apart"].map(describe_deployment);
    deployments[1]["spec"]["replicas"] = json!(2);
    // All nodes have the same value of this label.
    let term = json!({ "topologyKey": "kubernetes.io/os", "labelSelector": { "matchLabels": { "app": "apart" } } });
    deployments[2]["spec"]["template"]["spec"]["affinity"] =
        json!({ "podAntiAffinity": { "requiredDuringSchedulingIgnoredDuringExecution": [term] } });
    deploy_on_node4(cluster, &deployments);
    cluster.kubectl(&[
        "create",
        "pdb",
        "two",
        "-n=shop",
        "--selector=app=two",
        "--min-available=2",
    ]);
    cluster.kubectl(&["create", "quota", "tight", "-n=shop", "--hard=pods=6"]);
    let counted = "--for=jsonpath={.status.used.pods}=4";
    cluster.kubectl(&["wait", "quota/tight", "-n=shop", counted]);

    let ran = cluster.0.succeed(&DRAIN);

    ran.says(
        0,
        &["shop/apart (no node takes an extra pod: pod anti-affinity"],
    );
    assert!(!ran.text().contains("loses a pod"), "{ran}");
    cluster.kubectl(&["delete", "quota/tight", "-n=shop"]);
}

fn a_killed_drain_leaves_nothing_for_long(cluster: &KubeCluster) {
    let lab = &cluster.0;
    deploy_on_node4(cluster, &[describe_deployment("slow")]);
    set_gate(cluster, &OTHERS, false);
    let old = wait_for_only_pod(cluster, "slow");
    let name = old["metadata"]["name"].as_str().expect("a name");
    let kill_drain = || {
        let mut drain = lab.start(&DRAIN);
        cluster.until("the successor exists", || {
            list_pods(cluster, "slow").len() == 2
        });
        drain.kill().expect("SIGKILL");
        drain.wait().expect("it ends");
    };

    kill_drain();
    cluster.kubectl(&[
        "taint",
        "node",
        "node5",
        "kopsrun.io/waiting:PreferNoSchedule",
    ]);
    let findings = lab.kopsrun(&["doctor"]).text();
    for words in [&format!("ReplicaSets: shop/{name}"), "rollout: node5"] {
        assert!(findings.contains(words), "{findings}");
    }
    lab.succeed(&["node", "uncordon", "node4"]);
    let kept = wait_for_only_pod(cluster, "slow");
    assert_eq!(kept["metadata"]["uid"], old["metadata"]["uid"]);
    assert_eq!(kept["metadata"]["labels"], old["metadata"]["labels"]);

    kill_drain();
    let tainted = cluster.kubectl(&["get", "nodes", "-o=jsonpath={..taints}"]);
    assert!(!tainted.contains("kopsrun.io"), "{tainted}");
    set_gate(cluster, &OTHERS, true);
    cluster.kubectl(&[
        "wait",
        "--for=condition=Ready",
        "pods",
        "-l=app=slow",
        "-n=shop",
    ]);
    lab.succeed(&DRAIN);
    assert_ne!(
        wait_for_only_pod(cluster, "slow")["spec"]["nodeName"],
        "node4"
    );
}

fn a_late_successor_is_not_awaited(cluster: &KubeCluster) {
    deploy_on_node4(cluster, &[describe_deployment("late")]);
    set_gate(cluster, &OTHERS, false);

    let drain = cluster
        .0
        .start(&[&DRAIN[..], &["--drain-timeout=40s"]].concat());
    cluster.until("the old pod has left", || {
        let pods = list_pods(cluster, "late");
        pods.iter().all(|pod| pod["spec"]["nodeName"] != "node4")
    });
    set_gate(cluster, &OTHERS, true);

    let output = drain.wait_with_output().expect("it ends");
    FinishedCommand::of(&output, Duration::ZERO).says(
        0,
        &["Deployment shop/late loses a pod before its successor is Ready"],
    );
    wait_for_only_pod(cluster, "late");
}

fn a_pod_without_a_possible_successor_stays(cluster: &KubeCluster) {
    let tag = "ctr -n k8s.io images tag docker.io/lab/idle:1 docker.io/lab/withdrawn:1";
    cluster.0.sh("node4", tag);
    let mut deployment = describe_deployment("withdrawn");
    deployment["spec"]["template"]["spec"]["containers"][0]["image"] = json!("lab/withdrawn:1");
    deploy_on_node4(cluster, &[deployment]);
    let old = wait_for_only_pod(cluster, "withdrawn");

    let ran = cluster
        .0
        .kopsrun(&[&DRAIN[..], &["--drain-timeout=40s"]].concat());

    ran.says(
        2,
        &["shop/withdrawn can start no new pod", "node4 is uncordoned"],
    );
    let kept = wait_for_only_pod(cluster, "withdrawn");
    assert_eq!(kept["metadata"]["uid"], old["metadata"]["uid"]);
}
