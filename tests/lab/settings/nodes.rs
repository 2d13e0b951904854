//! One control-plane node and a worker, as `apply` creates them: the fallback without a controller, the CIS benchmark, kube-proxy, add-ons.

use super::{API_SERVER, APPLY, MATCHES, apply, assert_in_line, declare, with_flags};
use crate::cluster_check::ClusterCheck;
use crate::machines::TestLab;
use crate::machines::empty::EmptyMachines;
use crate::machines::kubernetes::{KubeCluster, NEW};
use serde_json::json;
use std::fs;
use std::path::Path;

const KUBELET: &str = "kubelet_configuration";
const NODES: [&str; 2] = ["node1", "node4"];

#[test]
#[ignore = "make test-long"]
fn one_control_plane_node_recovers_by_itself_and_passes_the_cis_benchmark() {
    let machines = EmptyMachines::with_version("settings-one", NEW, &NODES[..1], &NODES[1..]);
    machines.0.succeed(&["apply", "--yes"]);
    let cluster = machines.into_cluster();
    run_case!(the_api_returns_without_the_controller(&cluster));
    run_case!(kube_proxy_and_add_ons_are_changed_or_rolled_back(&cluster));
    run_case!(a_node_is_drained_for_fewer_pods(&cluster));
    run_case!(the_example_for_the_benchmark_is_applied(&cluster.0));
    run_case!(what_runs_counts_and_not_only_the_files(&cluster.0));
    ClusterCheck::new(&cluster, &NODES[..1], &NODES).assert_healthy("new settings");
}

fn the_api_returns_without_the_controller(cluster: &KubeCluster) {
    let lab = &cluster.0;
    let has_flag = || lab.sh("node1", &format!("grep -c no-such-flag {API_SERVER} || :")) != "0";
    let is_ready = || lab.attempt(&["kubectl", "get", "--raw", "/readyz"]).code == 0;
    for loses_power in [false, true] {
        declare(lab, &with_flags("apiServer", &["no-such-flag=1"]));
        let mut controller = lab.start(&[&APPLY[..], &["--skip-check=trial-start"]].concat());
        cluster.until("the manifest has the flag", has_flag);
        controller.kill().expect("SIGKILL");
        controller.wait().expect("it ends");
        cluster.until("the API server is down", || !is_ready());
        if loses_power {
            lab.run(&["kill", "node1"]);
            lab.run(&["on", "node1"]);
            // A lab host keeps its rules without power, and a new kube-proxy would trust chains that the old one has emptied.
            lab.sh("node1", "nft flush ruleset");
            assert!(has_flag(), "the old manifest was back before the reboot");
        }
        cluster.until("the old manifest is back", || !has_flag());
        if loses_power {
            cluster.until("the API server is back", is_ready);
        }
        cluster.kubectl(&["get", "--raw", "/readyz"]);
        declare(lab, &json!({}));
        assert_in_line(lab);
    }
}

fn a_node_is_drained_for_fewer_pods(cluster: &KubeCluster) {
    let lab = &cluster.0;
    let own = lab.write(
        "host_vars/node4/kubelet.yml",
        "kubelet_configuration: {maxPods: 50}",
    );
    // It is the only worker node.
    apply(lab, &["--skip-check=downtime"]).says(0, &["need a drain of node4", MATCHES]);
    let capacity = [
        "get",
        "node",
        "node4",
        "-o",
        "jsonpath={.status.capacity.pods}",
    ];
    assert_eq!(cluster.kubectl(&capacity), "50");
    assert!(!cluster.cordoned("node4"));
    fs::remove_file(own).expect("removed");
}

/// A mapping in the inventory takes the place of the lab's, which has what its hosts need.
fn with_lab_settings(lab: &TestLab, variable: &str, more: &serde_json::Value) -> serde_json::Value {
    let host = lab.succeed(&["inventory", "--host", "node1"]).stdout;
    let mut all = serde_json::from_str::<serde_json::Value>(&host).expect("JSON")[variable].take();
    all.as_object_mut()
        .expect("a mapping")
        .extend(more.as_object().cloned().expect("a mapping"));
    json!({ variable: all })
}

fn kube_proxy_and_add_ons_are_changed_or_rolled_back(cluster: &KubeCluster) {
    let lab = &cluster.0;
    let proxy = |settings| with_lab_settings(lab, "kube_proxy_configuration", &settings);
    let (bad, good) = (
        proxy(json!({ "featureGates": { "NoSuchGate": true } })),
        proxy(json!({ "metricsBindAddress": "0.0.0.0:10299" })),
    );
    // A tenant's pod has kube-proxy's label, and the name of a pod that he wants deleted.
    for (namespace, label) in [
        ("default", "--labels=k8s-app=kube-proxy"),
        ("kube-system", "--labels=app=bystander"),
    ] {
        cluster.kubectl(&[
            "run",
            "bystander",
            "-n",
            namespace,
            label,
            "--image=lab/idle:1",
        ]);
    }
    declare(lab, &bad);
    apply(lab, &[]).says(2, &["NoSuchGate", "kube-proxy has its old settings back"]);
    let mut variables = good;
    variables["kube_addon_manifests"] = json!(["addon.yml"]);
    let add_on = |image| {
        let pod = json!({ "metadata": { "labels": { "app": "add-on" } }, "spec": { "containers": [{ "name": "a", "image": image }] } });
        let spec = json!({ "selector": { "matchLabels": { "app": "add-on" } }, "template": pod });
        let object = json!({ "apiVersion": "apps/v1", "kind": "DaemonSet", "metadata": { "name": "add-on" }, "spec": spec });
        lab.write("addon.yml", &object.to_string());
    };
    add_on("lab/idle:1");
    declare(lab, &variables);
    apply(lab, &[]).says(0, &[MATCHES]);
    for host in NODES {
        // 10299
        lab.sh(host, "grep -q ':283B ' /proc/net/tcp /proc/net/tcp6");
    }
    for namespace in ["default", "kube-system"] {
        cluster.kubectl(&[
            "delete",
            "pod",
            "bystander",
            "-n",
            namespace,
            "--grace-period=1",
        ]);
    }
    add_on("lab/missing:1");
    apply(lab, &["--ready-timeout=20s"]).says(2, &["has its earlier pods back"]);
    add_on("lab/idle:1");
    apply(lab, &[]).says(0, &[MATCHES]);
}

fn the_example_for_the_benchmark_is_applied(lab: &TestLab) {
    let example = Path::new(env!("CARGO_MANIFEST_DIR")).join("docs/cis-benchmark.yml");
    let mut kubelet = with_lab_settings(lab, KUBELET, &json!({}))[KUBELET].take();
    let kubelet = kubelet.as_object_mut().expect("a mapping");
    kubelet.remove("makeIPTablesUtilChains");
    let lines = Vec::from_iter(
        kubelet
            .iter()
            .map(|(name, value)| format!("  {name}: {value}")),
    );
    let example = fs::read_to_string(example).expect("the example");
    let example = example.replace(
        &format!("{KUBELET}:"),
        &format!("{KUBELET}:\n{}", lines.join("\n")),
    );
    lab.write("group_vars/k8s_cluster.yml", &example);
    apply(lab, &[]).says(0, &[MATCHES]);
    let running = lab.sh(
        "node1",
        "cat /proc/[0-9]*/cmdline 2>/dev/null | tr '\\0' '\\n' | grep -e ^--; :",
    );
    assert_eq!(running.matches("--profiling=false").count(), 3, "{running}");
    assert!(
        running.contains("--kubelet-certificate-authority="),
        "{running}"
    );
    lab.sh("node1", "test -s /var/log/kubernetes/audit.log");
    let kubelet = lab.patiently(&[
        "kubectl",
        "get",
        "--raw",
        "/api/v1/nodes/node4/proxy/configz",
    ]);
    assert!(kubelet.contains(r#""podPidsLimit":4096"#), "{kubelet}");
    assert_in_line(lab);
}

/// After the example for the benchmark.
fn what_runs_counts_and_not_only_the_files(lab: &TestLab) {
    let flags = "/var/lib/kubelet/kubeadm-flags.env";
    lab.sh("node4", &format!("cp {flags} /root/flags; sed -i 's/ARGS=\"/&--pod-max-pids=99 /' {flags}; systemctl restart kubelet"));
    lab.patiently(&[
        "kubectl",
        "get",
        "--raw",
        "/api/v1/nodes/node4/proxy/configz",
    ]);
    let keys = "/etc/kubernetes/encryption/configuration.json";
    lab.sh(
        "node1",
        &format!("chmod o+r {keys}; cp -p {keys} /root/keys; touch {keys}"),
    );
    let faults = [
        "node1: every user may read the keys",
        &format!("node1: kube-apiserver was started before {keys} last changed"),
    ];
    lab.kopsrun(&["secrets", "status"]).says(2, &faults);
    lab.kopsrun(&["apply", "--plan"])
        .says(2, &faults)
        .says(2, &["node4: the kubelet runs with podPidsLimit: 99"]);
    lab.sh(
        "node4",
        &format!("cp /root/flags {flags}; systemctl restart kubelet"),
    );
    lab.sh("node1", &format!("touch -r /root/keys {keys}; chmod o-r {keys}; touch /etc/kubernetes/policies/admission.yaml"));
    let differences = [
        "kube-apiserver was started before /etc/kubernetes/policies/admission.yaml",
        MATCHES,
    ];
    apply(lab, &["--skip-check=trial-start"]).says(0, &differences);
    assert_in_line(lab);
}
