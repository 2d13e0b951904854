//! What the API servers have.

use super::{ClusterCheck, is};
use jiff::Timestamp;
use serde_json::Value;
use std::collections::BTreeSet;
use std::time::Duration;

impl ClusterCheck<'_> {
    /// What the API server has: the nodes and what is said of them, requests that nobody answers, where newcomers are sent.
    pub(super) fn objects(&self) -> Vec<String> {
        let kinds = "nodes,csr,configmaps,secrets,serviceaccounts,clusterrolebindings";
        let all = self.read(&["get", kinds, "--all-namespaces"]);
        let all = all["items"].as_array().expect("objects");
        let nodes = || all.iter().filter(|object| object["kind"] == "Node");
        let name = |object: &Value| {
            object["metadata"]["name"]
                .as_str()
                .unwrap_or_default()
                .to_owned()
        };
        let there: BTreeSet<String> = nodes().map(name).collect();
        let wanted: BTreeSet<String> = self.nodes.iter().cloned().collect();
        let mut found = Vec::new();
        if there != wanted {
            found.push(format!("the nodes are {there:?} instead of {wanted:?}"));
        }
        for node in nodes() {
            let (host, text) = (name(node), node.to_string());
            if !is(node, "Ready") && !self.is_unreachable(&host) {
                found.push(format!("{host} isn't ready"));
            }
            if node["spec"]["unschedulable"] == true {
                found.push(format!("{host} is cordoned"));
            }
            for left in ["kopsrun.io/", "out-of-service", "uninitialized"] {
                if let Some(at) = text.find(left) {
                    let rest: String = text[at..].chars().take(60).collect();
                    found.push(format!("{host} still has a mark: {rest}"));
                }
            }
            let labelled = text.contains("node-role.kubernetes.io/control-plane");
            if labelled && !self.control_planes.contains(&host) {
                found.push(format!("{host} has the role of a control plane"));
            }
        }
        for object in all {
            let name = name(object);
            match (object["kind"].as_str().unwrap_or_default(), name.as_str()) {
                ("CertificateSigningRequest", _) if object["status"]["conditions"].is_null() => {
                    found.push(format!("the certificate request {name} waits"));
                }
                // kubeadm's own token has no description. This is "kopsru" in base64.
                ("Secret", _)
                    if object["data"]["description"]
                        .to_string()
                        .contains("a29wc3J1") =>
                {
                    found.push(format!("the token {name} is left behind"));
                }
                ("ServiceAccount" | "ClusterRoleBinding", _)
                    if name.starts_with("kopsrun-visitor") =>
                {
                    found.push(format!("the account {name} is left behind"));
                }
                ("ConfigMap", "kubeadm-config" | "cluster-info") => {
                    let text = object["data"].to_string();
                    let parts = text.split(|c: char| !(c.is_ascii_digit() || c == '.'));
                    let mut allowed = self.control_planes.clone();
                    // The endpoints of an external etcd are in kubeadm's configuration.
                    if name == "kubeadm-config" {
                        allowed.extend_from_slice(&self.members);
                    }
                    for at in parts.filter(|part| part.starts_with("10.99.0.")) {
                        if !allowed.iter().any(|host| self.address(host) == at) {
                            found.push(format!("{name} names {at}, where no control plane is"));
                        }
                    }
                }
                _ => {}
            }
        }
        found
    }

    /// Workers that don't renew their lease while this API server is stopped: they would become NotReady. Service layout only.
    pub fn workers_cut_off_without(&self, plane: &str) -> Vec<String> {
        let other = self
            .control_planes
            .iter()
            .find(|other| *other != plane)
            .expect("a second one");
        let server = format!("--server=https://{}:6443", self.address(other));
        let mut silent = self.nodes.clone();
        silent.retain(|node| !self.control_planes.contains(node));
        self.lab.sh(plane, "systemctl stop kube-apiserver");
        let stopped = Timestamp::now();
        // The lab's grace period for nodes.
        while !silent.is_empty() && Timestamp::now().duration_since(stopped).as_secs() < 24 {
            std::thread::sleep(Duration::from_secs(2));
            let leases = self.read(&["get", "leases", "-n", "kube-node-lease", &server]);
            for lease in leases["items"].as_array().expect("leases") {
                let renewed: Timestamp = lease["spec"]["renewTime"]
                    .as_str()
                    .expect("a time")
                    .parse()
                    .expect("a time");
                silent.retain(|node| lease["metadata"]["name"] != **node || renewed < stopped);
            }
        }
        self.lab.sh(plane, "systemctl start kube-apiserver; curl -fsk --retry 90 --retry-delay 1 --retry-all-errors https://127.0.0.1:6443/readyz");
        silent
    }
}
