//! Members of etcd: look at them, change them, start, restore and recover them.

pub(crate) mod corruption;
pub(crate) mod etcd_service;
pub(crate) mod events;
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

use crate::engine::StepFailure;
use crate::engine::cluster_site::ClusterSite;
use futures::future::join_all;
use kopsrun_cluster::RemoteHost;

/// The group of the inventory whose hosts run etcd.
pub const GROUP: &str = "etcd";

/// By the inventory.
pub(crate) fn is_member(site: &ClusterSite, host: &str) -> bool {
    let group = site.inventory.group_hosts(GROUP).unwrap_or_default();
    group.iter().any(|member| member.as_ref() == host)
}

/// The hosts of the group: at least one.
pub(crate) fn list_group(site: &ClusterSite) -> Result<Vec<String>, StepFailure> {
    let group = site.inventory.group_hosts(GROUP).unwrap_or_default();
    if group.is_empty() {
        return Err(StepFailure::new(format!(
            "the inventory has no group '{GROUP}' with hosts in it"
        )));
    }
    Ok(group.iter().map(ToString::to_string).collect())
}

/// The hosts that can be reached, and the others with the reason.
pub(crate) async fn connect_hosts(
    site: &ClusterSite,
    names: Vec<String>,
) -> (Vec<RemoteHost>, Vec<(String, StepFailure)>) {
    let connected = join_all(names.iter().map(|name| site.host(name))).await;
    let (mut remotes, mut unreachable) = (Vec::new(), Vec::new());
    for (name, result) in names.into_iter().zip(connected) {
        match result {
            Ok(remote) => remotes.push(remote),
            Err(why) => unreachable.push((name, why.into())),
        }
    }
    (remotes, unreachable)
}
