//! Kubernetes' configuration documents, compared setting by setting.

use jiff::SignedDuration;
use kopsrun_cluster::ReleaseVersion;
use kopsrun_cluster::kube::{ConfigMap, KubeClient};
use kopsrun_cluster::machine::ComponentKind;
use kopsrun_cluster::machine::layout::MANIFESTS;
use kopsrun_language::value::Value;
use kopsrun_language::yaml::{self, DumpStyle};
use kopsrun_step_engine::OperationError;
use serde::{Deserialize, Serialize};
use serde_json::Value as Json;
use std::collections::BTreeMap;
use std::path::Path;

/// kubeadm's ConfigMaps in kube-system, each with the key of its document.
pub const CLUSTER_CONFIGURATION: (&str, &str) = ("kubeadm-config", "ClusterConfiguration");
pub const KUBELET_CONFIGURATION: (&str, &str) = ("kubelet-config", "kubelet");
pub const PROXY_CONFIGURATION: (&str, &str) = ("kube-proxy", "config.conf");

/// The lists whose items are identified by their names.
pub(crate) const NAMED_LISTS: [&str; 3] = ["extraArgs", "extraEnvs", "extraVolumes"];

/// The settings for which `false` or 0 differs from unset, because their default is another value.
/// <https://kubernetes.io/docs/reference/config-api/kubelet-config.v1beta1/>
const NOT_ZERO_BY_DEFAULT: &str = "authentication.webhook.enabled cgroupsPerQOS cpuCFSQuota enableControllerAttachDetach enableDebugFlagsHandler \
    enableDebuggingHandlers enableProfilingHandler enableServer enableSystemLogHandler eventRecordQPS failCgroupV1 failSwapOn \
    healthzPort localStorageCapacityIsolation makeIPTablesUtilChains oomScoreAdj registerNode registryPullQPS \
    serializeImagePulls conntrack.maxPerCore conntrack.min";

/// Parses a YAML or JSON mapping. Returns `None` for anything else.
pub fn parse_document(text: &[u8]) -> Option<Json> {
    let text = String::from_utf8_lossy(text);
    let name = Path::new("document").into();
    let mut ignored_warnings = Vec::new();
    let parsed = yaml::parse_one(&text, &name, &mut ignored_warnings);
    let value = parsed.and_then(|node| node.value()).ok()?;
    Some(value.to_json()).filter(Json::is_object)
}

/// Returns the name that the kubelet's ConfigMap has before kubeadm 1.24, such as
/// `kubelet-config-1.20`. `cluster` is the ClusterConfiguration: those of earlier versions stay
/// behind after an upgrade. Returns `None` for a later or unknown version.
pub fn name_versioned_kubelet_map(cluster: &Json) -> Option<String> {
    let version = ReleaseVersion::parse(cluster["kubernetesVersion"].as_str()?)?;
    let ReleaseVersion { major, minor, .. } = version;
    (minor < 24).then(|| format!("{}-{major}.{minor}", KUBELET_CONFIGURATION.0))
}

/// Reads a ConfigMap, or returns `None` if it doesn't exist. kubeadm's map for the kubelet is also
/// found under the name that an old cluster has for it.
pub async fn find_config_map(
    kube: &KubeClient,
    namespace: &str,
    name: &str,
) -> Result<Option<ConfigMap>, OperationError> {
    let map = kube.config_map(namespace, name).await?;
    if map.is_some() || name != KUBELET_CONFIGURATION.0 {
        return Ok(map);
    }

    let (name, key) = CLUSTER_CONFIGURATION;
    let cluster = take_document(kube.config_map(namespace, name).await?, name, key)?;
    match name_versioned_kubelet_map(&cluster.unwrap_or_default()) {
        Some(name) => Ok(kube.config_map(namespace, &name).await?),
        None => Ok(None),
    }
}

/// Reads the document under `key` of a ConfigMap in `kube-system`. Returns `None` if the ConfigMap
/// or the key is missing.
pub async fn read_config_map(
    kube: &KubeClient,
    name: &str,
    key: &str,
) -> Result<Option<Json>, OperationError> {
    take_document(find_config_map(kube, "kube-system", name).await?, name, key)
}

fn take_document(
    map: Option<ConfigMap>,
    name: &str,
    key: &str,
) -> Result<Option<Json>, OperationError> {
    let text = map.and_then(|map| map.data?.remove(key));
    text.map(|text| require_document(text.as_bytes(), &format!("the ConfigMap {name}")))
        .transpose()
}

pub fn require_document(text: &[u8], what: &str) -> Result<Json, OperationError> {
    parse_document(text).ok_or_else(|| OperationError::new(format!("{what} is not a YAML mapping")))
}

/// Formats a document as block-style YAML without folded lines, as kubeadm writes it.
pub fn format_document(document: &Json) -> String {
    let style = DumpStyle {
        width: Some(-1),
        flow: Some(false),
        ..DumpStyle::YAML
    };
    format_yaml(document, &style)
}

/// Formats a value as flow-style YAML, on one line.
pub fn format_one_line(value: &Json) -> String {
    let style = DumpStyle {
        width: Some(-1),
        flow: Some(true),
        ..DumpStyle::YAML
    };
    format_yaml(value, &style)
}

fn format_yaml(value: &Json, style: &DumpStyle) -> String {
    yaml::dump(&Value::from_json(value), style).unwrap_or_else(|_| value.to_string())
}

pub fn manifest_path(kind: ComponentKind) -> String {
    format!("{MANIFESTS}/{}.yaml", kind.program())
}

/// Iterates over the items of a JSON array. Yields nothing for any other value.
pub fn items(list: &Json) -> impl Iterator<Item = &Json> {
    list.as_array().into_iter().flatten()
}

/// Returns a string without its quotes, and any other value as JSON.
pub fn to_text(value: &Json) -> String {
    value
        .as_str()
        .map_or_else(|| value.to_string(), str::to_owned)
}

/// Merges `more` into `base`. Mappings are merged key by key; anything else is replaced.
pub fn merge_over(base: &mut Json, more: &Json) {
    match (base, more) {
        (Json::Object(base), Json::Object(more)) => {
            for (key, value) in more {
                merge_over(base.entry(key).or_insert(Json::Null), value);
            }
        }
        (base, more) => *base = more.clone(),
    }
}

/// The values of a document, each by its path of keys. A key may contain dots.
pub type SettingMap = BTreeMap<Vec<String>, Json>;

/// Flattens a document into its settings. Each name in one of the [`NAMED_LISTS`] is a setting of
/// its own. Its value is a list, because a flag may be repeated.
pub fn list_settings(document: &Json) -> SettingMap {
    fn collect(path: &[String], value: &Json, all: &mut SettingMap) {
        let below = |key: &str| [path, &[key.to_owned()]].concat();
        match value {
            Json::Object(entries) => {
                for (key, value) in entries {
                    collect(&below(key), value, all);
                }
            }
            Json::Array(list) if path.last().is_some_and(|key| NAMED_LISTS.contains(&&**key)) => {
                for name in list.iter().map(|item| &item["name"]) {
                    let named = list.iter().filter(|item| item["name"] == *name);
                    // Go omits zero values, such as `readOnly: false`.
                    let named = named.map(|item| {
                        let mut item = item.as_object().cloned().unwrap_or_default();
                        item.retain(|key, value| key != "name" && *value != false && *value != "");
                        Json::Object(item)
                    });
                    all.insert(below(&to_text(name)), named.collect());
                }
            }
            _ => drop(all.insert(path.to_vec(), value.clone())),
        }
    }

    let mut all = SettingMap::new();
    collect(&[], document, &mut all);
    all
}

/// A setting with two different values. `Json::Null` means that it is not set.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SettingDifference {
    pub path: Vec<String>,
    pub from: Json,
    pub to: Json,
}

impl SettingDifference {
    /// Returns the dotted name, such as `authentication.anonymous.enabled`.
    pub fn name(&self) -> String {
        self.path.join(".")
    }
}

/// Returns the settings that have another effect in `to` than in `from`.
pub(crate) fn find_differences(from: &SettingMap, to: &SettingMap) -> Vec<SettingDifference> {
    let added = to.keys().filter(|path| !from.contains_key(*path));
    let all = from.keys().chain(added).map(|path| SettingDifference {
        path: path.clone(),
        from: from.get(path).cloned().unwrap_or_default(),
        to: to.get(path).cloned().unwrap_or_default(),
    });
    all.filter(|setting| !is_same(&setting.name(), &setting.from, &setting.to))
        .collect()
}

/// Runs [`find_differences`] on the settings of two documents.
pub fn compare_documents(from: &Json, to: &Json) -> Vec<SettingDifference> {
    find_differences(&list_settings(from), &list_settings(to))
}

/// Returns whether two values of the setting `path` have the same effect. Go omits zero values, and
/// writes `5m` as `5m0s`.
pub fn is_same(path: &str, own: &Json, other: &Json) -> bool {
    let duration = |value: &Json| value.as_str()?.parse::<SignedDuration>().ok();
    let has_other_default = path.contains("featureGates.")
        || NOT_ZERO_BY_DEFAULT
            .split_whitespace()
            .any(|name| name == path);
    let is_zero = |value: &Json| match value {
        Json::Bool(false) => !has_other_default,
        Json::Number(number) => number.as_f64() == Some(0.0) && !has_other_default,
        Json::String(text) => ["", "0", "0s"].contains(&text.as_str()),
        Json::Array(list) => list.is_empty(),
        other => other.is_null(),
    };
    own == other
        || is_zero(own) && is_zero(other)
        || duration(own).is_some() && duration(own) == duration(other)
}

/// Returns the names and values of the flags that a section of the ClusterConfiguration adds.
/// `extraArgs` is a list since v1beta4, and was a mapping before.
pub fn list_extra_flags(section: &Json) -> Vec<(String, String)> {
    match &section["extraArgs"] {
        Json::Object(flags) => flags
            .iter()
            .map(|(name, value)| (name.clone(), to_text(value)))
            .collect(),
        flags => items(flags)
            .map(|flag| (to_text(&flag["name"]), to_text(&flag["value"])))
            .collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn only_settings_with_another_effect_differ() {
        let own = json!({
            "maxPods": 200,
            "failSwapOn": false,
            "protectKernelDefaults": false,
            "featureGates": { "A": false },
            "syncFrequency": "5m",
            "fileCheckFrequency": "0s",
            "clusterDNS": ["10.0.0.10", "10.0.0.11"],
            "authentication": { "anonymous": { "enabled": true } },
        });
        let other = json!({
            "syncFrequency": "5m0s",
            "clusterDNS": ["10.0.0.10"],
            "authentication": { "anonymous": { "enabled": false } },
            "podPidsLimit": 9,
        });

        let differences = compare_documents(&own, &other);
        let paths: Vec<_> = differences.iter().map(SettingDifference::name).collect();
        let expected = "authentication.anonymous.enabled clusterDNS failSwapOn featureGates.A maxPods podPidsLimit";
        assert_eq!(paths.join(" "), expected);
        assert!(compare_documents(&own, &own).is_empty());
    }

    #[test]
    fn a_document_must_be_a_mapping() {
        assert!(require_document(b"maxPods: 1", "config.yaml").is_ok());
        for text in ["", "- maxPods", "maxPods: ["] {
            let why = require_document(text.as_bytes(), "config.yaml").expect_err("a refusal");
            assert_eq!(why.message, "config.yaml is not a YAML mapping");
        }
    }
}
