//! Reads the add-on manifests that the inventory names.

use kopsrun_language::yaml::{self, YamlNode};
use kopsrun_safe_types::secret::Secret;
use kopsrun_step_engine::OperationError;
use sha2::{Digest, Sha256};
use std::path::PathBuf;
use std::sync::Arc;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NetworkAddOn {
    Flannel,
    Calico,
    Cilium,
}

#[derive(Clone)]
pub struct ManifestText {
    pub path: PathBuf,
    /// The pod address ranges that the manifest configures for network add-ons that kopsrun knows.
    pub pod_ranges: Vec<(NetworkAddOn, String)>,
    /// The content of the file, which may contain Secrets.
    pub text: Secret<String>,
}

impl ManifestText {
    pub fn checksum(&self) -> String {
        hex::encode(Sha256::digest(self.text.expose()))
    }
}

pub fn read_manifests<'a>(
    paths: impl IntoIterator<Item = &'a PathBuf>,
) -> Result<Vec<ManifestText>, OperationError> {
    let manifests = paths.into_iter().map(|path| {
        let refusal = |why: &str| OperationError::new(format!("the manifest {} {why}", path.display()));
        let text = std::fs::read_to_string(path).map_err(|error| {
            refusal(&format!("can't be read: {error}"))
                .hint("name a file on the controller, not a URL; a relative path begins at the inventory's directory, and ~ is not expanded")
        })?;
        let documents = yaml::parse(&text, &Arc::from(path.as_path()))
            .map_err(|fault| refusal(&format!("is not valid YAML: {}", fault.message)))?;
        if !documents.iter().any(|document| document.get("kind").is_some()) {
            return Err(refusal("has no Kubernetes object"));
        }
        Ok(ManifestText {
            path: path.clone(),
            pod_ranges: documents.iter().flat_map(find_pod_ranges).collect(),
            text: Secret::new(text),
        })
    });
    manifests.collect()
}

/// Returns all values at a path of keys. A list on the way is replaced by its items.
fn select<'a>(node: &'a YamlNode, path: &[&str]) -> Vec<&'a YamlNode> {
    match (node.as_seq(), path) {
        (Some(items), _) => items.iter().flat_map(|item| select(item, path)).collect(),
        (None, []) => vec![node],
        (None, [key, rest @ ..]) => node
            .get(key)
            .map(|inner| select(inner, rest))
            .unwrap_or_default(),
    }
}

/// Returns the pod address ranges that a Kubernetes object configures for Flannel, Calico or
/// Cilium.
fn find_pod_ranges(object: &YamlNode) -> Vec<(NetworkAddOn, String)> {
    let texts = |path: &[&str]| {
        select(object, path)
            .into_iter()
            .filter_map(YamlNode::as_str)
            .collect::<Vec<_>>()
    };
    let label_ranges = |add_on, ranges: Vec<&str>| {
        let ranges = ranges.into_iter().flat_map(str::split_whitespace);
        ranges
            .map(|range| (add_on, range.to_owned()))
            .collect::<Vec<_>>()
    };

    match texts(&["kind"]).concat().as_str() {
        "List" => select(object, &["items"])
            .into_iter()
            .flat_map(find_pod_ranges)
            .collect(),
        "Installation" => label_ranges(
            NetworkAddOn::Calico,
            texts(&["spec", "calicoNetwork", "ipPools", "cidr"]),
        ),
        "DaemonSet" => {
            let variables = select(object, &["spec", "template", "spec", "containers", "env"]);
            let pools = variables.into_iter().filter_map(|variable| {
                (variable.get("name")?.as_str()? == "CALICO_IPV4POOL_CIDR")
                    .then_some(variable.get("value")?.as_str()?)
            });
            label_ranges(NetworkAddOn::Calico, pools.collect())
        }
        // In its other modes, Cilium takes the ranges from Kubernetes or from a cloud.
        "ConfigMap" if texts(&["data", "ipam"]) == ["cluster-pool"] => label_ranges(
            NetworkAddOn::Cilium,
            texts(&["data", "cluster-pool-ipv4-cidr"]),
        ),
        "ConfigMap" => {
            let flannel: serde_json::Value =
                serde_json::from_str(&texts(&["data", "net-conf.json"]).concat())
                    .unwrap_or_default();
            let network = flannel["Network"].as_str();
            label_ranges(NetworkAddOn::Flannel, network.into_iter().collect())
        }
        _ => Vec::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_manifest_must_be_a_file_with_a_kubernetes_object() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("network.yml");
        let assert_refusal = |why: &str| {
            let text = read_manifests([&path]).err().expect("a refusal").message;
            let expected = format!("the manifest {} {why}", path.display());
            assert!(text.starts_with(&expected), "{text}");
        };

        assert_refusal("can't be read");
        std::fs::write(&path, "kind: [").expect("written");
        assert_refusal("is not valid YAML");
        std::fs::write(&path, "replicas: 2").expect("written");
        assert_refusal("has no Kubernetes object");

        std::fs::write(&path, "kind: DaemonSet").expect("written");
        assert!(read_manifests([&path]).is_ok());
    }
}
