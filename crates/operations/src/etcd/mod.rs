//! Members of etcd: look at them, change them, start, restore and recover them.

pub(crate) mod corruption;
pub(crate) mod etcd_service;
pub mod members;
pub(crate) mod membership;
pub mod recover;
pub mod restore_etcd;
pub(crate) mod separate_planes;
pub mod snapshot;
pub mod start_all;
pub mod status;
pub(crate) mod stored_data;
pub(crate) mod update_apiservers;
pub mod upgrade;

use crate::engine::cluster_site::ClusterSite;

/// The group of the inventory whose hosts run etcd.
pub const GROUP: &str = "etcd";

/// By the inventory.
pub(crate) fn is_member(site: &ClusterSite, host: &str) -> bool {
    let group = site.inventory.group_hosts(GROUP).unwrap_or_default();
    group.iter().any(|member| member.as_ref() == host)
}
