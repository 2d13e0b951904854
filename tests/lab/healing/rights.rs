//! The objects that put healing into a cluster are taken by its API server, and give all rights that an agent needs.

use super::{fails, isolated};
use crate::machines::finish;
use crate::machines::kubernetes::KubeCluster;
use std::fs;
use std::path::Path;

const SETTINGS: &str = r#"
mode: act
every: 1s
brake: {sick: 2, cooldown: 1s, per_hour: 50}
rules:
- name: own
  nodes: kubernetes.io/hostname
  grace: 0s
  healthy_for: 1s
  checks: [{kind: script, run: /usr/local/bin/service-check, fail_after: 2}]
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
        "-c",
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
                .args(["template", "heal", "chart", "-n", "kube-system"]),
        );
    let rendered = lab.write("chart.yml", &rendered.says(0, &["kind: DaemonSet"]).stdout);
    let rendered = rendered.to_str().expect("a path");
    cluster.kubectl(&["apply", "--dry-run=server", "-f", rendered]);
    cluster.apply(&lab.bare(&manifests).says(0, &["kind: DaemonSet"]).stdout);

    let program = Path::new(env!("CARGO_BIN_EXE_kopsrun"));
    for file in [program, &program.with_file_name("kopsrun-agent-x86_64")] {
        let name = file.file_name().expect("a name");
        fs::copy(file, lab.disk("node4").join("usr/local/bin").join(name)).expect("a copy");
    }
    let root = lab.disk("node4").join("root");
    fs::write(root.join("agent.yml"), SETTINGS).expect("written");
    fs::write(root.join("agent.conf"), credentials(cluster)).expect("written");
    let agent = "systemd-run --quiet --unit=agent --setenv=HOME=/root kopsrun heal agent --node node4 \
         -c /root/agent.yml --kubeconfig /root/agent.conf";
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
    let token = token_of_node4(cluster);
    let patch = |node: &str| {
        let curl = format!(
            "curl -sk -X PATCH -H 'Authorization: Bearer {token}' -H 'Content-Type: application/merge-patch+json' \
             -d '{{\"spec\": {{\"unschedulable\": true}}}}' https://127.0.0.1:6443/api/v1/nodes/{node}?dryRun=All"
        );
        lab.sh("node1", &curl)
    };
    assert!(patch("node4").contains("\"unschedulable\""));
    let refused = patch("node1");
    assert!(
        refused.contains("may change only its own node"),
        "{refused}"
    );
    cluster.kubectl(&["delete", "daemonset", "kopsrun-heal", "-n", "kube-system"]);
}

/// It names its node, as the token of a pod does.
fn token_of_node4(cluster: &KubeCluster) -> String {
    let create = "create token kopsrun-heal -n kube-system --bound-object-kind=Node --bound-object-name=node4";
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
