//! Nova: servers, their power and their volumes.

use super::super::{CloudError, PowerState};
use super::keystone::{KeystoneClient, ServiceType};
use reqwest::Method;
use serde::Deserialize;
use serde_json::{Value, json};

#[derive(Deserialize)]
pub(super) struct NovaServer {
    pub id: String,
    pub name: String,
    pub status: String,
    /// What Nova is doing with it just now.
    #[serde(rename = "OS-EXT-STS:task_state")]
    pub task: Option<String>,
    #[serde(rename = "os-extended-volumes:volumes_attached", default)]
    pub volumes: Vec<AttachedVolume>,
}

#[derive(Deserialize)]
pub(super) struct AttachedVolume {
    pub id: String,
}

pub(super) async fn server(
    keystone: &KeystoneClient,
    id: &str,
) -> Result<Option<NovaServer>, CloudError> {
    #[derive(Deserialize)]
    struct ServerBody {
        server: NovaServer,
    }
    match keystone
        .get(ServiceType::Compute, &["servers", id], &[])
        .await
    {
        Ok(answer) => {
            let server = answer.read::<ServerBody>()?.server;
            let gone = matches!(server.status.as_str(), "DELETED" | "SOFT_DELETED");
            Ok((!gone).then_some(server))
        }
        Err(error) if error.is_missing() => Ok(None),
        Err(error) => Err(error),
    }
}

impl NovaServer {
    /// Whether it is the machine of this node. Nodes are named by their servers, and Nova makes a name for the host of a
    /// server's: in small letters, other characters than letters, digits and dots become dashes.
    pub fn is_of(&self, node: &str) -> bool {
        let host = |dots| {
            let letter = |letter: char| match letter.to_ascii_lowercase() {
                letter if letter.is_ascii_alphanumeric() || dots && letter == '.' => letter,
                _ => '-',
            };
            self.name.chars().map(letter).collect::<String>()
        };
        [host(true), host(false)].iter().any(|host| {
            let domain = node.strip_prefix(host.as_str());
            !host.is_empty()
                && domain.is_some_and(|domain| domain.is_empty() || domain.starts_with('.'))
        })
    }
}

pub(super) fn power(server: Option<&NovaServer>) -> PowerState {
    match server.map(|server| server.status.as_str()) {
        None => PowerState::Missing,
        Some("ACTIVE") => PowerState::Running,
        Some("SHUTOFF" | "SHELVED" | "SHELVED_OFFLOADED" | "SUSPENDED") => PowerState::Stopped,
        Some(status) => PowerState::Changing(status.to_owned()),
    }
}

/// Nova asks the system first, and takes the power away from one that doesn't listen.
pub(super) async fn reboot(
    keystone: &KeystoneClient,
    server: &NovaServer,
) -> Result<(), CloudError> {
    let action = match server.status.as_str() {
        "REBOOT" | "HARD_REBOOT" => return Ok(()),
        "SHUTOFF" => json!({ "os-start": null }),
        "ACTIVE" => json!({ "reboot": { "type": "SOFT" } }),
        _ => json!({ "reboot": { "type": "HARD" } }),
    };
    match post_server_action(keystone, server, action).await {
        // It reboots already: after a crash, because we have asked for it.
        Err(CloudError::Refused {
            status: 409, said, ..
        }) if said.contains("reboot_") => Ok(()),
        done => done,
    }
}

pub(super) async fn start(
    keystone: &KeystoneClient,
    server: &NovaServer,
) -> Result<(), CloudError> {
    post_server_action(keystone, server, json!({ "os-start": null })).await
}

pub(super) async fn stop(keystone: &KeystoneClient, server: &NovaServer) -> Result<(), CloudError> {
    post_server_action(keystone, server, json!({ "os-stop": null })).await
}

async fn post_server_action(
    keystone: &KeystoneClient,
    server: &NovaServer,
    action: Value,
) -> Result<(), CloudError> {
    let path = ["servers", &server.id, "action"];
    keystone
        .send(ServiceType::Compute, Method::POST, &path, Some(action))
        .await
        .map(drop)
}

pub(super) async fn detach(
    keystone: &KeystoneClient,
    server: &NovaServer,
    volume: &str,
) -> Result<(), CloudError> {
    let path = ["servers", &server.id, "os-volume_attachments", volume];
    match keystone
        .send(ServiceType::Compute, Method::DELETE, &path, None)
        .await
    {
        Err(error) if error.is_missing() => Ok(()),
        done => done.map(drop),
    }
}
