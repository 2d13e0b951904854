//! Reads the facts for an upgrade: versions, zones, the etcd leader, and what runs on the selected
//! nodes. Changes nothing.

use super::UpgradeOptions;
use super::kubernetes_change::UpgradeTarget;
use super::plan::{ObservedNode, UpgradeFacts, UpgradePlan};
use super::removed_apis;
use crate::engine::StepFailure;
use crate::engine::cluster_site::ClusterSite;
use crate::engine::groups;
use crate::facts::addresses;
use crate::facts::concurrent_maintenance;
use crate::facts::etcd::host_members::find_member_host;
use crate::facts::etcd::status;
use crate::facts::node::{self, api};
use crate::steps::drain;
use crate::steps::maintenance_cordon;
use crate::steps::provisioner::NodeProvisioner;
use crate::steps::readiness;
use crate::steps::rolling::AT_ONCE;
use crate::steps::rolling::RollingTarget;
use futures::stream::{self, StreamExt, TryStreamExt};
use kopsrun_cluster::ReleaseVersion;
use kopsrun_cluster::kube::{KubeClient, Node, is_ready};
use std::collections::{BTreeMap, BTreeSet};

pub(super) async fn facts(
    site: &ClusterSite,
    kube: &KubeClient,
    options: &UpgradeOptions,
) -> Result<UpgradeFacts, StepFailure> {
    let all = addresses::list_nodes(site, kube).await?;
    let (etcd, leader) = etcd(site).await;
    let control_plane_hosts = groups::control_plane_hosts(site);

    let hosts = site.inventory.hosts();
    let hosts = hosts.iter().map(ToString::to_string);
    let hosts: Vec<(String, &str)> = hosts
        .filter_map(|host| {
            let node = node::find(site, &all, &host)?;
            Some((host, node::name(node)))
        })
        .collect();

    let observe = |node| {
        let host = hosts.iter().find(|(_, name)| *name == node::name(node));
        let host = host.map_or_else(String::new, |(host, _)| host.clone());
        let plane = control_plane_hosts.contains(&host);
        let leads = leader.as_ref() == Some(&host);
        async move {
            let server = if plane {
                server(site, &host).await
            } else {
                None
            };
            let seen = observe_node(node, host, options)?;
            if seen.chosen {
                node::check_inventory_groups(site, node, &seen.host)?;
            }
            Ok::<_, StepFailure>(ObservedNode {
                plane,
                leads,
                fit: seen.fit && (!plane || server.is_some()),
                // If the API server can't be asked, assume the version of the kubelet, which is
                // never newer than its API server.
                server: server.or_else(|| plane.then_some(seen.kubelet)),
                ..seen
            })
        }
    };

    let observations = stream::iter(&all).map(observe).buffered(AT_ONCE);
    Ok(UpgradeFacts {
        nodes: observations.try_collect().await?,
        etcd,
        is_begun: maintenance_cordon::has_half_done_node(site, &all),
        others_at_work: concurrent_maintenance::find_maintenance(kube, &all).await?,
    })
}

/// Returns the version of the API server on this host, or `None` if it can't be read.
pub(super) async fn server(site: &ClusterSite, host: &str) -> Option<ReleaseVersion> {
    let version = api::connect_control_plane(site, host)
        .await
        .ok()?
        .version()
        .await
        .ok()?;
    ReleaseVersion::parse(&version)
}

/// Returns a note for each API that clients still use and that version `to` no longer serves. Asks
/// all API servers, because each knows only the requests that it has received.
pub(super) async fn removed_api_usage(site: &ClusterSite, to: ReleaseVersion) -> Vec<String> {
    let control_plane_hosts = groups::control_plane_hosts(site);
    let reads = control_plane_hosts.iter().map(|host| async move {
        let metrics = api::connect_control_plane(site, host)
            .await
            .ok()?
            .metrics()
            .await
            .ok()?;
        Some(removed_apis::parse_removed_apis(&metrics, to))
    });
    let results = futures::future::join_all(reads).await;
    let removed: BTreeSet<String> = results.into_iter().flatten().flatten().collect();
    let describe =
        |what| format!("a client still uses the API {what}, which v{to} no longer serves");
    removed.into_iter().map(describe).collect()
}

fn observe_node(
    node: &Node,
    host: String,
    options: &UpgradeOptions,
) -> Result<ObservedNode, StepFailure> {
    let name = node::name(node).to_owned();
    let kubelet = node::parse_kubelet_version(node)?;
    Ok(ObservedNode {
        zone: node::zone(node),
        serves: drain::takes_pods(node),
        chosen: options.rolling.hosts.contains(&host),
        fit: is_ready(node) && !maintenance_cordon::is_held(node),
        name,
        host,
        kubelet,
        ..ObservedNode::default()
    })
}

/// Returns the oldest version among the etcd members, and the host of the leader, where known.
async fn etcd(site: &ClusterSite) -> (Option<ReleaseVersion>, Option<String>) {
    let Ok((etcd, _)) = status::open(site).await else {
        return (None, None);
    };
    let Ok(view) = etcd.cluster_view().await else {
        return (None, None);
    };
    let statuses = view.members.iter().filter_map(|seen| seen.status.as_ref());
    let oldest = statuses
        .filter_map(|s| ReleaseVersion::parse(&s.version))
        .min();
    (
        oldest,
        view.leader.and_then(|id| find_member_host(site, &view, id)),
    )
}

/// Returns the nodes to upgrade, by name, each with its readiness conditions after the upgrade.
pub(super) async fn targets(
    site: &ClusterSite,
    kube: &KubeClient,
    plan: &UpgradePlan,
    selected: &[String],
) -> Result<BTreeMap<String, UpgradeTarget>, StepFailure> {
    let reads = plan.nodes().into_iter().cloned().map(|node| async move {
        let remote = site.host(&node.host).await.map_err(|why| {
            let why = StepFailure::from(why);
            StepFailure::new(format!("{} is unreachable: {}", node.host, why.message)).hint(
                format!(
                    "repair the host, or exclude it: {}",
                    crate::engine::groups::advise_limit(site, selected, &[&node.host])
                ),
            )
        })?;
        let target = UpgradeTarget {
            provisioner: NodeProvisioner::for_upgrade(site, &remote).await?,
            before: node.kubelet,
            node: RollingTarget {
                name: node.name.clone(),
                host: node.host,
                is_node: true,
                plane: node.plane,
                ready: readiness::ReadinessConditions {
                    version: String::new(),
                    drivers: kube.drivers(&node.name).await?,
                    heartbeat: None,
                },
            },
        };
        Ok((node.name, target))
    });
    let reads: Vec<_> = reads.collect();
    stream::iter(reads).buffered(AT_ONCE).try_collect().await
}
