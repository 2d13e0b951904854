//! Keeps the ConfigMaps that describe the machines. A restore leaves the machines as they are, so
//! the set's copies would give old settings to the next node that joins or is upgraded.

use crate::configure::config_maps::{NAMESPACE, edit_in};
use crate::restore_etcd::restore_context::RestoreContext;
use kopsrun_cluster::kube::{ConfigMap, KubeClient};
use kopsrun_facts::settings;
use kopsrun_journal::MessageLevel;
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

/// The only key that is kept in kube-proxy's ConfigMap. It has the API endpoint. The settings go
/// back, because no machine has a copy of them and a rollback must be able to undo bad ones.
const PROXY_KUBECONFIG: &str = "kubeconfig.conf";

/// Returns those that the live cluster has, or `None` if one can't be read.
pub(super) fn read_live_maps(state: &ClusterState) -> PlanResult<Option<Vec<ConfigMap>>> {
    let reads = KEPT_MAPS.map(|(namespace, name)| state.config_map(namespace, name));
    let maps = collect_all(reads).attempt()?.ok();
    Ok(maps.map(|maps| maps.into_iter().flatten().cloned().collect()))
}

/// Gives the restored ConfigMaps the kept content of `newest`. It writes only those that differ.
/// A resumed restore leaves alone those that were edited in the restored cluster.
pub(super) async fn write_newest_maps(
    restore: &RestoreContext,
    kube: &KubeClient,
    newest: &[ConfigMap],
) -> Result<(), OperationError> {
    for wanted in newest {
        let namespace = wanted.metadata.namespace.as_deref().unwrap_or_default();
        let name = wanted.metadata.name.as_deref().unwrap_or_default();
        let mut outcome = None;
        let copy = |map: &mut ConfigMap| {
            let mut updated = map.clone();
            copy_kept_content(wanted, &mut updated);
            if updated == *map {
                return Ok(());
            }

            if restore.running && is_edited_since(map, restore.intent.revision) {
                outcome = Some(
                    "was edited since the restore, so it stays. It may lack changes made between the backup and the restore",
                );
            } else {
                *map = updated;
                outcome = Some("is set to what it was before the restore");
            }
            Ok(())
        };
        edit_in(kube, namespace, name, copy).await?;

        if let Some(outcome) = outcome
            && restore.running
        {
            let text = format!("the ConfigMap {name} {outcome}");
            restore.note(MessageLevel::Warning, text);
        }
    }
    Ok(())
}

/// Returns true if somebody wrote `map` after the restored cluster began at `revision`. A write to
/// cluster-info proves nothing, because a controller signs it.
fn is_edited_since(map: &ConfigMap, revision: i64) -> bool {
    let version = map.metadata.resource_version.as_deref();
    let written = version.and_then(|version| version.parse::<i64>().ok());
    map.metadata.namespace.as_deref() == Some(NAMESPACE)
        && written.is_some_and(|written| written > revision)
}

fn copy_kept_content(newest: &ConfigMap, restored: &mut ConfigMap) {
    if newest.metadata.name.as_deref() == Some(settings::PROXY_CONFIGURATION.0) {
        let data = newest.data.as_ref();
        let kubeconfig = data.and_then(|data| data.get(PROXY_KUBECONFIG));
        // A set without this ConfigMap gets none.
        if let Some((data, kubeconfig)) = restored.data.as_mut().zip(kubeconfig) {
            data.insert(PROXY_KUBECONFIG.to_owned(), kubeconfig.clone());
        }
        return;
    }

    restored.data.clone_from(&newest.data);
    // The annotations say whether a change of this content is unfinished.
    let annotations = &newest.metadata.annotations;
    restored.metadata.annotations.clone_from(annotations);
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn only_a_write_after_the_restore_is_an_edit() {
        let make = |namespace: &str, version: &str| -> ConfigMap {
            let map = json!({ "metadata": { "namespace": namespace, "resourceVersion": version } });
            serde_json::from_value(map).expect("a ConfigMap")
        };
        assert!(is_edited_since(&make(NAMESPACE, "1001"), 1000));
        assert!(!is_edited_since(&make(NAMESPACE, "7"), 1000));
        assert!(!is_edited_since(&make("kube-public", "1001"), 1000));
    }

    #[test]
    fn kube_proxy_keeps_only_its_endpoint() {
        let make = |settings: &str, endpoint: &str| -> ConfigMap {
            let map = json!({
                "metadata": { "name": "kube-proxy" },
                "data": { "config.conf": settings, "kubeconfig.conf": endpoint },
            });
            serde_json::from_value(map).expect("a ConfigMap")
        };
        let newest = make("bad", "new");

        let mut restored = make("good", "old");
        copy_kept_content(&newest, &mut restored);
        assert_eq!(restored, make("good", "new"));

        let mut missing = ConfigMap::default();
        copy_kept_content(&newest, &mut missing);
        assert_eq!(missing, ConfigMap::default());
    }
}
