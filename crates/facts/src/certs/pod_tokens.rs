//! Finds out which key has signed a service account token, and which pods have tokens of a key.

use super::credential_file::{JWT_START, PemBlock};
use crate::machine::read_machine;
use crate::node::api;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use constcat::concat;
use k8s_openapi::api::core::v1::{KeyToPath, Pod, VolumeProjection};
use kopsrun_cluster::kube::KubeClient;
use kopsrun_cluster::machine::ComponentKind::Kubelet;
use kopsrun_cluster::machine::layout::KUBELET_DIR;
use kopsrun_cluster::{RemoteHost, quote};
use kopsrun_step_engine::OperationError;
use kopsrun_step_engine::cluster_site::ClusterSite;
use serde_json::Value as Json;
use sha2::{Digest, Sha256};
use std::path::Path;

/// A regular expression for the first part of a JWT.
const HEADER: &str = concat!("^", JWT_START, "[A-Za-z0-9_-]+");

/// Returns the key ID (`kid`) that Kubernetes puts into the tokens of this key.
pub fn format_key_id(public: &PemBlock) -> String {
    URL_SAFE_NO_PAD.encode(Sha256::digest(&public.public_key))
}

/// Returns true if the text contains a token of this key, or the header of one. Tokens from before
/// Kubernetes 1.16 have an empty key ID, and match any key.
pub(super) fn has_token_of(text: &str, public: &PemBlock) -> bool {
    let words =
        text.split(|letter: char| !letter.is_ascii_alphanumeric() && !"-_".contains(letter));
    let headers = words.filter(|word| word.starts_with(JWT_START));
    let mut headers = headers.filter_map(|word| {
        serde_json::from_slice::<Json>(&URL_SAFE_NO_PAD.decode(word).ok()?).ok()
    });
    headers.any(|header| header["kid"] == format_key_id(public) || header["kid"] == "")
}

/// Returns the pods of `node` that have a token of this key, as `namespace/name`. Reads only the
/// headers of the tokens. `kube` is awaited only if the machine has such a token.
pub async fn list_token_holders<'k>(
    remote: &RemoteHost,
    node: &str,
    public: &PemBlock,
    kube: impl Future<Output = Result<&'k KubeClient, OperationError>>,
) -> Result<Vec<String>, OperationError> {
    let kubelet = read_machine(remote)
        .await?
        .component(Kubelet)
        .map(|component| component.current_config())
        .unwrap_or_default();
    let root = quote(kubelet.flag("root-dir").unwrap_or(KUBELET_DIR));
    let script = format!(
        "grep -rhsoE '{HEADER}' -- {root}/pods/*/volumes/kubernetes.io~projected | sort -u"
    );
    if !has_token_of(&remote.script(&script).await?, public) {
        return Ok(Vec::new());
    }

    let pods = kube.await?.pods_on(node, "").await?.use_to_refuse_or_wait();
    let files: Vec<String> = pods
        .iter()
        .flat_map(list_token_files)
        .map(|file| quote(&file))
        .collect();
    let headers = remote
        .script(&format!(
            "cd {root}/pods || exit; grep -HsoE '{HEADER}' -- /dev/null {}; true",
            files.join(" ")
        ))
        .await?;

    let matching = headers.lines().filter(|line| has_token_of(line, public));
    let uids: Vec<Option<&str>> = matching.map(|line| line.split('/').next()).collect();
    Ok(pods
        .iter()
        .filter(|pod| uids.contains(&pod.metadata.uid.as_deref()))
        .map(|pod| {
            let [namespace, name] = [&pod.metadata.namespace, &pod.metadata.name]
                .map(|text| text.as_deref().unwrap_or_default());
            format!("{namespace}/{name}")
        })
        .collect())
}

/// Returns true if the metrics of the API server on this host show that pods use stale tokens.
pub async fn has_seen_stale_tokens(site: &ClusterSite, host: &str) -> Result<bool, OperationError> {
    let kube = api::connect_control_plane(site, host).await?;
    let metrics = kube.metrics().await?;
    let mut lines = metrics.lines();
    let count = lines.find_map(|line| line.strip_prefix("serviceaccount_stale_tokens_total "));
    Ok(count.is_some_and(|count| count != "0"))
}

/// Returns the files into which the kubelet writes this pod's tokens, relative to its `pods`
/// directory.
///
/// The owner of the pod can project any text that looks like a token. So a file is included only if
/// no other source of its volume can write it.
fn list_token_files(pod: &Pod) -> Vec<String> {
    let uid = pod.metadata.uid.as_deref().unwrap_or_default();
    let mut files = Vec::new();
    for volume in pod
        .spec
        .iter()
        .flat_map(|spec| spec.volumes.iter().flatten())
    {
        let sources = volume
            .projected
            .iter()
            .flat_map(|projected| projected.sources.iter().flatten());
        let tokens = sources
            .clone()
            .filter_map(|source| source.service_account_token.as_ref());
        for token in tokens {
            let is_plain = token
                .path
                .chars()
                .all(|c| c.is_ascii_alphanumeric() || "-_./".contains(c));
            if is_plain && !sources.clone().any(|source| may_write(source, &token.path)) {
                files.push(format!(
                    "{uid}/volumes/kubernetes.io~projected/{}/{}",
                    volume.name, token.path
                ));
            }
        }
    }
    files
}

/// Returns true if this source can write text of the pod's owner to a file named like `path`.
fn may_write(source: &VolumeProjection, path: &str) -> bool {
    let is_same = |other: &str| Path::new(other).file_name() == Path::new(path).file_name();
    // Without items, each key becomes a file.
    let has_item = |items: &Option<Vec<KeyToPath>>| {
        items
            .as_ref()
            .is_none_or(|items| items.is_empty() || items.iter().any(|item| is_same(&item.path)))
    };
    let mut fields = source
        .downward_api
        .iter()
        .flat_map(|projection| projection.items.iter().flatten());
    source
        .config_map
        .as_ref()
        .is_some_and(|projection| has_item(&projection.items))
        || source
            .secret
            .as_ref()
            .is_some_and(|projection| has_item(&projection.items))
        || fields.any(|item| is_same(&item.path))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_objects::make_pod;
    use serde_json::json;

    #[test]
    fn only_a_file_that_the_kubelet_alone_writes_is_a_token() {
        let count_files = |sources: Json| {
            let spec = json!({ "volumes": [{ "name": "v", "projected": { "sources": sources } }] });
            list_token_files(&make_pod("app", "node4", spec)).len()
        };
        let token = json!({ "serviceAccountToken": { "path": "token" } });
        let config_map = |path: &str| json!({ "configMap": { "name": "a", "items": [{ "key": "a", "path": path }] } });

        assert_eq!(count_files(json!([token, config_map("ca.crt")])), 1);
        assert_eq!(count_files(json!([config_map("token")])), 0);
        assert_eq!(count_files(json!([token, config_map("./token")])), 0);
        assert_eq!(
            count_files(json!([token, { "secret": { "name": "a" } }])),
            0
        );
    }
}
