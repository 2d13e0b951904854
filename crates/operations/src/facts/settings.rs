//! Kubernetes' configuration documents, compared setting by setting.

use crate::engine::StepFailure;
use jiff::SignedDuration;
use kopsrun_cluster::RemoteHost;
use kopsrun_cluster::host_access::HostAccess;
use kopsrun_cluster::kube::KubeClient;
use kopsrun_cluster::machine::layout::MANIFESTS;
use serde_json::Value as Json;
use std::path::Path;

/// kubeadm's ConfigMaps in kube-system, each with the key of its document.
pub(crate) const CLUSTER_CONFIGURATION: (&str, &str) = ("kubeadm-config", "ClusterConfiguration");
pub(crate) const KUBELET_CONFIGURATION: (&str, &str) = ("kubelet-config", "kubelet");
pub(crate) const PROXY_CONFIGURATION: (&str, &str) = ("kube-proxy", "config.conf");

/// Where kubeadm writes a kubelet's configuration.
pub(crate) const KUBELET_FILE: &str = "/var/lib/kubelet/config.yaml";

/// The components whose manifests kubeadm writes, each with its section of the ClusterConfiguration.
pub(crate) const COMPONENTS: [(&str, &str); 3] = [
    ("kube-apiserver", "apiServer"),
    ("kube-controller-manager", "controllerManager"),
    ("kube-scheduler", "scheduler"),
];

/// Settings for which `false` or 0 is not the same as nothing: their default is another value.
/// <https://kubernetes.io/docs/reference/config-api/kubelet-config.v1beta1/>
const NOT_ZERO_BY_DEFAULT: &str = "cgroupsPerQOS cpuCFSQuota enableControllerAttachDetach enableDebugFlagsHandler \
    enableDebuggingHandlers enableProfilingHandler enableServer enableSystemLogHandler eventRecordQPS failCgroupV1 failSwapOn \
    healthzPort localStorageCapacityIsolation makeIPTablesUtilChains oomScoreAdj registerNode registryPullQPS \
    serializeImagePulls conntrack.maxPerCore conntrack.min";

/// None: it is no mapping in YAML or JSON.
pub(crate) fn parse_document(text: &[u8]) -> Option<Json> {
    let (text, name) = (String::from_utf8_lossy(text), Path::new("document").into());
    let parsed = kopsrun_language::yaml::parse_one(&text, &name, &mut Vec::new());
    let value = parsed.and_then(|node| node.value()).ok()?;
    Some(value.to_json()).filter(Json::is_object)
}

/// None: the cluster has no such document.
pub(crate) async fn read_config_map(
    kube: &KubeClient,
    (name, key): (&str, &str),
) -> Result<Option<Json>, StepFailure> {
    let map = kube.config_map("kube-system", name).await?;
    let text = map.and_then(|map| map.data?.remove(key));
    text.map(|text| require_document(text.as_bytes(), &format!("the ConfigMap {name}")))
        .transpose()
}

/// None: the host has no such file.
pub(crate) async fn read_file(
    remote: &RemoteHost,
    path: &str,
) -> Result<Option<Json>, StepFailure> {
    let content = remote.read(path).await;
    let content = content.map_err(|error| StepFailure::from_host_io(&remote.name, error))?;
    content
        .map(|text| require_document(text.expose(), &format!("{}: {path}", remote.name)))
        .transpose()
}

fn require_document(text: &[u8], what: &str) -> Result<Json, StepFailure> {
    parse_document(text).ok_or_else(|| StepFailure::new(format!("{what} is not a YAML mapping")))
}

pub(crate) fn manifest_path(component: &str) -> String {
    format!("{MANIFESTS}/{component}.yaml")
}

/// A setting of one document that another lacks, or has with another value.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct SettingDifference {
    /// Keys with dots between them: `authentication.anonymous.enabled`.
    pub(crate) path: String,
    pub(crate) own: Json,
    pub(crate) other: Json,
}

/// The settings of `own` that `other` doesn't have. It may have more, also more items in a list.
pub(crate) fn find_missing(own: &Json, other: &Json) -> Vec<SettingDifference> {
    let mut found = Vec::new();
    collect_missing("", own, other, &mut found);
    found
}

fn collect_missing(path: &str, own: &Json, other: &Json, found: &mut Vec<SettingDifference>) {
    let mut differs = |own: &Json| {
        let (path, own, other) = (path.to_owned(), own.clone(), other.clone());
        found.push(SettingDifference { path, own, other });
    };
    match own {
        Json::Object(entries) => {
            for (key, value) in entries {
                let dot = if path.is_empty() { "" } else { "." };
                collect_missing(&format!("{path}{dot}{key}"), value, &other[key], found);
            }
        }
        Json::Array(items) => {
            let others = other.as_array().map_or(&[][..], Vec::as_slice);
            let is_there = |item| others.iter().any(|one| find_missing(item, one).is_empty());
            items
                .iter()
                .filter(|item| !is_there(item))
                .for_each(differs);
        }
        _ if is_same(path, own, other) => {}
        _ => differs(own),
    }
}

/// Go leaves out what is zero, and writes `5m` as `5m0s`.
fn is_same(path: &str, own: &Json, other: &Json) -> bool {
    let duration = |value: &Json| value.as_str()?.parse::<SignedDuration>().ok();
    let has_other_default = path.contains("featureGates.")
        || NOT_ZERO_BY_DEFAULT
            .split_whitespace()
            .any(|name| name == path);
    let is_zero = |value: &Json| match value {
        Json::Bool(false) => !has_other_default,
        Json::Number(number) => number.as_f64() == Some(0.0) && !has_other_default,
        Json::String(text) => ["", "0", "0s"].contains(&text.as_str()),
        other => other.is_null(),
    };
    own == other
        || is_zero(own) && is_zero(other)
        || duration(own).is_some() && duration(own) == duration(other)
}

/// The flags of a static pod, each as `--name=value`.
pub(crate) fn list_flags(pod: &Json) -> Vec<&str> {
    let container = &pod["spec"]["containers"][0];
    let words = ["command", "args"].map(|key| container[key].as_array());
    let words = words.into_iter().flatten().flatten();
    words.skip(1).filter_map(Json::as_str).collect()
}

/// The flags that a section of the ClusterConfiguration adds. `extraArgs` was a mapping before v1beta4.
pub(crate) fn list_extra_flags(section: &Json) -> Vec<String> {
    let text = |value: &Json| {
        value
            .as_str()
            .map_or_else(|| value.to_string(), str::to_owned)
    };
    match &section["extraArgs"] {
        Json::Object(flags) => flags
            .iter()
            .map(|(name, value)| format!("--{name}={}", text(value)))
            .collect(),
        Json::Array(flags) => flags
            .iter()
            .map(|flag| format!("--{}={}", text(&flag["name"]), text(&flag["value"])))
            .collect(),
        _ => Vec::new(),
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
        let paths = Vec::from_iter(find_missing(&own, &other).into_iter().map(|one| one.path));
        let expected =
            "maxPods failSwapOn featureGates.A clusterDNS authentication.anonymous.enabled";
        assert_eq!(paths.join(" "), expected);
        assert!(find_missing(&own, &own).is_empty());
    }
}
