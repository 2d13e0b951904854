//! Whether every node starts a pod, serves it and ends it.

use super::{ClusterCheck, is};
use serde_json::json;

/// In a pod: it answers at port 80, and at port 81 once it found what it looked for. Eight answers come from more than one node.
const SERVE: &str = "trap exit TERM; httpd -p 80 -h /etc\n";
const FIND: &str = r#"n=0
while [ $n -lt 8 ]; do
  [ "$at" ] || at=$(nslookup check.default.svc.cluster.local | sed -n 's/^Address: *\([0-9.]*\)$/\1/p')
  if [ "$at" ] && printf 'GET /passwd HTTP/1.0\r\n\r\n' | nc -w 2 "$at" 80 | grep -q root; then n=$((n + 1)); else n=0; sleep 0.3; fi
done
"#;

impl ClusterCheck<'_> {
    /// A fresh pod on every node, wherever others may not go. Where the cluster has Services, each finds one by its name, and behind
    /// it the pods on all nodes.
    pub(super) fn pods(&self) -> Vec<String> {
        let soon = format!("--timeout={}s", self.pod_seconds);
        let dns = [
            "get",
            "service",
            "-n",
            "kube-system",
            "kube-dns",
            // kubespray's name for it.
            "coredns",
            "--ignore-not-found",
            "-o",
            "name",
        ];
        let ask = match self.kubectl(&dns).trim() {
            "" => "",
            _ => FIND,
        };
        let shell = format!("{SERVE}{ask}httpd -p 81; while :; do sleep 9999 & wait; done");
        let service = json!({
            "apiVersion": "v1", "kind": "Service",
            "metadata": { "name": "check", "labels": { "app": "check" } },
            "spec": { "selector": { "app": "check" }, "ports": [{ "port": 80 }], "publishNotReadyAddresses": true },
        });
        let pods = self.reachable_nodes().map(|node| {
            json!({
                "apiVersion": "v1", "kind": "Pod",
                "metadata": { "name": format!("check-{node}"), "labels": { "app": "check", "node": node } },
                "spec": {
                    "nodeSelector": { "kubernetes.io/hostname": node },
                    "tolerations": [{ "operator": "Exists" }],
                    // With 0 the API server forgets a pod without asking its kubelet.
                    "terminationGracePeriodSeconds": 1,
                    "containers": [{
                        "name": "check", "image": "lab/idle:1",
                        "command": ["/usr/local/bin/busybox", "sh", "-c", shell],
                        "readinessProbe": { "tcpSocket": { "port": 81 }, "periodSeconds": 1 },
                    }],
                },
            })
        });
        let list = json!({ "apiVersion": "v1", "kind": "List", "items": pods.chain([service]).collect::<Vec<_>>() });
        let file = self.lab.write("check.json", &list.to_string());
        let file = file.to_str().expect("a path");
        // For the validation, an API server would write its OpenAPI description first.
        self.kubectl(&["apply", "--validate=false", "-f", file]);
        let ready = [
            "kubectl",
            "wait",
            "pod",
            "-l",
            "app=check",
            "--for",
            "condition=Ready",
        ];
        let in_time = self.lab.attempt(&[&ready[..], &[&soon]].concat()).code == 0;
        let mut found = Vec::new();
        if !in_time {
            let pods = self.read(&["get", "pods", "-l", "app=check"]);
            let pods = pods["items"].as_array().expect("pods").iter();
            let late = pods.filter(|pod| !is(pod, "Ready"));
            found.extend(late.map(|pod| {
                let node = pod["metadata"]["labels"]["node"]
                    .as_str()
                    .unwrap_or_default();
                let phase = &pod["status"]["phase"];
                format!("{node} starts no new pod that works: it is {phase}")
            }));
        }
        let delete = ["kubectl", "delete", "pod,service", "-l", "app=check"];
        if self.lab.attempt(&[&delete[..], &[&soon]].concat()).code != 0 {
            found.push("new pods don't end".to_owned());
            self.lab.attempt(&[&delete[..], &["--force"]].concat());
        }
        found
    }
}
