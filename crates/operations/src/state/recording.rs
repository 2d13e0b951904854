//! A cluster's state in a file: the part of `doctor --report` from which plans can be made.
//!
//! The file may come from a stranger. Its text is never rendered as a template, and the site that is
//! made from it can't connect to any host.

use super::known::Known;
use super::{ClusterState, StateReader};
use crate::engine::cluster_site::ClusterSite;
use crate::engine::host_addresses::ObservedAddress;
use crate::engine::host_variables::HostVariables;
use crate::engine::variables::{self, Variable};
use crate::engine::{StepFailure, groups};
use crate::facts::fence;
use kopsrun_cluster::{ClusterView, MemberHealth};
use kopsrun_language::inventory::Inventory;
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The only variables whose values are recorded.
const ADDRESS_VARIABLES: [Variable<String>; 8] = [
    variables::IP,
    variables::ACCESS_IP,
    variables::IP6,
    variables::ACCESS_IP6,
    variables::ANSIBLE_HOST,
    variables::ETCD_ADDRESS,
    variables::ETCD_ACCESS_ADDRESS,
    variables::ETCD_MEMBER_NAME,
];

/// An observed state, and as much of the inventory as plans read.
#[derive(Debug, Serialize, Deserialize)]
pub struct StateRecording {
    /// The hosts of the groups that give a role, in the order of the inventory.
    groups: BTreeMap<String, Vec<String>>,
    hosts: BTreeMap<String, RecordedHost>,
    pub(crate) state: ClusterState,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
struct RecordedHost {
    /// The values of [`ADDRESS_VARIABLES`], by name.
    variables: BTreeMap<String, String>,
    observed: ObservedAddress,
    /// A stand-in for the variable `fence`, which may have a password. It is the name of the first
    /// host that has the same device.
    fence_device: Option<String>,
}

impl StateRecording {
    pub(crate) fn new(site: &ClusterSite, reader: StateReader<'_>) -> Self {
        let groups = [
            (groups::CONTROL_PLANE[0], groups::control_plane_hosts(site)),
            (groups::WORKERS[0], groups::workers(site)),
            (groups::ETCD, groups::etcd_hosts(site)),
        ];

        let shared_devices = fence::list_shared_devices(site);
        let mut hosts = BTreeMap::new();
        for host in site.inventory.hosts() {
            let host = host.to_string();
            let sharing = shared_devices.iter().find(|hosts| hosts.contains(&host));
            let device = sharing.map_or(&host, |hosts| &hosts[0]);
            let recorded = RecordedHost {
                variables: read_address_variables(site, &host),
                observed: site.observed_address(&host),
                fence_device: fence::has_device(site, &host).then(|| device.clone()),
            };
            hosts.insert(host, recorded);
        }

        let mut state = reader.into_state();
        // Single nodes are not read once all nodes are.
        if let Known::Read(nodes) = &mut state.nodes {
            nodes.hide_cordon_authors();
        }
        Self {
            groups: groups.map(|(name, hosts)| (name.to_owned(), hosts)).into(),
            hosts,
            state,
        }
    }

    /// Returns `site` with the recorded inventory in place of its own.
    ///
    /// # Errors
    /// A group names a host that is not recorded.
    pub fn to_site(&self, site: &ClusterSite) -> Result<ClusterSite, StepFailure> {
        let inventory = Arc::new(self.build_inventory().map_err(StepFailure::new)?);
        let hosts = self.hosts.clone();
        let read_variable = move |host: &str, name: &str| {
            Ok(hosts.get(host).and_then(|host| {
                if name == variables::FENCE.name() {
                    let device = host.fence_device.as_ref();
                    device.map(|device| json!({ "device": device }))
                } else {
                    host.variables.get(name).map(|value| json!(value))
                }
            }))
        };

        let mut site = ClusterSite {
            inventory: Arc::clone(&inventory),
            variables: HostVariables::new(Arc::new(read_variable)),
            target: Arc::new(|_| Err(StepFailure::new("a report leads to no host"))),
            kubeconfig: None,
            ..site.clone()
        };
        site.request.inventory = inventory;
        for (name, host) in &self.hosts {
            site.record_address(name, host.observed);
        }
        Ok(site)
    }

    fn build_inventory(&self) -> Result<Inventory, String> {
        let mut inventory = Inventory::default();
        for host in self.hosts.keys() {
            let added = inventory.add_host(host, Default::default());
            added.map_err(|fault| fault.message)?;
        }
        for (group, hosts) in &self.groups {
            for host in hosts {
                let added = inventory.add_to_group(group, host);
                added.map_err(|fault| fault.message)?;
            }
        }
        Ok(inventory)
    }
}

/// Leaves out a value that is neither a name nor an IP address, such as `user:password@host`.
fn read_address_variables(site: &ClusterSite, host: &str) -> BTreeMap<String, String> {
    let is_name = |text: &str| {
        text.chars()
            .all(|c| c.is_ascii_alphanumeric() || "-._".contains(c))
    };

    let mut values = BTreeMap::new();
    for variable in ADDRESS_VARIABLES {
        if let Ok(Some(value)) = site.variable(host, variable)
            && (is_name(&value) || value.parse::<std::net::IpAddr>().is_ok())
        {
            values.insert(variable.name().to_owned(), value);
        }
    }
    values
}

/// The members of an etcd cluster. It is recorded as an [`EtcdViewRecord`].
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(from = "EtcdViewRecord", into = "EtcdViewRecord")]
pub(super) struct EtcdView(pub(super) ClusterView);

#[derive(Serialize, Deserialize)]
struct EtcdViewRecord {
    view: ClusterView,
    /// The JSON of a view leaves this out, but hosts are matched with members by it.
    configured_on: BTreeMap<String, u64>,
}

impl From<EtcdView> for EtcdViewRecord {
    fn from(EtcdView(mut view): EtcdView) -> Self {
        for member in &mut view.members {
            // The reason may quote a login or the options of SSH.
            if let MemberHealth::Sick { reason } = &mut member.health {
                "the reason is not recorded".clone_into(reason);
            }
        }
        Self {
            configured_on: std::mem::take(&mut view.configured_on),
            view,
        }
    }
}

impl From<EtcdViewRecord> for EtcdView {
    fn from(record: EtcdViewRecord) -> Self {
        Self(ClusterView {
            configured_on: record.configured_on,
            ..record.view
        })
    }
}
