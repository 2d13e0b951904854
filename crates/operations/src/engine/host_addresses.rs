//! The addresses of a host, and which of them counts for which purpose. The orders of precedence are kubespray's.

use crate::engine::StepFailure;
use crate::engine::variables::{self, Variable};
use std::collections::BTreeSet;
use std::net::IpAddr;

/// The addresses and names of one host. Each may be an IP address or a DNS name.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct HostAddresses {
    /// The name in the inventory.
    pub(crate) host: String,
    /// The variable `ip`. Where the inventory has none, the address that was read from the cluster (`facts::addresses`).
    pub(crate) ip: Option<String>,
    pub(crate) access_ip: Option<String>,
    pub(crate) ip6: Option<String>,
    pub(crate) access_ip6: Option<String>,
    pub(crate) ansible_host: Option<String>,
    pub(crate) etcd_address: Option<String>,
    pub(crate) etcd_access_address: Option<String>,
    pub(crate) etcd_member_name: Option<String>,
    /// The address of its Node, if `ip` was read from the cluster. A new machine may have another one by now.
    pub(crate) of_node: Option<String>,
}

/// What the cluster says about a host whose address is not in the inventory.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct ObservedAddress {
    pub(crate) current: Option<IpAddr>,
    pub(crate) of_node: Option<IpAddr>,
}

pub(crate) fn is_ip(text: &str) -> bool {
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
        read: impl Fn(Variable<String>) -> Result<Option<String>, StepFailure>,
    ) -> Result<Self, StepFailure> {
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

    /// Returns whether there is an address for the cluster, not only one for SSH.
    pub(crate) fn has_cluster_address(&self) -> bool {
        let mut own = list_set([&self.ip, &self.access_ip, &self.ip6, &self.access_ip6]);
        own.next().is_some()
    }

    /// The IP address of the host among its peers.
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

    /// The address at which other nodes reach its ports. Never `ansible_host`, which may be a public address where only SSH is open.
    pub fn private(&self) -> Option<&str> {
        list_set([&self.ip, &self.access_ip]).next()
    }

    /// The address or name to which SSH connects.
    pub(crate) fn for_ssh(&self) -> &str {
        self.ansible_host.as_deref().unwrap_or(&self.host)
    }

    /// The address or name at which the controller reaches its ports.
    pub(crate) fn for_controller(&self) -> &str {
        let mut all = list_set([&self.ansible_host, &self.access_ip, &self.ip]);
        all.next().unwrap_or(&self.host)
    }

    /// The IP addresses that its etcd member may have. That of SSH counts only without others: it may be a bastion's or a load balancer's.
    pub(crate) fn for_etcd(&self) -> BTreeSet<String> {
        let own = [
            &self.etcd_access_address,
            &self.etcd_address,
            &self.access_ip,
            &self.ip,
        ];
        let mut addresses: Vec<&str> = list_set(own).filter(|text| is_ip(text)).collect();
        if addresses.is_empty() {
            addresses.extend(self.ansible_host.as_deref().filter(|text| is_ip(text)));
        }
        addresses.into_iter().map(str::to_owned).collect()
    }

    /// One entry for each kind of address, the host's name last. Two hosts have the same kind at the same index, so a setting of one can be
    /// rewritten for the other.
    pub(crate) fn by_kind(&self) -> Vec<Option<&str>> {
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

    /// [`Self::by_kind`], after the addresses that only etcd uses.
    pub(crate) fn by_kind_for_etcd(&self) -> Vec<Option<&str>> {
        let own = [
            self.etcd_access_address.as_deref(),
            self.etcd_address.as_deref(),
        ];
        own.into_iter().chain(self.by_kind()).collect()
    }

    /// All its addresses and names, but those that only etcd uses.
    pub(crate) fn all(&self) -> impl Iterator<Item = &str> {
        self.by_kind().into_iter().flatten()
    }
}
