//! The fence device that switches a host's power, and the check that it controls the right machine.

use crate::node;
use kopsrun_cluster::kube::{Node, labels, machine_id, provider_id, system_info, taints};
use kopsrun_power::clouds::CloudMachine;
use kopsrun_power::{CloudError, FenceDevice, PowerState, is_same_uuid};
use kopsrun_step_engine::OperationError;
use kopsrun_step_engine::cluster_site::{ClusterSite, LinkFailure};
use kopsrun_step_engine::hint::suggest_command;
use kopsrun_step_engine::variables::FENCE;
use serde::{Deserialize, Serialize};
use serde_json::Value as Json;

/// The taint that makes Kubernetes delete the pods and detach the volumes of a NotReady node
/// (<https://kep.k8s.io/2268>).
pub const OUT_OF_SERVICE: &str = "node.kubernetes.io/out-of-service";

pub struct HostPower {
    pub host: String,
    device: FenceDevice,
    machine: CloudMachine,
    /// The machine's system UUID, as the kubelet reports it.
    node_uuid: Option<String>,
}

/// The report of a fence device about the machine that it controls.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct DeviceReading {
    pub name: String,
    /// True if the UUIDs of device and node match. False if one of them has none.
    pub is_identified: bool,
    pub power: PowerState,
}

/// The answer of a fence device. It has no tag, so a report has a [`DeviceReading`] as it is.
#[derive(Serialize, Deserialize)]
#[serde(untagged)]
pub enum DeviceAnswer {
    Reading(DeviceReading),
    OtherMachine(UuidMismatch),
}

/// The proof that a host's fence device controls another machine.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct UuidMismatch {
    host: String,
    device: String,
    found: String,
    expected: String,
}

impl From<UuidMismatch> for OperationError {
    fn from(mismatch: UuidMismatch) -> Self {
        let UuidMismatch {
            host,
            device,
            found,
            expected,
        } = mismatch;
        Self::new(format!("{host}: {device} belongs to another machine: its UUID is {found}, but {host} has {expected}"))
            .hint("correct the address in `fence`")
            .hint("if the address is right and the kubelet reports a wrong UUID, put the machine's UUID into `fence`, with the key: uuid")
    }
}

fn read_variable(site: &ClusterSite, host: &str) -> Result<Option<Json>, OperationError> {
    if !site.inventory.has_host(host) {
        return Ok(None);
    }
    site.variable(host, FENCE)
}

/// Returns whether the host has the variable `fence`. An invalid one counts too: the code that uses
/// it reports the error.
pub fn has_device(site: &ClusterSite, host: &str) -> bool {
    read_variable(site, host) != Ok(None)
}

/// Returns the groups of hosts whose `fence` settings lead to the same machine. Cloud settings are
/// skipped, because a cloud identifies each machine itself.
pub fn list_shared_devices(site: &ClusterSite) -> Vec<Vec<String>> {
    let mut by_device = std::collections::BTreeMap::<_, Vec<_>>::new();
    for host in site.inventory.hosts().iter() {
        if let Ok(Some(mut fence)) = read_variable(site, host)
            && fence.get("cloud").is_none()
        {
            fence.sort_all_objects();
            by_device
                .entry(fence.get("redfish").unwrap_or(&fence).to_string())
                .or_default()
                .push(host.to_string());
        }
    }
    by_device
        .into_values()
        .filter(|hosts| hosts.len() > 1)
        .collect()
}

pub fn describe_shared_device(hosts: &[String]) -> OperationError {
    OperationError::new(format!(
        "`fence` leads to the same machine for {}",
        kopsrun_step_engine::wording::list_some(hosts)
    ))
    .hint("give each host its own address or plug in the inventory")
}

pub fn is_out_of_service(node: &Node) -> bool {
    taints(node).iter().any(|taint| taint.key == OUT_OF_SERVICE)
}

/// Returns the data that a cloud needs to find the machine of a node.
pub fn describe_machine(node: &Node) -> CloudMachine {
    CloudMachine {
        node: node::name(node).to_owned(),
        provider_id: provider_id(node).use_with_cross_check().map(str::to_owned),
        machine_id: machine_id(node).use_with_cross_check().map(str::to_owned),
        addresses: node::addresses(node)
            .use_with_cross_check()
            .map(str::to_owned)
            .collect(),
        control_plane: node::is_control_plane(node),
        labels: labels(node).use_with_cross_check().clone(),
    }
}

impl HostPower {
    /// Reads the host's `fence` without contacting the device. Returns `None` if it is not set.
    pub fn from_inventory(
        site: &ClusterSite,
        host: &str,
        node: Option<&Node>,
    ) -> Result<Option<Self>, OperationError> {
        let Some(fence) = read_variable(site, host)? else {
            return Ok(None);
        };

        let resolve_path = |path: &str| site.resolve_path(host, path);
        let device = FenceDevice::open(&fence, &resolve_path).map_err(|why| {
            OperationError::new(format!("{host}: the variable `fence` is wrong: {why}")).hint(
                suggest_command(
                    "fix it in the inventory; for examples",
                    "kopsrun node fence --help",
                ),
            )
        })?;

        let info = node.and_then(|node| system_info(node).use_with_cross_check());
        let without_node = || CloudMachine {
            node: host.to_owned(),
            ..CloudMachine::default()
        };
        Ok(Some(Self {
            host: host.to_owned(),
            device,
            machine: node.map_or_else(without_node, describe_machine),
            node_uuid: info.map(|info| info.system_uuid.clone()),
        }))
    }

    /// Like [`Self::from_inventory`], but a host without `fence` is an error.
    pub fn require(
        site: &ClusterSite,
        host: &str,
        node: Option<&Node>,
    ) -> Result<Self, OperationError> {
        Self::from_inventory(site, host, node)?.ok_or_else(|| {
            OperationError::new(format!("{host} has no variable `fence` in the inventory"))
                .hint(suggest_command("for examples", "kopsrun node fence --help"))
        })
    }

    /// Asks the device for the machine's UUID and state.
    pub async fn read_device(&self) -> Result<DeviceAnswer, OperationError> {
        Ok(match self.compare_uuid(self.read_uuid().await?) {
            Ok(is_identified) => DeviceAnswer::Reading(DeviceReading {
                name: self.device_name().to_owned(),
                is_identified,
                power: self.read_state().await?,
            }),
            Err(mismatch) => DeviceAnswer::OtherMachine(mismatch),
        })
    }

    pub fn switch_limit(&self) -> std::time::Duration {
        self.device.control.switch_limit()
    }

    pub fn device_name(&self) -> &str {
        self.device.control.name()
    }

    fn describe_error(&self, error: &CloudError) -> OperationError {
        let failure = OperationError::new(format!(
            "{}: its fence device {} failed: {error}",
            self.host,
            self.device_name()
        ));
        match &failure.message {
            text if text.contains("certificate") => {
                failure.hint("name the CA of the device's certificate in `fence`, with the key: ca")
            }
            text if text.contains("No such file") => {
                failure.hint("install the agent on the controller: apt-get install fence-agents")
            }
            _ => failure,
        }
    }

    pub async fn read_state(&self) -> Result<PowerState, OperationError> {
        self.device
            .control
            .power(&self.machine)
            .await
            .map_err(|error| self.describe_error(&error))
    }

    pub async fn set_power(&self, is_on: bool) -> Result<(), OperationError> {
        self.device
            .control
            .set_power(&self.machine, is_on)
            .await
            .map_err(|error| self.describe_error(&error))
    }

    /// Returns the UUID of the device's machine, or `None` if the device tells none.
    pub async fn read_uuid(&self) -> Result<Option<String>, OperationError> {
        self.device
            .control
            .read_uuid()
            .await
            .map_err(|error| self.describe_error(&error))
    }

    /// Checks that `found`, the result of [`Self::read_uuid`], is the UUID of the host's machine.
    /// Returns false if the device or the node has no UUID to compare.
    pub fn compare_uuid(&self, found: Option<String>) -> Result<bool, UuidMismatch> {
        // If a UUID is configured, a device that reports none counts as another machine.
        let found = found.or_else(|| self.device.uuid.as_ref().map(|_| "none".to_owned()));

        match found.zip(self.device.uuid.as_ref().or(self.node_uuid.as_ref())) {
            None => Ok(false),
            Some((found, expected)) if is_same_uuid(&found, expected) => Ok(true),
            Some((found, expected)) => Err(UuidMismatch {
                host: self.host.clone(),
                device: self.device_name().to_owned(),
                found,
                expected: format!("{expected:.40}"),
            }),
        }
    }
}

pub fn describe_state(state: &PowerState) -> &str {
    match state {
        PowerState::Running => "on",
        PowerState::Stopped => "off",
        PowerState::Missing => "not found",
        PowerState::Changing(word) => word,
    }
}

/// Returns false only if the host is down for SSH. A rejected key or a changed host key is no
/// reason to consider a machine dead.
pub async fn has_running_sshd(site: &ClusterSite, host: &str) -> bool {
    !matches!(site.host(host).await, Err(LinkFailure::Link(error)) if error.is_down())
}

#[cfg(test)]
mod tests {
    use super::*;
    use kopsrun_step_engine::test_cluster::TestCluster;

    #[test]
    fn a_missing_or_wrong_fence_variable_is_refused() {
        let cluster = TestCluster::with_inventory("[kube_node]\nnode4\nnode5 fence=redfish\n");
        let refuse = |host: &str| {
            let power = HostPower::require(&cluster.cx.site, host, None);
            power.map(drop).expect_err(host).message
        };

        assert_eq!(
            refuse("node4"),
            "node4 has no variable `fence` in the inventory"
        );
        assert!(
            refuse("node5")
                .starts_with("node5: the variable `fence` is wrong: it must be a mapping")
        );
    }
}
