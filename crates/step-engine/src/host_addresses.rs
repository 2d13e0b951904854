//! The addresses of a host, and which of them is used for which purpose. The orders of precedence
//! are those of kubespray.

use crate::OperationError;
use crate::variables::{self, Variable};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::net::IpAddr;

/// The addresses and names of one host. Each may be an IP address or a DNS name.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct HostAddresses {
    /// The name in the inventory.
    pub host: String,
    /// The variable `ip`. If the inventory has no cluster address, the address that was read from
    /// the cluster (see `facts::addresses`).
    pub ip: Option<String>,
    pub(crate) access_ip: Option<String>,
    pub ip6: Option<String>,
    pub(crate) access_ip6: Option<String>,
    pub ansible_host: Option<String>,
    pub(crate) etcd_address: Option<String>,
    pub(crate) etcd_access_address: Option<String>,
    pub etcd_member_name: Option<String>,
    /// The address in the host's Node object, if `ip` was read from the cluster. A new machine may
    /// have another address by now.
    pub of_node: Option<String>,
}

/// The addresses that were read from the cluster for a host that has none in the inventory.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ObservedAddress {
    pub current: Option<IpAddr>,
    pub of_node: Option<IpAddr>,
}

pub fn is_ip(text: &str) -> bool {
    text.parse::<IpAddr>().is_ok()
}

fn list_set<'a>(
    values: impl IntoIterator<Item = &'a Option<String>>,
) -> impl Iterator<Item = &'a str> {
    values.into_iter().filter_map(Option::as_deref)
}

impl HostAddresses {
    pub(super) fn read(
        host: &str,
        read: impl Fn(Variable<String>) -> Result<Option<String>, OperationError>,
    ) -> Result<Self, OperationError> {
        Ok(Self {
            host: host.to_owned(),
            ip: read(variables::IP)?,
            access_ip: read(variables::ACCESS_IP)?,
            ip6: read(variables::IP6)?,
            access_ip6: read(variables::ACCESS_IP6)?,
            ansible_host: read(variables::ANSIBLE_HOST)?,
            etcd_address: read(variables::ETCD_ADDRESS)?,
            etcd_access_address: read(variables::ETCD_ACCESS_ADDRESS)?,
            etcd_member_name: read(variables::ETCD_MEMBER_NAME)?,
            of_node: None,
        })
    }

    /// Returns true if the host has an address for cluster traffic, not only one for SSH.
    pub fn has_cluster_address(&self) -> bool {
        let mut addresses = list_set([&self.ip, &self.access_ip, &self.ip6, &self.access_ip6]);
        addresses.next().is_some()
    }

    /// Returns the IP address of the host within the cluster, or `None` if it has only DNS names.
    pub fn in_cluster(&self) -> Option<String> {
        let all = [
            &self.ip,
            &self.access_ip,
            &self.ansible_host,
            &self.ip6,
            &self.access_ip6,
        ];
        let mut all = list_set(all).chain([self.host.as_str()]);
        all.find(|text| is_ip(text)).map(str::to_owned)
    }

    /// Returns the address at which other nodes reach the host's ports. This is never
    /// `ansible_host`, which may be a public address where only SSH is open.
    pub fn private(&self) -> Option<&str> {
        list_set([&self.ip, &self.access_ip]).next()
    }

    /// Returns the address or name to which SSH connects.
    pub fn for_ssh(&self) -> &str {
        self.ansible_host.as_deref().unwrap_or(&self.host)
    }

    /// Returns the address or name at which the controller reaches the host's ports.
    pub fn for_controller(&self) -> &str {
        let mut all = list_set([&self.ansible_host, &self.access_ip, &self.ip]);
        all.next().unwrap_or(&self.host)
    }

    /// Returns the IP addresses that the host's etcd member may have. The SSH address is used only
    /// if there is no other, because it may belong to a bastion or a load balancer.
    pub fn for_etcd(&self) -> BTreeSet<String> {
        let candidates = [
            &self.etcd_access_address,
            &self.etcd_address,
            &self.access_ip,
            &self.ip,
        ];
        let mut addresses: Vec<&str> = list_set(candidates).filter(|text| is_ip(text)).collect();
        if addresses.is_empty() {
            addresses.extend(self.ansible_host.as_deref().filter(|text| is_ip(text)));
        }
        addresses.into_iter().map(str::to_owned).collect()
    }

    /// Returns one entry for each kind of address, with the host's name last. An index means the
    /// same kind for every host, so a setting of one host can be rewritten for another.
    pub fn by_kind(&self) -> Vec<Option<&str>> {
        let all = [
            &self.access_ip,
            &self.ip,
            &self.access_ip6,
            &self.ip6,
            &self.ansible_host,
        ];
        let all = all.into_iter().map(Option::as_deref);
        all.chain([Some(self.host.as_str())]).collect()
    }

    /// Returns the addresses that only etcd uses, followed by [`Self::by_kind`].
    pub fn by_kind_for_etcd(&self) -> Vec<Option<&str>> {
        let etcd_only = [
            self.etcd_access_address.as_deref(),
            self.etcd_address.as_deref(),
        ];
        etcd_only.into_iter().chain(self.by_kind()).collect()
    }

    /// Returns all addresses and names of the host, except those that only etcd uses.
    pub fn all(&self) -> impl Iterator<Item = &str> {
        self.by_kind().into_iter().flatten()
    }
}
