//! Checks the stored objects against a new API server. Each must decode, and none may need an API
//! version that the server lacks.

use super::super::read_objects;
use base64::{Engine as _, engine::general_purpose::STANDARD};
use kopsrun_cluster::kube::KubeClient;
use kopsrun_facts::api_resources::{ServedResource, list_resources};
use kopsrun_facts::settings::{items, to_text};
use kopsrun_language::yaml;
use kopsrun_step_engine::OperationError;
use serde_json::Value as Json;
use std::collections::{BTreeMap, BTreeSet};
use std::io::Read;
use std::path::Path;

const MAX_SHOWN: usize = 10;
/// The maximum size of an unpacked Helm release, in bytes.
const MAX_RELEASE_BYTES: u64 = 64 << 20;
/// Prefixes of Kubernetes' own field managers. They write with whichever API version they have.
const OWN_MANAGERS: [&str; 3] = ["api-priority-and-fairness", "kube-", "kubelet"];

/// Reads the stored objects through the `trial` API server, and returns their number. `stored` has
/// the snapshot's object count for each resource, and `live` what the cluster serves today.
///
/// Without `is_new_version`, objects are read only if an API version disappears.
pub(super) async fn check(
    trial: &KubeClient,
    live: &[ServedResource],
    stored: &BTreeMap<String, u64>,
    is_new_version: bool,
) -> Result<u64, OperationError> {
    let served = list_resources(trial).await?;
    let vanished: Vec<_> = live.iter().filter(|old| !served.contains(old)).collect();
    if vanished.is_empty() && !is_new_version {
        return Ok(0);
    }

    let mut count = 0;
    let mut users = BTreeSet::new();
    for (name, objects) in stored {
        let Some(resource) = served.iter().find(|new| new.is_stored_as(name)) else {
            let lost = vanished.iter().find(|old| old.is_stored_as(name));
            users.extend(lost.map(|old| {
                format!(
                    "{} {}: etcd has {objects} of them, and no version is left",
                    old.api_version, old.kind
                )
            }));
            continue;
        };

        let visit = |object: &Json| users.extend(find_users(resource, object, &vanished));
        match read_objects::list(trial, &resource.path(None), *objects, visit).await {
            Ok(read) => count += read,
            // Objects are decoded before the webhook is called. And some objects, such as events,
            // may have expired since the snapshot.
            Err(why)
                if why.contains("conversion webhook") || why.contains("but the snapshot has") => {}
            Err(why) => {
                return Err(OperationError::new(format!(
                    "the API server can't read the {name}: {why}"
                )));
            }
        }
    }

    if users.is_empty() {
        return Ok(count);
    }

    let more = users.len().saturating_sub(MAX_SHOWN);
    let why = OperationError::new("the API server no longer serves API versions that are in use");
    let mut why = users.iter().take(MAX_SHOWN).fold(why, OperationError::hint);
    if more > 0 {
        why = why.hint(format!("and {more} more"));
    }
    Err(why.hint("change these manifests and charts to a version that stays, and apply them again"))
}

/// Returns a sentence for each use of a removed API version that is recorded in the object.
fn find_users(
    resource: &ServedResource,
    object: &Json,
    vanished: &[&ServedResource],
) -> Vec<String> {
    let metadata = &object["metadata"];
    let name = [&metadata["namespace"], &metadata["name"]].map(|part| part.as_str());
    let name = name.into_iter().flatten().collect::<Vec<_>>().join("/");
    let is_gone = |version: &str, kind: &str| {
        vanished
            .iter()
            .any(|old| old.api_version == version && old.kind == kind)
    };

    let mut users = Vec::new();
    for entry in items(&metadata["managedFields"]) {
        let version = to_text(&entry["apiVersion"]);
        let manager = to_text(&entry["manager"]);
        if is_gone(&version, &resource.kind)
            && !OWN_MANAGERS.iter().any(|own| manager.starts_with(own))
        {
            users.push(format!(
                "{version} {}: {manager} writes {name} with it",
                resource.kind
            ));
        }
    }

    if !vanished.is_empty()
        && object["type"] == "helm.sh/release.v1"
        && metadata["labels"]["status"] == "deployed"
    {
        let Some(kinds) = list_helm_kinds(object) else {
            users.push(format!(
                "the Helm release {name} may have one: it is damaged, or larger than {} MiB",
                MAX_RELEASE_BYTES >> 20
            ));
            return users;
        };
        let kinds = kinds
            .into_iter()
            .filter(|(version, kind)| is_gone(version, kind));
        users
            .extend(kinds.map(|(version, kind)| {
                format!("{version} {kind}: the Helm release {name} has it")
            }));
    }
    users
}

/// Lists the API version and kind of each object in a Helm release. Helm packs a release with gzip
/// and base64, and the Secret encodes that in base64 again.
fn list_helm_kinds(secret: &Json) -> Option<Vec<(String, String)>> {
    let packed = STANDARD
        .decode(STANDARD.decode(secret["data"]["release"].as_str()?).ok()?)
        .ok()?;
    let unpacked = flate2::read::GzDecoder::new(packed.as_slice()).take(MAX_RELEASE_BYTES);
    let release: Json = serde_json::from_reader(std::io::BufReader::new(unpacked)).ok()?;
    let documents =
        yaml::parse(release["manifest"].as_str()?, &Path::new("release").into()).ok()?;
    let kind = |document: &yaml::YamlNode| {
        Some((
            document.get("apiVersion")?.as_str()?.to_owned(),
            document.get("kind")?.as_str()?.to_owned(),
        ))
    };
    Some(documents.iter().filter_map(kind).collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;
    use std::io::Write;

    fn budgets(api_version: &str) -> ServedResource {
        ServedResource {
            short_names: Vec::new(),
            api_version: api_version.to_owned(),
            plural: "poddisruptionbudgets".to_owned(),
            kind: "PodDisruptionBudget".to_owned(),
            is_namespaced: true,
        }
    }

    #[test]
    fn only_others_than_kubernetes_count_as_users() {
        let fields = [
            ("argocd", "policy/v1beta1"),
            ("kube-controller-manager", "policy/v1beta1"),
            ("kubectl", "policy/v1"),
        ];
        let fields =
            fields.map(|(manager, version)| json!({ "manager": manager, "apiVersion": version }));
        let object =
            json!({ "metadata": { "namespace": "a", "name": "b", "managedFields": fields } });
        assert_eq!(
            find_users(
                &budgets("policy/v1"),
                &object,
                &[&budgets("policy/v1beta1")]
            ),
            ["policy/v1beta1 PodDisruptionBudget: argocd writes a/b with it"]
        );
    }

    #[test]
    fn helm_release_is_unpacked() {
        let release =
            json!({ "manifest": "---\nkind: PodDisruptionBudget\napiVersion: policy/v1beta1\n" });
        let mut packer = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
        packer
            .write_all(release.to_string().as_bytes())
            .expect("packed");
        let data = STANDARD.encode(STANDARD.encode(packer.finish().expect("packed")));
        let secret = json!({ "type": "helm.sh/release.v1", "metadata": { "name": "web.v1", "labels": { "status": "deployed" } }, "data": { "release": data } });
        assert_eq!(
            find_users(&budgets("v1"), &secret, &[&budgets("policy/v1beta1")]),
            ["policy/v1beta1 PodDisruptionBudget: the Helm release web.v1 has it"]
        );

        let mut unreadable = secret;
        unreadable["data"]["release"] = json!("");
        let users = find_users(&budgets("v1"), &unreadable, &[&budgets("policy/v1beta1")]);
        assert!(users.concat().contains("web.v1 may have one"), "{users:?}");
    }
}
