//! The objects that put healing into a cluster are taken by its API server, and give all rights that an agent needs.

use super::{fails, isolated};
use crate::machines::finish;
use crate::machines::kubernetes::KubeCluster;
use std::fs;
use std::path::Path;

const SETTINGS: &str = r#"
mode: act
namespace: kopsrun-agents
every: 1s
brake: {sick: 2, cooldown: 1s, per_hour: 50}
rules:
- name: own
  nodes: kubernetes.io/hostname
  grace: 0s
  healthy_for: 1s
  checks: [{kind: script, run: /usr/local/bin/service-check, fail_after: 2}, {kind: pods, stuck: 10m}]
  isolate: {taint: "nodeServiceCheckFailed=true:NoSchedule", drain: {deadline: 60s}}
  attempts: {max: 9, backoff: 1s}
"#;

/// The loop of one node, on that node, as the service account of its DaemonSet: what the node service checker does.
pub fn an_agent_needs_no_more_than_its_manifests_give(cluster: &KubeCluster) {
    let lab = &cluster.0;
    lab.write("agent.yml", SETTINGS);
    let manifests = [
        "heal",
        "manifests",
        "--config",
        "agent.yml",
        "--image",
        "kopsrun",
        "--agent",
    ];
    let chart = [&manifests[..], &["--chart", "chart"]].concat();
    lab.bare(&chart).says(0, &["helm install"]);
    let helm = format!("{}/helm", lab.run(&["fetch-kubernetes"]).trim_end());
    let rendered =
        finish(
            lab.inside(&helm)
                .args(["template", "heal", "chart", "-n", "kopsrun-agents"]),
        );
    let rendered = lab.write("chart.yml", &rendered.says(0, &["kind: DaemonSet"]).stdout);
    let rendered = rendered.to_str().expect("a path");
    cluster.apply(&lab.bare(&manifests).says(0, &["kind: DaemonSet"]).stdout);
    cluster.kubectl(&["apply", "--dry-run=server", "-f", rendered]);

    let program = Path::new(env!("CARGO_BIN_EXE_kopsrun"));
    for file in [program, &program.with_file_name("kopsrun-agent-x86_64")] {
        let name = file.file_name().expect("a name");
        fs::copy(file, lab.disk("node4").join("usr/local/bin").join(name)).expect("a copy");
    }
    let root = lab.disk("node4").join("root");
    fs::write(root.join("agent.yml"), SETTINGS).expect("written");
    fs::write(root.join("agent.conf"), credentials(cluster)).expect("written");
    let agent = "systemd-run --quiet --unit=agent --setenv=HOME=/root kopsrun heal --node node4 \
         --config /root/agent.yml --kubeconfig /root/agent.conf";
    lab.sh("node4", agent);
    fails(cluster, "node4", true);
    cluster.until("node4 has taken itself out of service", || {
        isolated(cluster, "node4") == [true, true] && cluster.pods_on("node4") == 0
    });
    fails(cluster, "node4", false);
    cluster.until("node4 is back", || {
        isolated(cluster, "node4") == [false, false]
    });
    let said = lab.sh("node4", "systemctl stop agent; journalctl -u agent -o cat");
    assert!(!said.contains("forbidden"), "{said}");
    an_agents_token_reaches_no_further(cluster);
    cluster.kubectl(&[
        "delete",
        "daemonset",
        "kopsrun-heal",
        "-n",
        "kopsrun-agents",
    ]);
}

/// Root on node4 has the token of its agent.
/// Proves docs/security.md: "Root on a worker does not get other nodes, or another role, through the healing agent".
fn an_agents_token_reaches_no_further(cluster: &KubeCluster) {
    let token = token_of_node4(cluster);
    let send = |method: &str, path: &str, body: &str| {
        let kind = if method == "PATCH" {
            "merge-patch+json"
        } else {
            "json"
        };
        let curl = format!(
            "curl -sk -X {method} -H 'Authorization: Bearer {token}' -H 'Content-Type: application/{kind}' \
             -d '{body}' https://127.0.0.1:6443/api/v1/{path}?dryRun=All"
        );
        cluster.0.sh("node1", &curl)
    };
    let cordon = r#"{"spec": {"unschedulable": true}}"#;
    let allowed = send("PATCH", "nodes/node4", cordon);
    assert!(allowed.contains("\"unschedulable\""), "{allowed}");
    let refused = send("PATCH", "nodes/node1", cordon);
    assert!(refused.contains("only its own node"), "{refused}");

    cluster.kubectl(&["taint", "node", "node4", "quarantine:PreferNoSchedule"]);
    for change in [
        r#"{"metadata": {"labels": {"node-role.kubernetes.io/control-plane": ""}}}"#,
        r#"{"metadata": {"annotations": {"a": "b"}}}"#,
        r#"{"metadata": {"finalizers": ["example.org/stay"]}}"#,
        r#"{"spec": {"taints": null}}"#,
    ] {
        let refused = send("PATCH", "nodes/node4", change);
        assert!(
            refused.contains("a healing agent may"),
            "{change}: {refused}"
        );
    }
    cluster.kubectl(&["taint", "node", "node4", "quarantine-"]);

    let maps = "namespaces/kopsrun-agents/configmaps";
    let state = format!("{maps}/kopsrun-heal");
    let stored = cluster.kubectl(&[
        "get",
        "configmap",
        "kopsrun-heal",
        "-n",
        "kopsrun-agents",
        "-o=json",
    ]);
    for (key, answer) in [
        ("node.node4", "forged"),
        ("node.node5", "only the state of its own node"),
        ("ledger", "only the state of its own node"),
    ] {
        let mut map: serde_json::Value = serde_json::from_str(&stored).expect("JSON");
        map["data"][key] = "forged".into();
        let answered = send("PUT", &state, &map.to_string());
        assert!(answered.contains(answer), "{key}: {answered}");
    }

    for (node, account, answer) in [
        ("node4", "default", "Pending"),
        ("node1", "default", "pods only on its own node"),
        ("node4", "kopsrun-heal-agent", "names no account"),
    ] {
        let limits = serde_json::json!({
            "runAsNonRoot": true, "seccompProfile": { "type": "RuntimeDefault" },
            "allowPrivilegeEscalation": false, "capabilities": { "drop": ["ALL"] },
        });
        let pod = serde_json::json!({ "metadata": { "name": "a" }, "spec": {
                "nodeName": node, "serviceAccountName": account, "automountServiceAccountToken": false,
                "containers": [{ "name": "a", "image": "a", "securityContext": limits }],
            } });
        let answered = send("POST", "namespaces/kopsrun-agents/pods", &pod.to_string());
        assert!(answered.contains(answer), "{node}, {account}: {answered}");
    }

    let scripts = r#"{"metadata": {"name": "kopsrun-heal-scripts"}}"#;
    for (method, path, body) in [
        ("POST", maps, scripts),
        ("DELETE", &state, "{}"),
        ("DELETE", "nodes/node4", "{}"),
        ("GET", "namespaces/kopsrun-agents/secrets", ""),
        ("GET", "namespaces/kube-system/configmaps/kopsrun-heal", ""),
    ] {
        let refused = send(method, path, body);
        assert!(refused.contains("Forbidden"), "{method} {path}: {refused}");
    }
}

/// It names its node, as the token of a pod does.
fn token_of_node4(cluster: &KubeCluster) -> String {
    let create = "create token kopsrun-heal-agent -n kopsrun-agents --bound-object-kind=Node --bound-object-name=node4";
    let token = cluster.kubectl(&Vec::from_iter(create.split(' ')));
    token.trim().to_owned()
}

/// A kubeconfig of the service account.
fn credentials(cluster: &KubeCluster) -> String {
    let token = token_of_node4(cluster);
    let conf = fs::read_to_string(cluster.0.disk("node1").join("etc/kubernetes/admin.conf"));
    let conf = conf.expect("the administrator's");
    let (head, _) = conf
        .split_once("  user:\n    client-certificate-data:")
        .expect("a certificate");
    format!("{head}  user:\n    token: {token}\n")
}
