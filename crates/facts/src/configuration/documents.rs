//! kubeadm's three configuration documents: as its ConfigMaps have them, as the inventory declares
//! them, and the merge of both.
//!
//! The merge works like `kubectl apply`: a setting is removed only if an earlier `apply` found it
//! in the inventory.

use crate::settings::{self, NAMED_LISTS, items, merge_over};
use crate::spec::ClusterSpec;
use kopsrun_cluster::kube::KubeClient;
use kopsrun_cluster::machine::ComponentKind;
use kopsrun_step_engine::OperationError;
use kopsrun_step_engine::variables;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value as Json, json};
use std::collections::BTreeSet;

/// The name of the ConfigMap in kube-system that holds the [`AppliedSettings`], and their key.
pub const APPLIED: (&str, &str) = ("kopsrun-settings", "applied");

/// The settings that kubeadm always writes. They are never removed, because the kubelet or
/// kube-proxy would then fall back to its own defaults.
const KEPT: &str = "authentication authorization cgroupDriver clientConnection clusterCIDR clusterDNS clusterDomain healthzBindAddress \
    healthzPort rotateCertificates staticPodPath apiVersion kind";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DocumentKind {
    Cluster,
    Kubelet,
    Proxy,
}

impl DocumentKind {
    pub const ALL: [Self; 3] = [Self::Cluster, Self::Kubelet, Self::Proxy];

    pub fn variable(self) -> &'static str {
        match self {
            Self::Cluster => "kubeadm_cluster_configuration",
            Self::Kubelet => "kubelet_configuration",
            Self::Proxy => "kube_proxy_configuration",
        }
    }

    /// Returns the name of the document's ConfigMap, and its key there.
    pub fn config_map(self) -> (&'static str, &'static str) {
        match self {
            Self::Cluster => settings::CLUSTER_CONFIGURATION,
            Self::Kubelet => settings::KUBELET_CONFIGURATION,
            Self::Proxy => settings::PROXY_CONFIGURATION,
        }
    }
}

/// Returns the key of a control-plane component's section in the ClusterConfiguration.
pub fn section_name(kind: ComponentKind) -> &'static str {
    match kind {
        ComponentKind::ControllerManager => "controllerManager",
        ComponentKind::Scheduler => "scheduler",
        _ => "apiServer",
    }
}

/// kubeadm's three configuration documents. A document that does not exist is JSON null.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct SettingDocuments {
    pub cluster: Json,
    pub kubelet: Json,
    pub proxy: Json,
}

/// The settings that the inventory had when the cluster last matched it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct AppliedSettings {
    pub documents: SettingDocuments,
    /// The SHA-256 of each add-on manifest.
    pub manifests: BTreeSet<String>,
}

impl AppliedSettings {
    pub async fn read(kube: &KubeClient) -> Result<Self, OperationError> {
        let (name, key) = APPLIED;
        let document = settings::read_config_map(kube, name, key).await?;
        Ok(serde_json::from_value(document.unwrap_or_default()).unwrap_or_default())
    }
}

impl SettingDocuments {
    pub fn get(&self, kind: DocumentKind) -> &Json {
        match kind {
            DocumentKind::Cluster => &self.cluster,
            DocumentKind::Kubelet => &self.kubelet,
            DocumentKind::Proxy => &self.proxy,
        }
    }

    pub fn get_mut(&mut self, kind: DocumentKind) -> &mut Json {
        match kind {
            DocumentKind::Cluster => &mut self.cluster,
            DocumentKind::Kubelet => &mut self.kubelet,
            DocumentKind::Proxy => &mut self.proxy,
        }
    }

    pub async fn read(kube: &KubeClient) -> Result<Self, OperationError> {
        let read = |kind: DocumentKind| async move {
            let (name, key) = kind.config_map();
            let document = settings::read_config_map(kube, name, key).await?;
            Ok::<_, OperationError>(document.unwrap_or_default())
        };
        let [cluster, kubelet, proxy] = DocumentKind::ALL.map(read);
        let (cluster, kubelet, proxy) = tokio::try_join!(cluster, kubelet, proxy)?;
        Ok(Self {
            cluster,
            kubelet,
            proxy,
        })
    }

    /// Returns the inventory's three mappings, reduced to the settings that may be removed again.
    pub fn from_overrides(spec: &ClusterSpec) -> Self {
        let mut cluster = json!({});
        for section in ComponentKind::CONTROL_PLANE.map(section_name) {
            cluster[section] = spec.cluster_overrides[section].clone();
        }
        cluster["etcd"]["local"]["extraArgs"] =
            spec.cluster_overrides["etcd"]["local"]["extraArgs"].clone();

        let without_kept = |document: &Json| {
            let mut entries = document.as_object().cloned().unwrap_or_default();
            entries.retain(|key, _| !KEPT.split_whitespace().any(|kept| kept == key));
            Json::Object(entries)
        };
        Self {
            cluster,
            kubelet: without_kept(&spec.kubelet_overrides),
            proxy: without_kept(&spec.proxy_overrides),
        }
    }

    /// Returns the inventory's three mappings, with the settings that have their own variable.
    ///
    /// Only variables that are set count, because their defaults say nothing about a cluster that
    /// another tool has created.
    pub fn from_inventory(spec: &ClusterSpec, live: &Self) -> Self {
        let mut cluster = json!({});
        for (variable, declared, path) in [
            (variables::CLUSTER_NAME, &spec.name, "clusterName"),
            (
                variables::DNS_DOMAIN,
                &spec.dns_domain,
                "networking.dnsDomain",
            ),
            (
                variables::KUBE_PODS_SUBNET,
                &spec.pod_subnet,
                "networking.podSubnet",
            ),
            (
                variables::KUBE_SERVICE_ADDRESSES,
                &spec.service_subnet,
                "networking.serviceSubnet",
            ),
            (
                variables::KUBE_IMAGE_REPO,
                &spec.image_repository,
                "imageRepository",
            ),
        ] {
            let now = path.split('.').fold(&live.cluster, |at, key| &at[key]);
            // A dual-stack cluster has two ranges, for which kubespray has two variables.
            let mut ranges = now.as_str().unwrap_or_default().split(',');
            if spec.is_declared(variable) && !ranges.any(|range| range == declared) {
                *path.split('.').fold(&mut cluster, |at, key| &mut at[key]) = json!(declared);
            }
        }

        merge_over(&mut cluster, &spec.cluster_overrides);
        if !spec.extra_names.is_empty() {
            let names = items(&cluster["apiServer"]["certSANs"]).cloned();
            let names: Json = names
                .chain(spec.extra_names.iter().map(|name| json!(name)))
                .collect();
            merge_over(&mut cluster, &json!({ "apiServer": { "certSANs": names } }));
        }

        let mut kubelet = json!({});
        if spec.is_declared(variables::KUBELET_CGROUP_DRIVER) {
            kubelet["cgroupDriver"] = json!(spec.cgroup_driver);
        }
        merge_over(&mut kubelet, &spec.kubelet_overrides);

        Self {
            cluster,
            kubelet,
            proxy: spec.proxy_overrides.clone(),
        }
    }

    /// Returns these live documents with the `declared` settings merged in. A missing document
    /// stays missing.
    pub fn merge(&self, applied: &Self, declared: &Self) -> Self {
        let mut merged = self.clone();
        for kind in DocumentKind::ALL {
            let live = self.get(kind);
            if !live.is_null() {
                *merged.get_mut(kind) = merge_settings(live, applied.get(kind), declared.get(kind));
            }
        }
        merged
    }
}

/// Merges `declared` into `live`. Settings that are only in `applied`, which was declared before,
/// are removed.
pub fn merge_settings(live: &Json, applied: &Json, declared: &Json) -> Json {
    let has_flag_mappings = matches!(
        live["apiVersion"].as_str(),
        Some("kubeadm.k8s.io/v1beta2" | "kubeadm.k8s.io/v1beta3")
    );
    merge_value("", live, applied, declared, has_flag_mappings)
}

fn merge_value(
    key: &str,
    live: &Json,
    applied: &Json,
    declared: &Json,
    has_flag_mappings: bool,
) -> Json {
    if declared.is_null() && applied.is_null() {
        return live.clone();
    }

    if declared.is_object() || declared.is_null() && applied.is_object() {
        let mut merged = live.as_object().cloned().unwrap_or_default();
        let mappings = [declared, applied].into_iter().filter_map(Json::as_object);
        for key in mappings.flat_map(Map::keys) {
            let [live, applied, declared] = [&live[key], &applied[key], &declared[key]];
            match merge_value(key, live, applied, declared, has_flag_mappings) {
                Json::Null => merged.remove(key),
                value => merged.insert(key.clone(), value),
            };
        }
        return if merged.is_empty() && !live.is_object() {
            Json::Null
        } else {
            merged.into()
        };
    }

    if key == "extraArgs" && has_flag_mappings {
        let [applied, declared] = [applied, declared].map(|list| {
            let flags = settings::list_extra_flags(&json!({ key: list })).into_iter();
            flags.collect::<Json>()
        });
        return merge_value("", live, &applied, &declared, false);
    }

    if NAMED_LISTS.contains(&key) && (declared.is_array() || declared.is_null()) {
        let is_ours = |item: &Json| {
            items(applied)
                .chain(items(declared))
                .any(|our| our["name"] == item["name"])
        };
        let others = items(live).filter(|item| !is_ours(item));
        return others.chain(items(declared)).cloned().collect();
    }

    // Names are never removed, because a client may use any name that the certificate has.
    if key == "certSANs" && (declared.is_array() || declared.is_null()) {
        let added = items(declared).filter(|name| items(live).all(|known| known != *name));
        return items(live).chain(added).cloned().collect();
    }

    declared.clone()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with_flags(flags: &[(&str, &str)]) -> Json {
        let flags = flags
            .iter()
            .map(|(name, value)| json!({ "name": name, "value": value }));
        json!({ "apiServer": { "extraArgs": flags.collect::<Json>() } })
    }

    #[test]
    fn only_flags_that_were_declared_are_removed() {
        let live = with_flags(&[("oidc-client-id", "k"), ("v", "2"), ("profiling", "false")]);
        let applied = with_flags(&[("v", "2"), ("profiling", "false")]);
        assert_eq!(
            merge_settings(&live, &applied, &with_flags(&[("v", "4")])),
            with_flags(&[("oidc-client-id", "k"), ("v", "4")])
        );
        assert_eq!(
            merge_settings(&live, &applied, &json!({})),
            with_flags(&[("oidc-client-id", "k")])
        );
        assert_eq!(merge_settings(&live, &Json::Null, &json!({})), live);
    }

    #[test]
    fn older_format_gets_flags_as_a_mapping() {
        let live = json!({ "apiVersion": "kubeadm.k8s.io/v1beta3", "apiServer": { "extraArgs": { "a": "1", "b": "2" } } });
        let merged = merge_settings(
            &live,
            &with_flags(&[("b", "2")]),
            &with_flags(&[("v", "4")]),
        );
        assert_eq!(
            merged["apiServer"]["extraArgs"],
            json!({ "a": "1", "v": "4" })
        );
    }

    #[test]
    fn kubeadms_own_kubelet_settings_are_never_removed() {
        let live = json!({ "rotateCertificates": true, "maxPods": 9, "evictionHard": { "a": "1", "b": "2" } });
        let before = json!({ "kubelet_configuration": { "rotateCertificates": true, "maxPods": 9, "evictionHard": { "a": "1" } } });
        let spec = ClusterSpec::from_variables(&before).expect("a spec");
        let applied = SettingDocuments::from_overrides(&spec).kubelet;
        assert_eq!(
            merge_settings(&live, &applied, &json!({})),
            json!({ "rotateCertificates": true, "evictionHard": { "b": "2" } })
        );
    }
}
