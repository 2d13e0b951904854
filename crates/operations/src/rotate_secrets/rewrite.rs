//! Rewrites each object that is not yet encrypted with the new key. Only etcd shows which objects
//! these are, because an API server answers list requests from its cache.

use super::KeyRotation;
use futures::stream::{self, StreamExt};
use http::Method;
use kopsrun_backup::key_of_value;
use kopsrun_facts::api_resources::{ServedResource, list_resources};
use kopsrun_facts::connections::RunConnections;
use kopsrun_facts::registry_prefix::find_resource;
use kopsrun_journal::EventSink;
use kopsrun_step_engine::step::StepDefinition;
use kopsrun_step_engine::wording::count_of;
use kopsrun_step_engine::{OperationError, RunContext, SharedStep, StepCheck};
use serde_json::json;
use std::sync::Arc;
use std::time::Duration;

/// The number of writes that run in parallel.
const WRITES_AT_ONCE: usize = 4;
/// The pause of each writer before each object, which limits the rate to 100 writes a second.
const PAUSE: Duration = Duration::from_millis(40);
/// The number of failures after which the step stops: a dead webhook costs a timeout per object.
const MAX_FAILURES: usize = 10;

pub(super) fn step(rotation: &Arc<KeyRotation>) -> SharedStep {
    StepDefinition::new("rewrite", check, run)
        .title("Write all objects again with the new key")
        .sentence("send an empty patch for each, at most 100 a second; then read etcd: no value may have an old key or none")
        .bind_context(rotation)
}

/// Returns the values that should be encrypted with the new key, but are not, as etcd keys without
/// their prefix.
async fn list_stale(rotation: &KeyRotation) -> Result<Vec<String>, OperationError> {
    let new = rotation.key.id();
    let mut stale = Vec::new();
    let visit = |key: &[u8], value: &[u8]| {
        let path = rotation.registry.strip_key(key);
        let is_stale = match key_of_value(value) {
            Some(used) => used != new,
            None => rotation.final_file.encrypts_resource(&find_resource(&path)),
        };
        if is_stale {
            stale.push(path);
        }
    };
    let prefix = rotation.registry.to_key("");
    rotation.cx.etcd().await?.scan(&prefix, visit).await?;
    Ok(stale)
}

async fn check(rotation: &KeyRotation) -> Result<StepCheck, OperationError> {
    let is_done = list_stale(rotation).await?.is_empty();
    Ok(StepCheck::done_if(
        is_done,
        "no value in etcd has an old key or none",
    ))
}

/// Returns the API path of the object under this etcd key without its prefix, or `None` if it can't be determined.
fn find_path(served: &[ServedResource], key: &str) -> Option<String> {
    let stored = find_resource(key);
    let resource = served
        .iter()
        .find(|resource| resource.is_stored_as(&stored))?;
    let mut parts = key.rsplit('/');
    let is_name = |name: &&str| {
        !name.starts_with('.')
            && name
                .chars()
                .all(|c| c.is_ascii_alphanumeric() || "-_.:@".contains(c))
    };
    let name = parts.next().filter(is_name)?;
    let namespace = if resource.is_namespaced {
        Some(parts.next().filter(is_name)?)
    } else {
        None
    };
    Some(format!("{}/{name}", resource.path(namespace)))
}

async fn run(rotation: &KeyRotation) -> Result<(), OperationError> {
    let failures = rewrite_objects(&rotation.cx, &list_stale(rotation).await?).await?;
    if failures.is_empty() {
        return Ok(());
    }
    let message = "some objects can't be written again, so the old keys stay".to_owned();
    Err(OperationError::new(message).hints(failures))
}

/// Sends an empty patch for the object under each of the `stale` etcd keys, which have no prefix.
/// Returns the failures. The API server then writes the object only if it is stale, and does so even if it is immutable.
pub(crate) async fn rewrite_objects(
    cx: &RunContext,
    stale: &[String],
) -> Result<Vec<String>, OperationError> {
    let kube = cx.kube().await?;
    let served = &list_resources(kube).await?;

    let writes = stale.iter().map(async |name| {
        let path =
            find_path(served, name).ok_or_else(|| format!("{name}: no API server serves it"))?;
        tokio::time::sleep(PAUSE).await;
        match kube
            .send(&format!("write {name}"), Method::PATCH, &path, &json!({}))
            .await
        {
            Err(why) if why.code() != 404 => Err(why.to_string()),
            _ => Ok(()),
        }
    });
    let writes: Vec<_> = writes.collect();

    let mut results = stream::iter(writes)
        .buffer_unordered(WRITES_AT_ONCE)
        .enumerate();
    let mut failures = Vec::new();
    while let Some((done, result)) = results.next().await
        && failures.len() < MAX_FAILURES
    {
        cx.check_cancelled()?;
        failures.extend(result.err());
        if done % 100 == 0 {
            cx.progress(format!("{done} of {}", count_of(stale.len(), "object")));
        }
    }
    Ok(failures)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn key_in_etcd_leads_to_its_object() {
        let resource = |api_version: &str, plural: &str, is_namespaced| ServedResource {
            short_names: Vec::new(),
            api_version: api_version.to_owned(),
            plural: plural.to_owned(),
            kind: String::new(),
            is_namespaced,
        };
        let served = [
            resource("a.io/v1", "secrets", false),
            resource("v1", "secrets", true),
        ];
        let path = |key| find_path(&served, key).unwrap_or_default();
        assert_eq!(
            path("secrets/web/tls"),
            "/api/v1/namespaces/web/secrets/tls"
        );
        assert_eq!(path("a.io/secrets/one"), "/apis/a.io/v1/secrets/one");
        assert_eq!(path("secrets/../x"), "");
    }
}
