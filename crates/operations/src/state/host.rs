//! The observed state of one host of the inventory.

use super::known::Known;
use super::{PlanResult, StateNeed, look_up};
use crate::engine::StepFailure;
use crate::facts::api_route::NodeRoute;
use crate::facts::api_route::virtual_ip::KeepalivedConfig;
use crate::facts::etcd::events;
use crate::facts::fence::DeviceReading;
use crate::facts::{control_plane, machine};
use kopsrun_cluster::etcd::etcd_instance::EtcdInstances;
use kopsrun_cluster::machine::{ComponentKind, ComponentState, LayoutObstacle};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::LazyLock;

/// The facts of one host. The methods of [`ClusterHost`] say what each means.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct ObservedHost {
    pub(super) connection: Known<()>,
    pub(super) machine_id: Known<String>,
    pub(super) addresses: Known<Vec<String>>,
    pub(super) has_kubelet: Known<bool>,
    pub(super) is_of_other_cluster: Known<bool>,
    pub(super) components: Known<HostComponents>,
    pub(super) shared_directories: Known<Vec<String>>,
    /// By path.
    pub(super) has_data: BTreeMap<String, Known<bool>>,
    pub(super) is_api_server_ready: Known<bool>,
    pub(super) can_be_endpoint: Known<bool>,
    pub(super) route: Known<NodeRoute>,
    pub(super) keepalived: Known<Option<KeepalivedConfig>>,
    pub(super) has_virtual_ip_setup: Known<bool>,
    pub(super) fence_device: Known<DeviceReading>,
}

/// A fact of a host that a plan needs, and that has not been read yet.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum HostNeed {
    Connection,
    MachineId,
    Addresses,
    HasKubelet,
    IsOfOtherCluster,
    Components,
    SharedDirectories,
    HasData(BTreeSet<String>),
    IsApiServerReady,
    CanBeEndpoint,
    Route,
    Keepalived,
    HasVirtualIpSetup,
    FenceDevice,
}

/// One host in a [`ClusterState`](super::ClusterState).
#[derive(Clone, Copy)]
pub(crate) struct ClusterHost<'a> {
    pub(crate) name: &'a str,
    state: &'a ObservedHost,
}

impl<'a> ClusterHost<'a> {
    pub(super) fn new(name: &'a str, state: Option<&'a ObservedHost>) -> Self {
        static UNREAD: LazyLock<ObservedHost> = LazyLock::new(ObservedHost::default);
        Self {
            name,
            state: state.unwrap_or(&UNREAD),
        }
    }

    fn need(self, need: HostNeed) -> StateNeed {
        StateNeed::Host(self.name.to_owned(), need)
    }

    /// Returns why SSH doesn't reach the host, or `None` if it does.
    pub(crate) fn why_unreachable(self) -> PlanResult<Option<&'a StepFailure>> {
        let need = self.need(HostNeed::Connection);
        Ok(self.state.connection.attempt(need)?.err())
    }

    /// Returns `/etc/machine-id`, by which Kubernetes identifies the machine of a node.
    pub(crate) fn machine_id(self) -> PlanResult<&'a str> {
        let need = self.need(HostNeed::MachineId);
        Ok(self.state.machine_id.require(need)?)
    }

    /// Returns the IP addresses of all interfaces.
    pub(crate) fn addresses(self) -> PlanResult<&'a [String]> {
        let need = self.need(HostNeed::Addresses);
        Ok(self.state.addresses.require(need)?)
    }

    /// Returns true if a kubelet has left files on the machine.
    pub(crate) fn has_kubelet(self) -> PlanResult<bool> {
        let need = self.need(HostNeed::HasKubelet);
        self.state.has_kubelet.require(need).copied()
    }

    /// Returns true if the kubelet trusts none of this cluster's CAs.
    pub(crate) fn is_of_other_cluster(self) -> PlanResult<bool> {
        let need = self.need(HostNeed::IsOfOtherCluster);
        self.state.is_of_other_cluster.require(need).copied()
    }

    pub(crate) fn components(self) -> PlanResult<&'a HostComponents> {
        self.try_components()?.map_err(|why| why.clone().into())
    }

    /// Returns the components, or the reason why they can't be read.
    pub(crate) fn try_components(self) -> PlanResult<Result<&'a HostComponents, &'a StepFailure>> {
        let need = self.need(HostNeed::Components);
        self.state.components.attempt(need)
    }

    /// Returns the directories of Kubernetes that are on a network file system.
    pub(crate) fn shared_directories(self) -> PlanResult<&'a [String]> {
        let need = self.need(HostNeed::SharedDirectories);
        Ok(self.state.shared_directories.require(need)?)
    }

    /// Returns those of the absolute `paths` that are a file or a directory with content.
    pub(crate) fn list_with_data<'p>(self, paths: &[&'p str]) -> PlanResult<Vec<&'p str>> {
        let need = self.need(HostNeed::HasData(
            paths.iter().map(ToString::to_string).collect(),
        ));

        let mut with_data = Vec::new();
        for path in paths {
            if *look_up(&self.state.has_data, path).require(need.clone())? {
                with_data.push(*path);
            }
        }
        Ok(with_data)
    }

    /// Returns true if the API server on this host says that it is ready. Returns false if it
    /// doesn't, or can't be asked.
    pub(crate) fn is_api_server_ready(self) -> PlanResult<bool> {
        let need = self.need(HostNeed::IsApiServerReady);
        self.state.is_api_server_ready.require(need).copied()
    }

    /// Returns true if the API server is ready at the host's address, and has a certificate for it.
    pub(crate) fn can_be_endpoint(self) -> PlanResult<bool> {
        let need = self.need(HostNeed::CanBeEndpoint);
        self.state.can_be_endpoint.require(need).copied()
    }

    /// Returns the route by which the node reaches an API server, or why it can't be read.
    pub(crate) fn try_route(self) -> PlanResult<Result<&'a NodeRoute, &'a StepFailure>> {
        self.state.route.attempt(self.need(HostNeed::Route))
    }

    /// Returns keepalived's configuration if the host has one, or why that can't be read.
    pub(crate) fn try_keepalived(
        self,
    ) -> PlanResult<Result<Option<&'a KeepalivedConfig>, &'a StepFailure>> {
        let need = self.need(HostNeed::Keepalived);
        Ok(self.state.keepalived.attempt(need)?.map(Option::as_ref))
    }

    /// Returns true if keepalived or kube-vip is set up, whether or not it runs.
    pub(crate) fn has_virtual_ip_setup(self) -> PlanResult<bool> {
        let need = self.need(HostNeed::HasVirtualIpSetup);
        self.state.has_virtual_ip_setup.require(need).copied()
    }

    /// Returns what the host's fence device reports. The nodes must have been read.
    pub(crate) fn fence_device(self) -> PlanResult<&'a DeviceReading> {
        let need = self.need(HostNeed::FenceDevice);
        self.state.fence_device.require(need)
    }
}

/// The components of a machine. Unlike its `MachineModel`, this has no flags, environment or files.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct HostComponents {
    /// The reasons why the step files can't handle the machine as a worker.
    pub(crate) worker_obstacles: Vec<LayoutObstacle>,
    /// The reasons why the step files can't handle the machine as a control-plane node.
    pub(crate) control_plane_obstacles: Vec<LayoutObstacle>,
    pub(crate) runs_api_server: bool,
    /// The `--etcd-servers` with which the API server runs.
    pub(crate) etcd_servers: BTreeSet<String>,
    pub(crate) member: Option<MemberComponent>,
    /// The systemd unit of the member of the etcd for events.
    pub(crate) events_unit: Option<String>,
    pub(crate) kube_proxy_unit: Option<String>,
}

/// The etcd member that is installed on a machine.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct MemberComponent {
    pub(crate) is_running: bool,
    pub(crate) client_urls: Vec<String>,
    /// The systemd unit, or `None` for a static pod.
    pub(crate) unit: Option<String>,
    pub(crate) obstacles: Vec<LayoutObstacle>,
}

impl HostComponents {
    pub(super) fn new(instances: &EtcdInstances) -> Self {
        let model = &instances.machine;
        let unit_of = |state: &ComponentState| state.supervisor.unit().map(str::to_owned);
        let member = instances.member.as_ref().map(|member| MemberComponent {
            is_running: member.state.process.is_some(),
            client_urls: member.settings.client_urls(),
            unit: unit_of(&member.state),
            obstacles: member.obstacles(),
        });

        Self {
            worker_obstacles: machine::list_node_obstacles(model, false),
            control_plane_obstacles: machine::list_node_obstacles(model, true),
            runs_api_server: control_plane::api_address(model).is_some(),
            etcd_servers: control_plane::etcd_servers_of(model),
            member,
            events_unit: events::find_member(instances).and_then(|member| unit_of(&member.state)),
            kube_proxy_unit: model.component(ComponentKind::KubeProxy).and_then(unit_of),
        }
    }
}
