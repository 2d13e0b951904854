//! What must not go back with older data: trust, roles, settings and versions. Only curl, kubectl and pgrep are asked.

use super::ChaosCluster;
use super::history::ChaosLayout;
use crate::machines::finish;
use crate::machines::kubernetes::NEW;
use serde_json::Value;

pub const ROLE: &str = "node-role.kubernetes.io/control-plane";

const READ_ADMIN_CERTIFICATE: &str = "for part in certificate key; do \
    sed -n \"s/ *client-$part-data: //p\" /etc/kubernetes/admin.conf | base64 -d; done";
/// Each layout has one of the two.
const READ_ETCD_CERTIFICATE: &str = "cat /etc/kubernetes/pki/apiserver-etcd-client.* /etc/ssl/etcd/ssl/node-node1*.pem 2>/dev/null || :";

/// Each credential with the options of curl that use it, and the port and path that it opens.
const CREDENTIALS: [[&str; 3]; 3] = [
    ["--cert", "./stolen-admin", "6443/api"],
    ["--header", "@stolen-token", "6443/api"],
    ["--cert", "./stolen-etcd", "2379/version"],
];

/// Returns the address of a host. That of node4 is 10.99.0.14.
fn find_address(host: &str) -> String {
    host.replace("node", "10.99.0.1")
}

impl ChaosCluster {
    /// Copies the cluster's first credentials. The first commit of a rotation revokes them.
    pub(super) fn steal_credentials(&self) {
        let lab = &self.cluster.0;
        let create = ["create", "token", "default", "--duration=8760h"];
        let token = self.cluster.kubectl(&create);
        for (file, text) in [
            ("stolen-admin", lab.sh("node1", READ_ADMIN_CERTIFICATE)),
            ("stolen-etcd", lab.sh("node1", READ_ETCD_CERTIFICATE)),
            (
                "stolen-token",
                format!("Authorization: Bearer {}", token.trim()),
            ),
        ] {
            lab.write(file, &format!("{text}\n"));
        }

        // Otherwise a later rejection would prove nothing.
        self.cluster.until("all stolen credentials work", || {
            self.list_open_ports().len() == CREDENTIALS.len() * self.control_planes.len()
        });
    }

    fn list_open_ports(&self) -> Vec<String> {
        let mut open = Vec::new();
        for host in &self.control_planes {
            for [option, credential, place] in CREDENTIALS {
                let url = format!("https://{}:{place}", find_address(host));
                let mut curl = self.cluster.0.inside("curl");
                curl.args(["-sk", "-m", "10", "--noproxy", "*", "-o", "/dev/null"]);
                curl.args(["-w", "%{http_code}", option, credential, url.as_str()]);
                if finish(&mut curl).stdout == "200" {
                    open.push(format!("{host} accepts {credential} at {place}"));
                }
            }
        }
        open
    }

    /// Lists the nodes whose role label or taint doesn't fit their group in the inventory.
    fn list_wrong_roles(&self) -> Vec<String> {
        let text = self.cluster.kubectl(&["get", "nodes", "-o", "json"]);
        let nodes: Value = serde_json::from_str(&text).expect("JSON");

        let mut wrong = Vec::new();
        for node in nodes["items"].as_array().expect("nodes") {
            let name = node["metadata"]["name"].as_str().expect("a name");
            let has_label = !node["metadata"]["labels"][ROLE].is_null();
            let mut taints = node["spec"]["taints"].as_array().into_iter().flatten();
            let has_taint = taints.any(|one| one["key"] == ROLE && one["effect"] == "NoSchedule");
            let is_control_plane = self.control_planes.contains(&name);
            for (mark, is_there) in [("label", has_label), ("taint", has_taint)] {
                if is_there != is_control_plane {
                    let verb = if is_there { "has" } else { "lacks" };
                    wrong.push(format!("{name} {verb} the control-plane {mark}"));
                }
            }
        }
        wrong
    }

    /// Checks what must hold without any wait, also while lost machines are still empty.
    pub(super) fn assert_nothing_went_back(&self) {
        if self.has_revoked_credentials {
            let open = self.list_open_ports();
            assert!(open.is_empty(), "revoked credentials work: {open:#?}");
        }
        let wrong = self.list_wrong_roles();
        assert!(wrong.is_empty(), "wrong roles: {wrong:#?}");
    }

    /// Waits for the setting, because a restored Node has its old status until its kubelet reports.
    pub(super) fn assert_declared_setting(&self) {
        if self.setting == 0 || !self.is_setting_applied {
            return;
        }

        let (field, value) = match self.layout {
            ChaosLayout::Services => (".spec.taints[?(@.key=='setting')].value", self.setting),
            ChaosLayout::Kubeadm => (".status.capacity.pods", 110 + self.setting),
        };
        let path = format!("-o=jsonpath={{{field}}}");
        self.cluster.until("node4 has its declared setting", || {
            self.cluster.kubectl(&["get", "node", "node4", &path]) == value.to_string()
        });

        if self.layout == ChaosLayout::Kubeadm {
            let command = self.cluster.0.sh("node1", "pgrep -ax kube-apiserver");
            let flag = format!("--event-ttl={}h", self.setting);
            assert!(command.contains(&flag), "{flag} is missing: {command}");
        }
    }

    /// Checks that each API server has the key of the first Secret, and that an upgrade has lasted.
    pub(super) fn assert_keys_and_versions(&self) {
        for host in &self.control_planes {
            let server = format!("--server=https://{}:6443", find_address(host));
            self.cluster.kubectl(&["get", "secret", "card", &server]);
            if self.is_upgraded {
                let version = self.cluster.kubectl(&["get", "--raw", "/version", &server]);
                assert!(version.contains(NEW), "{host}: {version}");
            }
        }

        if self.is_upgraded {
            self.cluster.until("all kubelets have the new version", || {
                self.cluster.kubelets().split(' ').all(|own| own == NEW)
            });
        }
    }
}
