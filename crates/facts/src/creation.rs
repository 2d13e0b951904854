//! Reads a machine's traces of any cluster, and its progress in the creation of a cluster.

use kopsrun_cluster::RemoteHost;
use kopsrun_step_engine::OperationError;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The directory with the mark and a file for each finished stage. Only root can enter it.
pub const DIR: &str = "/var/lib/kopsrun/create";
const FUNCTIONS: &str = include_str!("../../../roles/kubeadm_cluster/files/functions.sh");

/// The ends of the traces that an etcd service has, or that its restore leaves.
pub const ETCD_TRACES: [&str; 4] = ["/member", "/ca.crt", "/etcd.env", "/etcd/ssl"];

const READ: &str = r#"echo "id $(cat /etc/machine-id)"
list_traces | sed 's/^/trace /'
for f in mark checked joined uploaded network addons pending verified; do [ ! -e $dir/$f ] || echo "$f $(head -n 1 $dir/$f)"; done
[ ! -e $prepared ] || echo "prepared $(head -n 1 $prepared)"
! has_kubelet_certificate || echo certified
[ ! -e $kube/manifests/nginx-proxy.yml ] || echo balancer
exit 0"#;

/// The mark that every machine of a cluster has while the cluster is being created.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CreationMark {
    pub init_host: String,
    /// The machine ID of `init_host`, because hosts of two inventories may have the same name.
    pub init_machine: String,
    pub origin: Option<String>,
    /// True if the control plane uses an etcd that runs already, and that the creation leaves alone.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub keeps_etcd: bool,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CreationState {
    pub host: String,
    /// Files and directories that only a node or an etcd member has.
    pub traces: Vec<String>,
    lines: BTreeMap<String, String>,
}

impl CreationState {
    pub async fn read(remote: &RemoteHost) -> Result<Self, OperationError> {
        let text = remote.script(&[FUNCTIONS, READ].join("\n")).await?;
        Ok(Self::parse(&remote.name, &text))
    }

    pub fn parse(host: &str, text: &str) -> Self {
        let mut state = Self {
            host: host.to_owned(),
            ..Self::default()
        };
        for line in text.lines() {
            match line.split_once(' ').unwrap_or((line, "")) {
                ("trace", path) => state.traces.push(path.to_owned()),
                (word, value) => drop(state.lines.insert(word.to_owned(), value.to_owned())),
            }
        }
        state
    }

    /// Returns the first line of a stage's file, or `None` if the stage is not recorded.
    pub fn stage(&self, name: &str) -> Option<&str> {
        self.lines.get(name).map(String::as_str)
    }

    pub fn machine_id(&self) -> &str {
        self.stage("id").unwrap_or_default()
    }

    pub fn mark(&self) -> Option<CreationMark> {
        serde_json::from_str(self.stage("mark")?).ok()
    }

    pub fn has_etcd_data(&self) -> bool {
        self.traces.iter().any(|path| path.ends_with("/member"))
    }

    /// Returns the state without the [`ETCD_TRACES`].
    #[must_use]
    pub fn hide_etcd_traces(mut self) -> Self {
        self.traces
            .retain(|path| !ETCD_TRACES.iter().any(|end| path.ends_with(end)));
        self
    }

    pub fn has_kubelet(&self) -> bool {
        self.traces
            .iter()
            .any(|path| path.ends_with("/kubelet.conf"))
    }

    /// Returns true if the machine is a node, and has no trace of etcd or of an API server.
    pub fn is_worker_node(&self) -> bool {
        let is_manifest = |path: &String| path.contains("/manifests/");
        self.has_kubelet() && !self.has_etcd_data() && !self.traces.iter().any(is_manifest)
    }

    /// Returns true if the machine has joined. The stage alone doesn't show that, because
    /// `kubeadm reset` leaves the files of the stages behind.
    pub fn has_joined(&self) -> bool {
        self.has_kubelet() && self.stage("joined").is_some()
    }

    pub fn is_verified(&self) -> bool {
        self.has_joined() && self.stage("verified").is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::FUNCTIONS;
    use kopsrun_step_engine::tagged_playbook::WITHOUT_PROXY;

    /// `functions.sh` is not a template, so it has its own copy of the list of variables.
    #[test]
    fn the_functions_unset_every_variable_of_a_proxy() {
        assert!(FUNCTIONS.contains(WITHOUT_PROXY));
    }
}
