//! Writes each object again that etcd doesn't have with the new key. Only etcd shows that: an API server answers lists from its cache.

use super::KeyRotation;
use crate::engine::step::StepDefinition;
use crate::engine::{SharedStep, StepCheck, StepFailure};
use crate::facts::api_resources::{ServedResource, list_resources};
use crate::facts::encryption::REGISTRY;
use crate::wording::count_of;
use futures::stream::{self, StreamExt};
use http::Method;
use kopsrun_backup::key_of_value;
use kopsrun_backup::snapshot::resource;
use kopsrun_journal::EventSink;
use serde_json::json;
use std::sync::Arc;
use std::time::Duration;

/// Each writer waits so long before each object, which makes at most 100 writes a second.
const WRITERS: usize = 4;
const PAUSE: Duration = Duration::from_millis(40);
/// A dead webhook takes its timeout for each object.
const MOST_FAILURES: usize = 10;

pub(super) fn step(rotation: &Arc<KeyRotation>) -> SharedStep {
    StepDefinition::new("rewrite", check, run)
        .title("Write all objects again with the new key")
        .sentence("send an empty patch for each, at most 100 a second; then read etcd: no value may have an old key or none")
        .bind_context(rotation)
}

/// Their keys in etcd.
async fn list_stale(rotation: &KeyRotation) -> Result<Vec<String>, StepFailure> {
    let (new, mut stale) = (rotation.key.id(), Vec::new());
    let visit = |key: &[u8], value: &[u8]| {
        let is_stale = match key_of_value(value) {
            Some(found) => found != new,
            None => rotation.resources.contains(&resource(key)),
        };
        stale.extend(is_stale.then(|| String::from_utf8_lossy(key).into_owned()));
    };
    rotation.etcd.scan(REGISTRY, visit).await?;
    Ok(stale)
}

async fn check(rotation: &KeyRotation) -> Result<StepCheck, StepFailure> {
    let is_done = list_stale(rotation).await?.is_empty();
    Ok(StepCheck::done_if(
        is_done,
        "no value in etcd has an old key or none",
    ))
}

/// The path of the object that etcd has under this key.
fn find_path(served: &[ServedResource], key: &str) -> Option<String> {
    let stored = resource(key.as_bytes());
    let resource = served.iter().find(|one| one.is_stored_as(&stored))?;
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

/// An empty patch writes an object only if it is stale, also an immutable one.
async fn run(rotation: &KeyRotation) -> Result<(), StepFailure> {
    let (stale, served) = (
        list_stale(rotation).await?,
        &list_resources(&rotation.kube).await?,
    );
    let writes = Vec::from_iter(stale.iter().map(async |key| {
        let name = key.trim_start_matches(REGISTRY);
        let path =
            find_path(served, key).ok_or_else(|| format!("{name}: no API server serves it"))?;
        tokio::time::sleep(PAUSE).await;
        match rotation
            .kube
            .send(&format!("write {name}"), (Method::PATCH, &path), &json!({}))
            .await
        {
            Err(why) if why.code() != 404 => Err(why.to_string()),
            _ => Ok(()),
        }
    }));
    let (mut results, mut failures) = (
        stream::iter(writes).buffer_unordered(WRITERS).enumerate(),
        Vec::new(),
    );
    while let Some((done, result)) = results
        .next()
        .await
        .filter(|_| failures.len() < MOST_FAILURES)
    {
        rotation.cx.check_cancelled()?;
        failures.extend(result.err());
        if done % 100 == 0 {
            rotation
                .cx
                .progress(format!("{done} of {}", count_of(stale.len(), "object")));
        }
    }
    if failures.is_empty() {
        return Ok(());
    }
    let message = "some objects can't be written again, so the old keys stay".to_owned();
    Err(StepFailure {
        message,
        hints: failures,
    })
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
            path("/registry/secrets/web/tls"),
            "/api/v1/namespaces/web/secrets/tls"
        );
        assert_eq!(
            path("/registry/a.io/secrets/one"),
            "/apis/a.io/v1/secrets/one"
        );
        assert_eq!(path("/registry/secrets/../x"), "");
    }
}
