//! Finds manual edits that `kubeadm upgrade` would undo. It rewrites the control-plane manifests
//! and the kubelet configuration from its ConfigMaps.

use super::kubernetes_change::UpgradeTarget;
use kopsrun_cluster::ReleaseVersion;
use kopsrun_cluster::machine::ComponentKind;
use kopsrun_facts::configuration::changes::{CLOSED_PORTS, SettingChange};
use kopsrun_facts::configuration::documents::DocumentKind;
use kopsrun_facts::configuration::{advise_keeping, group_by_text, kubeadm};
use kopsrun_facts::encryption;
use kopsrun_state::{ClusterState, PlanResult, collect_all};
use kopsrun_step_engine::OperationError;
use kopsrun_step_engine::hint::{suggest_command, suggest_options};
use kopsrun_steps::provisioner::NodeProvisioner;
use serde_json::Value as Json;
use std::collections::{BTreeMap, BTreeSet};

const MAX_SHOWN: usize = 30;
/// The message of the only refusal that `apply` may resolve before it upgrades, by making the edits
/// part of the settings.
pub(crate) const EDITS_IN_THE_WAY: &str =
    "kubeadm would undo changes that were made by hand on the nodes";
/// How to keep edits where `apply` changes no settings, because kubeadm can't check them.
const KEEPING_BY_HAND: [&str; 2] = [
    "to keep the edits, put them into the ConfigMaps kubeadm-config and kubelet-config (before 1.24: kubelet-config-1.NN) in kube-system",
    "to keep a kubelet setting on one node, move it from config.yaml to a flag in KUBELET_EXTRA_ARGS, in /etc/default/kubelet or /etc/sysconfig/kubelet",
];

/// A preview of the files that kubeadm will write.
#[derive(Default)]
pub(super) struct KubeadmOutlook {
    /// Notes for the plan. With `discard`, they list the edits that will be lost.
    pub(super) notes: Vec<String>,
    /// The manifests and the kubelet configuration, by host and component.
    manifests: BTreeMap<String, BTreeMap<ComponentKind, Json>>,
}

impl KubeadmOutlook {
    /// Returns the manifests for a trial start of `version`, by host and component. The installed
    /// kubeadm has rendered them, so they lose the flags that the later one no longer writes.
    pub(super) fn predict_manifests(
        &self,
        version: ReleaseVersion,
        state: &ClusterState,
    ) -> PlanResult<BTreeMap<String, BTreeMap<ComponentKind, Json>>> {
        let mut manifests = self.manifests.clone();
        if version.minor < 24 {
            return Ok(manifests);
        }

        for (kind, name, pointer) in CLOSED_PORTS {
            let flag = format!("--{name}=0");
            let pods = manifests
                .values_mut()
                .filter_map(|pods| pods.get_mut(&kind));
            let commands = pods.filter_map(|pod| pod.pointer_mut("/spec/containers/0/command"));
            for command in commands.filter_map(Json::as_array_mut) {
                // kubeadm keeps a flag that the operator has configured, and the trial must fail.
                if command.iter().any(|word| word == &flag)
                    && state
                        .kubeadm_setting(DocumentKind::Cluster, pointer)?
                        .is_null()
                {
                    command.retain(|word| word != &flag);
                }
            }
        }
        Ok(manifests)
    }
}

/// Compares the files on the nodes with those that kubeadm will write.
///
/// # Errors
/// Without `discard`: a node has edits, or its kubeadm can't render the manifests. With `discard`:
/// Secrets or tokens depend on an edit.
pub(super) fn check(
    targets: &BTreeMap<String, UpgradeTarget>,
    discard: bool,
    state: &ClusterState,
) -> PlanResult<KubeadmOutlook> {
    let by_kubeadm = |target: &&UpgradeTarget| target.provisioner == NodeProvisioner::Kubeadm;
    let targets: Vec<_> = targets.values().filter(by_kubeadm).collect();
    let outlooks = collect_all(targets.iter().map(|target| {
        let host = state.host(&target.node.host);
        host.kubeadm_preview(target.node.is_control_plane)
    }))?;
    let nodes = || {
        targets
            .iter()
            .map(|target| target.node.host.as_str())
            .zip(&outlooks)
    };

    let mut lines = group_by_text(nodes().flat_map(|(host, node)| {
        let texts = node
            .unknown
            .iter()
            .cloned()
            .chain(node.edits.iter().map(SettingChange::describe));
        texts.map(move |text| (host, text))
    }));
    if lines.len() > MAX_SHOWN {
        let more = lines.split_off(MAX_SHOWN).len();
        lines.push(format!("and {more} more"));
    }

    let mut edits = outlooks.iter().flat_map(|node| &node.edits);
    let is_vital = edits.any(|edit| {
        edit.flag()
            .is_some_and(|flag| flag == encryption::FLAG || flag == "service-account-issuer")
    });
    if !lines.is_empty() && (is_vital || !discard) {
        let refusal = OperationError::new(EDITS_IN_THE_WAY.to_owned()).hints(lines);
        let is_old = |target: &&UpgradeTarget| target.before.minor < kubeadm::VALIDATES_FROM;
        let refusal = if targets.iter().all(is_old) {
            refusal.hints(KEEPING_BY_HAND)
        } else {
            refusal
                .hints(advise_keeping(
                    nodes().map(|(host, node)| (host, &*node.edits)),
                ))
                .hint(suggest_command(
                    "when the inventory has them, they are kept after",
                    "kopsrun apply",
                ))
        };
        return Err(refusal
        .hint(if is_vital { "without the encryption configuration or a service account issuer, Secrets or tokens would be lost: --discard-edits doesn't drop those".into() } else { suggest_options("to lose them, add", "--discard-edits") })
        .into());
    }

    let mut notes: Vec<_> = lines
        .iter()
        .map(|line| format!("will be lost on {line}"))
        .collect();
    // Added settings are not refused: a setting that was deleted on a node looks the same as one
    // that was added to the ConfigMap.
    let added: BTreeSet<_> = outlooks
        .iter()
        .flat_map(|node| &node.added)
        .map(String::as_str)
        .collect();
    if !added.is_empty() {
        let names = added.into_iter().collect::<Vec<_>>().join(", ");
        notes.push(format!(
            "kubelets that lack these settings get them from the ConfigMap kubelet-config: {names}"
        ));
    }

    let manifests = nodes().map(|(host, node)| (host.to_owned(), node.manifests.clone()));
    Ok(KubeadmOutlook {
        notes,
        manifests: manifests.collect(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use kopsrun_state::PlantedState;
    use kopsrun_step_engine::test_cluster::TestCluster;
    use serde_json::json;

    fn is_flag_tried(version: &str, configured: Json) -> bool {
        let kind = ComponentKind::ApiServer;
        let flag = "--insecure-port=0";
        let pointer = "/apiServer/extraArgs/insecure-port";
        let pod = json!({ "spec": { "containers": [{ "command": ["kube-apiserver", flag] }] } });
        let outlook = KubeadmOutlook {
            notes: Vec::new(),
            manifests: [("node1".to_owned(), [(kind, pod)].into())].into(),
        };
        let cluster = TestCluster::new();
        let mut state = PlantedState::new(&cluster.cx);
        state.plant(&["kubeadm_settings", "kubeadm-config", pointer], configured);

        let version = ReleaseVersion::parse(version).expect("a version");
        let manifests = state.result(|state| outlook.predict_manifests(version, state));
        manifests["node1"][&kind].to_string().contains(flag)
    }

    #[test]
    fn a_trial_of_1_24_loses_only_the_port_flags_of_kubeadm_itself() {
        assert!(is_flag_tried("1.23.6", Json::Null));
        assert!(!is_flag_tried("1.24.3", Json::Null));
        assert!(is_flag_tried("1.24.3", json!("0")));
    }
}
