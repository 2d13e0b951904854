//! Keeps the ConfigMaps that describe the machines. A restore leaves the machines as they are, so
//! the set's copies would give old settings to the next node that joins or is upgraded.

use crate::configure::config_maps::{NAMESPACE, edit_in};
use crate::restore_etcd::restore_context::{MovedEtcd, RestoreContext};
use kopsrun_cluster::etcd::etcd_settings::host_of;
use kopsrun_cluster::kube::{ConfigMap, KubeClient};
use kopsrun_facts::api_route::endpoint_change::EndpointChange;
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

/// Gives kubeadm the new addresses of an external etcd, or it would write the former ones back into
/// the API servers' manifests. It must follow [`write_newest_maps`], which would undo it.
pub(super) async fn redirect_kubeadm(
    restore: &RestoreContext,
    kube: &KubeClient,
) -> Result<(), OperationError> {
    let Some(moved) = restore.find_move() else {
        return Ok(());
    };
    let (name, key) = settings::CLUSTER_CONFIGURATION;
    let redirect = |map: &mut ConfigMap| {
        if let Some(text) = map.data.as_mut().and_then(|data| data.get_mut(key))
            && let Some(new) = redirect_endpoints(text, &moved)
        {
            *text = new;
        }
        Ok(())
    };
    edit_in(kube, NAMESPACE, name, redirect).await
}

/// Returns kubeadm's configuration with the new addresses, if it knows etcd only at former ones.
fn redirect_endpoints(text: &str, moved: &MovedEtcd) -> Option<String> {
    let document = settings::parse_document(text.as_bytes())?;
    let endpoints = settings::items(&document["etcd"]["external"]["endpoints"]);
    let endpoints: Vec<String> = endpoints.map(settings::to_text).collect();
    let is_former = |url: &String| moved.former.contains(host_of(url));
    if endpoints.is_empty() || !endpoints.iter().all(is_former) {
        return None;
    }

    // The change works on lines, and a list that was written by hand may be on a single one.
    let mut text = settings::format_document(&document);
    for (old, new) in endpoints.iter().zip(moved.urls.iter().cycle()) {
        let change = EndpointChange {
            old: [host_of(old).to_owned()].into(),
            new: host_of(new).to_owned(),
        };
        text = change.with_etcd_member(&text, Some(host_of(new)));
    }
    Some(text)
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
    fn kubeadm_follows_an_etcd_that_has_moved() {
        let moved = MovedEtcd {
            former: ["a", "b"].map(str::to_owned).into(),
            urls: ["https://c:2379".to_owned()].into(),
        };
        let old = "etcd: {external: {endpoints: ['https://a:2379', 'https://b:2379']}}";

        let new = redirect_endpoints(old, &moved).expect("a change");

        let expected = json!({ "etcd": { "external": { "endpoints": ["https://c:2379"] } } });
        assert_eq!(settings::parse_document(new.as_bytes()), Some(expected));
        let balanced = old.replace("//a", "//balancer");
        for kept in [new.as_str(), balanced.as_str(), "etcd: {local: {}}"] {
            assert_eq!(redirect_endpoints(kept, &moved), None);
        }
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
