//! Heat: the stack that a cluster is made of. What is marked as unhealthy in it is built anew by its next update.

use super::super::CloudError;
use super::keystone::{KeystoneClient, ServiceType};
use reqwest::Method;
use reqwest::header::LOCATION;
use serde::Deserialize;
use serde_json::json;

pub(super) const SERVER: &str = "OS::Nova::Server";

#[derive(Deserialize)]
pub(super) struct HeatStack {
    id: String,
    #[serde(rename = "stack_name")]
    name: String,
    #[serde(rename = "stack_status")]
    pub status: String,
    #[serde(rename = "stack_status_reason")]
    pub reason: Option<String>,
}

#[derive(Deserialize)]
pub(super) struct HeatResource {
    #[serde(rename = "resource_name")]
    pub name: String,
    #[serde(rename = "resource_type")]
    pub kind: String,
    #[serde(rename = "resource_status", default)]
    status: String,
    #[serde(rename = "physical_resource_id")]
    pub id: Option<String>,
    #[serde(default)]
    links: Vec<HeatLink>,
}

#[derive(Deserialize)]
struct HeatLink {
    rel: String,
    href: String,
}

impl HeatResource {
    /// A failed check is also how Heat notes that somebody has called it unhealthy.
    pub(super) fn is_marked(&self) -> bool {
        self.status == "CHECK_FAILED"
    }
}

pub(super) async fn stack(keystone: &KeystoneClient, id: &str) -> Result<HeatStack, CloudError> {
    #[derive(Deserialize)]
    struct StackBody {
        stack: HeatStack,
    }
    let answer = keystone
        .get(ServiceType::Orchestration, &["stacks", id], &[])
        .await?;
    if !answer.status.is_redirection() {
        return Ok(answer.read::<StackBody>()?.stack);
    }
    // Heat knows stacks by name and id. Of where it points to, only the name is taken: behind a proxy the rest is often wrong.
    let place = answer
        .headers
        .get(LOCATION)
        .and_then(|place| place.to_str().ok());
    let (name, id) = place
        .and_then(identity)
        .ok_or_else(|| answer.unexpected_answer("the redirect does not point to a stack"))?;
    let answer = keystone
        .get(ServiceType::Orchestration, &["stacks", name, id], &[])
        .await?;
    Ok(answer.read::<StackBody>()?.stack)
}

/// All that the stack is made of, with what its groups of machines hold.
pub(super) async fn resources(
    keystone: &KeystoneClient,
    stack: &HeatStack,
) -> Result<Vec<HeatResource>, CloudError> {
    #[derive(Deserialize)]
    struct ResourcesBody {
        resources: Vec<HeatResource>,
    }
    let path = ["stacks", &stack.name, &stack.id, "resources"];
    let query = [("nested_depth", "2")];
    let answer = keystone
        .get(ServiceType::Orchestration, &path, &query)
        .await?;
    Ok(answer.read::<ResourcesBody>()?.resources)
}

pub(super) async fn mark(
    keystone: &KeystoneClient,
    resource: &HeatResource,
) -> Result<(), CloudError> {
    let link = resource.links.iter().find(|link| link.rel == "stack");
    let (name, id) = link.and_then(|link| identity(&link.href)).ok_or_else(|| {
        CloudError::Settings(format!(
            "Heat does not report which stack contains {}",
            resource.name
        ))
    })?;
    let path = ["stacks", name, id, "resources", &resource.name];
    let body = json!({
        "mark_unhealthy": true,
        "resource_status_reason": "kopsrun is replacing this machine",
    });
    keystone
        .send(ServiceType::Orchestration, Method::PATCH, &path, Some(body))
        .await
        .map(drop)
}

/// With the template and parameters that it has.
pub(super) async fn update(keystone: &KeystoneClient, stack: &HeatStack) -> Result<(), CloudError> {
    let path = ["stacks", &stack.name, &stack.id];
    keystone
        .send(
            ServiceType::Orchestration,
            Method::PATCH,
            &path,
            Some(json!({})),
        )
        .await
        .map(drop)
}

/// `…/stacks/NAME/ID` → NAME and ID.
fn identity(url: &str) -> Option<(&str, &str)> {
    let (_, stack) = url.split_once("/stacks/")?;
    let stack = stack.split(['?', '#']).next()?;
    let mut parts = stack.split('/');
    Some((parts.next()?, parts.next()?)).filter(|(name, id)| !name.is_empty() && !id.is_empty())
}
