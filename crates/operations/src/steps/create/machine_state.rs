//! What a machine holds of any cluster, and how far its part in a creation has come.

use crate::engine::StepFailure;
use kopsrun_cluster::RemoteHost;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Has the mark, and a file for each stage that is done. Only root can enter it.
pub(super) const DIR: &str = "/var/lib/kopsrun/create";
const FUNCTIONS: &str = include_str!("../../../../../roles/kubeadm_cluster/files/functions.sh");

const READ: &str = r#"echo "id $(cat /etc/machine-id)"
list_traces | sed 's/^/trace /'
for f in mark checked joined uploaded network addons pending verified; do [ ! -e $dir/$f ] || echo "$f $(head -n 1 $dir/$f)"; done
[ ! -e $prepared ] || echo "prepared $(head -n 1 $prepared)"
! has_kubelet_certificate || echo certified
[ ! -e $kube/manifests/nginx-proxy.yml ] || echo balancer
exit 0"#;

/// On every machine of a cluster that is being made.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct CreationMark {
    pub(super) init_host: String,
    /// Its machine ID: hosts of two inventories may have the same name.
    pub(super) init_machine: String,
    pub(super) origin: Option<String>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct CreationState {
    pub(super) host: String,
    /// The inventory has it among the control-plane nodes or the etcd members.
    pub(super) is_plane: bool,
    /// Files and directories that only a node or an etcd member has.
    pub(super) traces: Vec<String>,
    lines: BTreeMap<String, String>,
}

impl CreationState {
    pub(super) async fn read(remote: &RemoteHost) -> Result<Self, StepFailure> {
        let text = remote.script(&[FUNCTIONS, READ].join("\n")).await?;
        Ok(Self::parse(&remote.name, &text))
    }

    pub(super) fn parse(host: &str, text: &str) -> Self {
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

    /// What the file of a stage says.
    pub(super) fn stage(&self, name: &str) -> Option<&str> {
        self.lines.get(name).map(String::as_str)
    }

    pub(super) fn machine_id(&self) -> &str {
        self.stage("id").unwrap_or_default()
    }

    pub(super) fn mark(&self) -> Option<CreationMark> {
        serde_json::from_str(self.stage("mark")?).ok()
    }

    pub(super) fn has_etcd_data(&self) -> bool {
        self.traces.iter().any(|path| path.ends_with("/member"))
    }

    pub(super) fn has_kubelet(&self) -> bool {
        self.traces
            .iter()
            .any(|path| path.ends_with("/kubelet.conf"))
    }

    /// `kubeadm reset` leaves the files of the stages behind.
    pub(super) fn has_joined(&self) -> bool {
        self.has_kubelet() && self.stage("joined").is_some()
    }

    pub(super) fn is_verified(&self) -> bool {
        self.has_joined() && self.stage("verified").is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::FUNCTIONS;
    use crate::engine::tagged_playbook::WITHOUT_PROXY;

    /// The file is no template, so it has a copy.
    #[test]
    fn the_functions_unset_every_variable_of_a_proxy() {
        assert!(FUNCTIONS.contains(WITHOUT_PROXY));
    }
}
