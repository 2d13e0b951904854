//! Finds the settings in which an old node's kubelet `config.yaml` differed from the cluster's, so
//! that its new machine gets them too.

use super::configuration::is_in;
use super::kubelet_flags::{RecordedKubelets, describe_adoption};
use kopsrun_cluster::machine::layout::DETECTED_RESOLVER;
use kopsrun_facts::configuration::group_by_text;
use kopsrun_facts::settings::{self, SettingDifference};
use kopsrun_facts::spec::ClusterSpec;
use kopsrun_state::{ClusterState, PlanResult, collect_all};
use serde_json::{Value as Json, json};
use std::collections::BTreeMap;

/// The settings that identify a machine, or that kubeadm and kopsrun set for the new one.
const MACHINE_SETTINGS: &str =
    "apiVersion cgroupDriver containerRuntimeEndpoint imageServiceEndpoint kind providerID";

/// The own kubelet settings of the new machines.
#[derive(Default)]
pub(super) struct AdoptedKubeletEdits {
    /// A merge patch for each host that has any.
    pub(super) by_host: BTreeMap<String, Json>,
    /// Notes for the plan. They show no value, because one may be secret.
    pub(super) notes: Vec<String>,
}

impl RecordedKubelets<'_> {
    /// Returns the edits for the hosts of the `spec`, except for the `kept` workers. `shared` is the
    /// configuration in the old cluster's ConfigMap.
    pub(super) fn adopt_edits(
        &self,
        shared: &Json,
        spec: &ClusterSpec,
        kept: &[String],
        state: &ClusterState,
    ) -> PlanResult<AdoptedKubeletEdits> {
        let mut hosts = spec.hosts();
        hosts.retain(|host| !kept.contains(host) && !self.is_promoted(spec, host));
        let sorted = collect_all(hosts.iter().map(|host| {
            let own = self.configurations.get(host);
            let edits = own.map(|own| list_edits(shared, own, &spec.kubelet_overrides));
            collect_all(edits.into_iter().flatten().map(|edit| {
                let value = settings::to_text(&edit.to);
                let fits = self.fits_value(&edit.name(), &value, spec, state.host(host))?;
                Ok((fits, edit))
            }))
        }))?;

        let mut adopted = AdoptedKubeletEdits::default();
        let mut notes = Vec::new();
        for (host, edits) in hosts.iter().zip(sorted) {
            let names = edits.iter().map(|(fits, edit)| (*fits, edit.name()));
            let cause = "an old address or a missing path";
            let texts = describe_adoption("settings", cause, &names.collect::<Vec<_>>());
            notes.extend(texts.map(|text| (host.as_str(), text)));

            let usable = edits
                .into_iter()
                .filter_map(|(fits, edit)| fits.then_some(edit));
            let patch = build_patch(usable);
            if patch != json!({}) {
                adopted.by_host.insert(host.clone(), patch);
            }
        }
        adopted.notes = group_by_text(notes);
        Ok(adopted)
    }
}

/// Returns the differences from `shared` to `own`, without those that the inventory has `declared`.
fn list_edits(shared: &Json, own: &Json, declared: &Json) -> Vec<SettingDifference> {
    let declared = settings::list_settings(declared);
    let mut edits = settings::compare_documents(shared, own);
    edits.retain(|edit| {
        edit.to != DETECTED_RESOLVER
            && !is_in(MACHINE_SETTINGS, &edit.name())
            && !declared.contains_key(&edit.path)
    });
    edits
}

/// Builds a merge patch (RFC 7386), in which `null` deletes a setting.
fn build_patch(edits: impl Iterator<Item = SettingDifference>) -> Json {
    let mut patch = json!({});
    for SettingDifference { path, to, .. } in edits {
        let nested = path
            .into_iter()
            .rfold(to, |value, key| json!({ key: value }));
        settings::merge_over(&mut patch, &nested);
    }
    patch
}

#[cfg(test)]
mod tests {
    use super::*;
    use kopsrun_facts::test_objects::make_backup_set;
    use kopsrun_state::PlantedState;
    use kopsrun_step_engine::test_cluster::TestCluster;

    #[test]
    fn the_edits_of_a_node_come_back_without_those_of_the_machine() {
        let shared = json!({ "maxPods": 110, "rotateCertificates": true, "swapBehavior": "x" });
        let own = json!({
            "maxPods": 50,
            "rotateCertificates": true,
            "evictionHard": { "memory.available": "1Gi" },
            "serializeImagePulls": false,
            "podPidsLimit": 7,
            "providerID": "aws:///i-1",
            "healthzBindAddress": "10.0.0.1",
            "tlsCertFile": "/gone",
        });
        let configurations = ["w1", "w2", "w3"].map(|host| (host.to_owned(), own.clone()));
        let old = RecordedKubelets {
            set: &make_backup_set(&["cp1"], &[]).manifest,
            commands: &BTreeMap::new(),
            files: &BTreeMap::new(),
            configurations: &configurations.into(),
            addresses: &["10.0.0.1".to_owned()].into(),
        };

        let cluster = TestCluster::with_inventory(
            "[kube_control_plane]\ncp1\ncp2\nw2\n[kube_node]\nw1\nw3\n",
        );
        let mut spec = ClusterSpec::read(&cluster.cx.site).expect("a spec");
        spec.kubelet_overrides = json!({ "podPidsLimit": 9 });
        let mut state = PlantedState::new(&cluster.cx);
        let paths = vec!["/gone".to_owned()];
        let key = ["hosts", "w1", "missing_paths", &format!("{paths:?}")];
        state.plant(&key, paths);
        let kept = ["w3".to_owned()];
        let adopted = state.result(|state| old.adopt_edits(&shared, &spec, &kept, state));

        // w2 has become a control-plane node, and w3 keeps its machine.
        let patch = json!({
            "maxPods": 50,
            "evictionHard": { "memory.available": "1Gi" },
            "serializeImagePulls": false,
            "swapBehavior": null,
        });
        assert_eq!(adopted.by_host, [("w1".to_owned(), patch)].into());
        let lost = adopted.notes.iter().find(|note| note.contains("LOST"));
        let lost = lost.expect("a note");
        assert!(lost.ends_with("healthzBindAddress, tlsCertFile"), "{lost}");
    }
}
