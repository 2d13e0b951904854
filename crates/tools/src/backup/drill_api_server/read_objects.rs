//! Reads objects through the API server of a drill. They are counted and dropped. The snapshot says
//! how many there must be.

use crate::backup::drill::DrillDepth;
use crate::backup::stored_objects::select::DEFINITIONS;
use kopsrun_backup::ApiServerReads;
use kopsrun_cluster::kube::{KubeClient, KubeError};
use kopsrun_facts::api_extensions::WEBHOOK_RESOURCES;
use kopsrun_facts::api_resources::{ServedResource, is_plain};
use kopsrun_facts::settings::items;
use kopsrun_step_engine::hint::suggest_command;
use kopsrun_step_engine::{OperationError, pause};
use serde_json::Value as Json;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// Objects per page. An object has at most 1.5 MiB, so a page stays below the limit for a response.
const PAGE_SIZE: u64 = 100;
/// The time limit for one page. The API server answers before it knows the custom resources.
const PAGE_LIMIT: Duration = Duration::from_secs(180);
const PAUSE: Duration = Duration::from_millis(200);

/// Reads all Secrets, webhook configurations and custom resources. `stored` has the number of
/// objects in the snapshot for each resource.
pub(super) async fn read_all(
    kube: &KubeClient,
    stored: &BTreeMap<String, u64>,
    has_keys: bool,
    depth: DrillDepth<'_>,
) -> Result<ApiServerReads, OperationError> {
    let count = |resource: &str| stored.get(resource).copied().unwrap_or(0);
    let failure = |what: &str, why: String| {
        OperationError::new(format!("the API server can't read the {what}: {why}"))
    };
    let mut reads = ApiServerReads::default();

    // Read every Secret, because after a key rotation they are encrypted with different keys.
    let secrets = list(kube, "/api/v1/secrets", count("secrets"), |_| {}).await;
    reads.secrets = secrets.map_err(|why| {
        failure("Secrets", why)
            .hint(if has_keys { "the encryption configuration in the backup set must have every key that a Secret was written with" } else { "the backup set has no encryption configuration, so encrypted Secrets can't be restored from it alone" })
            .hint(suggest_command("check that all API servers can read all Secrets, then take a new set", "kopsrun backup create"))
            .hint(crate::backup::drill::advise_etcd_only())
    })?;

    for resource in WEBHOOK_RESOURCES {
        let path = format!("/apis/admissionregistration.k8s.io/v1/{resource}");
        let add = |object: &Json| reads.webhooks += items(&object["webhooks"]).count() as u64;
        let listed = list(kube, &path, count(resource), add).await;
        listed.map_err(|why| failure(resource, why))?;
    }

    let mut kinds = Vec::new();
    let add = |definition: &Json| {
        let name = definition["metadata"]["name"].as_str().unwrap_or_default();
        if count(name) > 0 {
            kinds.push((name.to_owned(), list_path(definition)));
        }
    };
    let path = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";
    let listed = list(kube, path, count(DEFINITIONS), add).await;
    listed.map_err(|why| failure("CustomResourceDefinitions", why))?;

    for (name, path) in kinds {
        let Some(path) = path else {
            reads.unread_kinds.push(name);
            continue;
        };
        match list(kube, &path, count(&name), |_| {}).await {
            Ok(count) => reads.custom_resources += count,
            // These objects are stored in an older version. They were decrypted and decoded before
            // the webhook was called.
            Err(why) if why.contains("conversion webhook") => reads.unread_kinds.push(name),
            Err(why) if depth.requires_resource(&name) => return Err(failure(&name, why)),
            Err(_) => reads.unread_kinds.push(name),
        }
    }
    Ok(reads)
}

fn list_path(definition: &Json) -> Option<String> {
    Some(ServedResource::from_definition(definition)?.path(None))
}

/// Visits the objects at `path` and returns their number. Fails if there are fewer than `stored`.
pub(super) async fn list(
    kube: &KubeClient,
    path: &str,
    stored: u64,
    visit: impl FnMut(&Json),
) -> Result<u64, String> {
    match visit_pages(kube, path, "", stored, visit).await? {
        count if count < stored => Err(format!("it lists {count}, but the snapshot has {stored}")),
        count => Ok(count),
    }
}

/// Visits the objects at `path` page by page, and returns their number. `query` applies to the
/// first page. Stops after about `most` objects.
pub(crate) async fn visit_pages(
    kube: &KubeClient,
    path: &str,
    query: &str,
    most: u64,
    mut visit: impl FnMut(&Json),
) -> Result<u64, String> {
    let mut count = 0;
    let mut query = query.to_owned();
    for _ in 0..most / PAGE_SIZE + 2 {
        let page = read_page(kube, &format!("{path}?limit={PAGE_SIZE}&{query}")).await?;
        for object in items(&page["items"]) {
            visit(object);
            count += 1;
        }
        match page["metadata"]["continue"].as_str() {
            Some(token) if is_plain(token) => query = format!("continue={token}"),
            _ => break,
        }
    }
    Ok(count)
}

async fn read_page(kube: &KubeClient, path: &str) -> Result<Json, String> {
    let begin = Instant::now();
    loop {
        let why = match kube.object(path).await {
            Ok(Some(page)) => return Ok(page),
            Ok(None) => "it doesn't know the resource".to_owned(),
            Err(KubeError::Api { status, .. }) if ![429, 503, 504].contains(&status.code) => {
                return Err(status.message.chars().take(400).collect());
            }
            Err(why) => why.to_string(),
        };
        if begin.elapsed() > PAGE_LIMIT {
            return Err(why);
        }
        pause("the temporary API server", PAUSE).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_rotation_needs_only_the_encrypted_custom_resources() {
        let stop = tokio_util::sync::CancellationToken::new();
        let is_required = |entry: &str| {
            DrillDepth::Encrypted(&stop, &[entry.to_owned()]).requires_resource("things.a.io")
        };
        assert_eq!(["things.a.io", "*.a.io", "*.*"].map(is_required), [true; 3]);
        assert_eq!(["secrets", "*.", "*.io"].map(is_required), [false; 3]);
        assert!(DrillDepth::ApiServer(&stop).requires_resource("things.a.io"));
    }

    #[test]
    fn custom_resources_are_listed_in_the_stored_version() {
        let path = |group: &str, served: [bool; 2]| {
            list_path(
                &json!({ "spec": { "group": group, "names": { "plural": "things" }, "versions": [
                { "name": "v1", "served": served[0], "storage": false },
                { "name": "v2", "served": served[1], "storage": true },
            ] } }),
            )
        };
        let expect = |version| Some(format!("/apis/a.io/{version}/things"));
        assert_eq!(path("a.io", [true, true]), expect("v2"));
        assert_eq!(path("a.io", [true, false]), expect("v1"));
        assert_eq!(path("a.io", [false, false]), None);
        assert_eq!(path("a.io/?watch=1", [true, true]), None);
    }
}
