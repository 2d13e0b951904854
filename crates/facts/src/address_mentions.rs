//! Finds the objects and files that have an address in their settings.

use crate::settings::to_text;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use kopsrun_backup::find_certificates::HostFile;
use kopsrun_cluster::RemoteHost;
use kopsrun_cluster::kube::KubeClient;
use kopsrun_step_engine::{OperationError, host_files};
use serde_json::Value as Json;
use std::collections::{BTreeMap, BTreeSet};

/// The kinds of objects that are searched, each with its API path.
const WITH_SETTINGS: [(&str, &str); 5] = [
    ("Secret", "/api/v1/secrets?fieldSelector=type%3DOpaque"),
    ("ConfigMap", "/api/v1/configmaps"),
    ("DaemonSet", "/apis/apps/v1/daemonsets"),
    ("Deployment", "/apis/apps/v1/deployments"),
    ("StatefulSet", "/apis/apps/v1/statefulsets"),
];

/// An object that has one of the addresses.
pub struct AddressMention {
    pub kind: String,
    /// `namespace/name`.
    pub name: String,
}

/// Returns true if the text has one of the names or IP addresses, and not just as a part of a
/// longer one.
pub fn mentions_any(text: &str, addresses: &[String]) -> bool {
    let is_part = |letter: char| letter.is_ascii_alphanumeric() || ".-".contains(letter);
    addresses.iter().any(|address| {
        text.match_indices(address).any(|(at, _)| {
            !text[..at].ends_with(is_part) && !text[at + address.len()..].starts_with(is_part)
        })
    })
}

/// Returns those of the files at `paths` that contain one of the addresses. The others are not
/// fetched, because kubeconfigs hold keys.
pub async fn read_mentioning_files<'a>(
    remote: &RemoteHost,
    paths: impl Iterator<Item = &'a String>,
    addresses: &'a BTreeSet<String>,
) -> Result<BTreeMap<String, HostFile>, OperationError> {
    let mut argv = vec!["grep", "-lsF"];
    for address in addresses {
        argv.extend(["-e", address.as_str()]);
    }
    argv.push("--");
    argv.extend(paths.map(String::as_str));

    let output = remote.query(&argv).await?.output;
    let found: Vec<&str> = output.lines().collect();
    if found.is_empty() {
        return Ok(BTreeMap::new());
    }
    host_files::files(remote, &found).await
}

/// Returns the objects in the cluster that have one of the addresses, such as Cilium's DaemonSet in
/// `KUBERNETES_SERVICE_HOST`.
pub async fn find_mentions(
    kube: &KubeClient,
    addresses: &[String],
) -> Result<Vec<AddressMention>, OperationError> {
    let mut found = Vec::new();
    for (kind, path) in WITH_SETTINGS {
        let decode = |value: String| match STANDARD.decode(&value) {
            Ok(bytes) if kind == "Secret" => String::from_utf8_lossy(&bytes).into_owned(),
            _ => value,
        };

        let mut visit = |object: Json| {
            let data = object["data"].as_object().into_iter().flatten();
            let mut settings = data
                .map(|(_, value)| decode(to_text(value)))
                .chain([object["spec"]["template"]["spec"].to_string()]);
            if settings.any(|text| mentions_any(&text, addresses)) {
                let name = ["namespace", "name"].map(|key| to_text(&object["metadata"][key]));
                found.push(AddressMention {
                    kind: kind.to_owned(),
                    name: name.join("/"),
                });
            }
        };
        kube.for_each_object(path, |object| visit(object.use_for_display()))
            .await?;
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn part_of_a_longer_address_is_no_mention() {
        let addresses = ["10.0.0.1".to_owned()];
        assert!(mentions_any("https://10.0.0.1:6443", &addresses));
        assert!(!mentions_any("https://10.0.0.10:6443", &addresses));
    }
}
