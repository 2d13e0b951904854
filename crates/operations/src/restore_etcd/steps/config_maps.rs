//! Keeps the ConfigMaps that describe the machines. A restore leaves the machines as they are, so
//! the set's copies would give old settings to the next node that joins or is upgraded.

use crate::configure::config_maps::{NAMESPACE, edit_in};
use kopsrun_cluster::kube::{ConfigMap, KubeClient};
use kopsrun_facts::settings;
use kopsrun_state::{ClusterState, PlanOutcome, PlanResult, collect_all};
use kopsrun_step_engine::OperationError;

/// The namespace and the name of each. The records of `apply` are not among them: they also
/// describe the add-ons and the labels, which go back.
const KEPT_MAPS: [(&str, &str); 4] = [
    (NAMESPACE, settings::CLUSTER_CONFIGURATION.0),
    (NAMESPACE, settings::KUBELET_CONFIGURATION.0),
    (NAMESPACE, settings::PROXY_CONFIGURATION.0),
    ("kube-public", "cluster-info"),
];

/// Returns those that the live cluster has, or `None` if one can't be read.
pub(super) fn read_live_maps(state: &ClusterState) -> PlanResult<Option<Vec<ConfigMap>>> {
    let reads = KEPT_MAPS.map(|(namespace, name)| state.config_map(namespace, name));
    let maps = collect_all(reads).attempt()?.ok();
    Ok(maps.map(|maps| maps.into_iter().flatten().cloned().collect()))
}

/// Gives the restored ConfigMaps the content of `newest`. It writes only those that differ.
pub(super) async fn write_newest_maps(
    kube: &KubeClient,
    newest: &[ConfigMap],
) -> Result<(), OperationError> {
    for wanted in newest {
        let namespace = wanted.metadata.namespace.as_deref().unwrap_or_default();
        let name = wanted.metadata.name.as_deref().unwrap_or_default();
        let copy = |map: &mut ConfigMap| {
            map.data.clone_from(&wanted.data);
            // The annotations say whether a change of this content is unfinished.
            let annotations = &wanted.metadata.annotations;
            map.metadata.annotations.clone_from(annotations);
            Ok(())
        };
        edit_in(kube, namespace, name, copy).await?;
    }
    Ok(())
}
