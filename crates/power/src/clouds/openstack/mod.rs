//! Kubernetes of OpenStack's Magnum, whose machines are servers of Nova in stacks of Heat.

mod cinder;
mod heat;
mod keystone;
mod magnum;
mod nova;
mod replace;

use super::{
    CloudError, CloudMachine, CloudProvider, PowerState, ReplacementProgress, retry_if_transient,
};
use crate::PowerControl;
use futures::future::BoxFuture;
use jiff::SignedDuration;
use keystone::{KeystoneAuth, KeystoneClient};
use kopsrun_safe_types::secret::Secret;
use serde::Deserialize;
use serde_json::Value;
use std::collections::BTreeMap;
use std::path::PathBuf;

#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct OpenStackSettings {
    /// The id or the name of the cluster in Magnum.
    pub cluster: String,
    pub auth: KeystoneAuth,
    /// The password, or the secret of the application credential.
    #[serde(default)]
    pub token_file: Option<PathBuf>,
    #[serde(default)]
    pub ca_file: Option<PathBuf>,
    #[serde(default)]
    pub region: Option<String>,
    /// Which of its addresses a service is asked at: `public`, `internal` or `admin`.
    #[serde(default = "public")]
    pub interface: String,
    /// The cluster is only healed while this label of it is true; `null` when no label counts.
    #[serde(default = "healing")]
    pub obey_label: Option<String>,
    /// For one request.
    #[serde(default = "timeout")]
    pub timeout: SignedDuration,
}

fn public() -> String {
    "public".to_owned()
}

/// As the healer of Magnum's own has it.
fn healing() -> Option<String> {
    Some("auto_healing_enabled".to_owned())
}

/// Magnum is slow on a busy cloud.
fn timeout() -> SignedDuration {
    SignedDuration::from_secs(60)
}

pub struct MagnumCloud {
    name: String,
    cluster: String,
    obey_label: Option<String>,
    keystone: KeystoneClient,
}

impl MagnumCloud {
    pub fn new(
        name: String,
        settings: OpenStackSettings,
        secret: Secret<String>,
        authorities: Option<&[u8]>,
    ) -> Result<Self, CloudError> {
        Ok(Self {
            keystone: KeystoneClient::new(&settings, &secret, authorities)?,
            name,
            cluster: settings.cluster,
            obey_label: settings.obey_label,
        })
    }

    /// The node itself says which server it is on, so Nova is asked whether that server has the node's name.
    async fn server(&self, machine: &CloudMachine) -> Result<Option<nova::NovaServer>, CloudError> {
        let server = nova::server(&self.keystone, &server_id(machine)?).await?;
        match server {
            Some(server) if !server.is_of(&machine.node) => Err(CloudError::Unknown {
                node: machine.node.clone(),
                why: format!(
                    "the node reports server ID {}, but that server is named {}",
                    server.id, server.name
                ),
            }),
            server => Ok(server),
        }
    }
}

/// From `openstack:///ID` or `openstack://REGION/ID`; else from the machine's id, which Nova gives to its servers as theirs.
fn server_id(machine: &CloudMachine) -> Result<String, CloudError> {
    let provider = machine.provider_id.as_deref();
    let provider = provider.and_then(|id| id.strip_prefix("openstack://")?.rsplit('/').next());
    let id = provider
        .and_then(uuid)
        .or_else(|| uuid(machine.machine_id.as_deref()?));
    id.ok_or_else(|| CloudError::Unknown {
        node: machine.node.clone(),
        why: "neither its providerID nor its machineID contains a server ID".to_owned(),
    })
}

/// 32 digits, with or without dashes, as Nova writes them.
fn uuid(text: &str) -> Option<String> {
    let digits: String = text
        .trim()
        .chars()
        .filter(|letter| *letter != '-')
        .collect();
    let digits = digits.to_ascii_lowercase();
    if digits.len() != 32 || !digits.bytes().all(|digit| digit.is_ascii_hexdigit()) {
        return None;
    }
    let parts = [
        &digits[..8],
        &digits[8..12],
        &digits[12..16],
        &digits[16..20],
        &digits[20..],
    ];
    Some(parts.join("-"))
}

fn is_true(label: Option<&Value>) -> bool {
    match label {
        Some(Value::Bool(value)) => *value,
        Some(Value::String(text)) => {
            matches!(text.to_ascii_lowercase().as_str(), "true" | "t" | "1")
        }
        _ => false,
    }
}

impl MagnumCloud {
    async fn require_server(&self, machine: &CloudMachine) -> Result<nova::NovaServer, CloudError> {
        self.server(machine)
            .await?
            .ok_or_else(|| CloudError::Unknown {
                node: machine.node.clone(),
                why: "its server no longer exists".to_owned(),
            })
    }
}

impl PowerControl for MagnumCloud {
    /// Nova first gives a hung guest 60 s to shut down: its setting `shutdown_timeout`.
    fn switch_limit(&self) -> std::time::Duration {
        std::time::Duration::from_mins(3)
    }

    fn name(&self) -> &str {
        &self.name
    }

    fn power<'a>(
        &'a self,
        machine: &'a CloudMachine,
    ) -> BoxFuture<'a, Result<PowerState, CloudError>> {
        Box::pin(async { Ok(nova::power(self.server(machine).await?.as_ref())) })
    }

    fn set_power<'a>(
        &'a self,
        machine: &'a CloudMachine,
        is_on: bool,
    ) -> BoxFuture<'a, Result<(), CloudError>> {
        Box::pin(async move {
            let server = self.require_server(machine).await?;
            if is_on {
                nova::start(&self.keystone, &server).await
            } else {
                nova::stop(&self.keystone, &server).await
            }
        })
    }
}

impl CloudProvider for MagnumCloud {
    fn blocking_reason(&self) -> BoxFuture<'_, Result<Option<String>, CloudError>> {
        Box::pin(async {
            let cluster = magnum::cluster(&self.keystone, &self.cluster).await?;
            if !cluster.status.ends_with("_COMPLETE") {
                return Ok(Some(format!("Magnum reports {}", cluster.status)));
            }
            if let Some(label) = &self.obey_label
                && !is_true(cluster.labels.get(label))
            {
                return Ok(Some(format!(
                    "the Magnum cluster label {label} is not set to true"
                )));
            }
            let stack = heat::stack(&self.keystone, &cluster.stack_id).await?;
            let closed = matches!(
                stack.status.as_str(),
                "UPDATE_IN_PROGRESS" | "UPDATE_FAILED"
            );
            Ok(closed.then(|| format!("Heat reports {}", stack.status)))
        })
    }

    fn reboot<'a>(&'a self, machine: &'a CloudMachine) -> BoxFuture<'a, Result<(), CloudError>> {
        Box::pin(async {
            let server = self.require_server(machine).await?;
            nova::reboot(&self.keystone, &server).await
        })
    }

    fn replace<'a>(
        &'a self,
        machine: &'a CloudMachine,
        ticket: Option<&'a Value>,
    ) -> BoxFuture<'a, Result<ReplacementProgress, CloudError>> {
        Box::pin(async move {
            // Later calls know the server, also when the node is gone.
            if ticket.is_none_or(Value::is_null) {
                self.server(machine).await?;
            }
            let (server, control_plane) = (server_id(machine), machine.control_plane);
            let came =
                replace::replace(&self.keystone, &self.cluster, server, control_plane, ticket);
            retry_if_transient(ticket, came.await)
        })
    }

    fn report(&self, unhealthy: BTreeMap<String, String>) -> BoxFuture<'_, Result<(), CloudError>> {
        Box::pin(async move {
            let cluster = magnum::cluster(&self.keystone, &self.cluster).await?;
            // While it changes, Magnum takes no other change; the next report tells the same.
            if !cluster.status.ends_with("_COMPLETE") {
                return Ok(());
            }
            magnum::report(&self.keystone, &cluster, &unhealthy).await
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_server_is_known_by_either_id() {
        let id = "0a1b2c3d-4e5f-6071-8293-a4b5c6d7e8f9";
        let machine = |provider: Option<&str>, machine: Option<&str>| CloudMachine {
            provider_id: provider.map(ToOwned::to_owned),
            machine_id: machine.map(ToOwned::to_owned),
            ..CloudMachine::default()
        };
        let known = [
            machine(Some(&format!("openstack:///{id}")), None),
            machine(
                Some(&format!("openstack://RegionOne/{id}")),
                Some("ffffffffffffffffffffffffffffffff"),
            ),
            machine(None, Some("0A1B2C3D4E5F60718293A4B5C6D7E8F9")),
        ];
        for machine in known {
            assert_eq!(server_id(&machine).unwrap(), id);
        }
        for machine in [
            machine(None, None),
            machine(Some("openstack:///"), Some("1234")),
        ] {
            assert!(server_id(&machine).is_err());
        }
    }
}
