//! Applies the checks of an upgrade that need no new software to the next minor version. No I/O.

use super::kubernetes_change::UpgradeTarget;
use super::{UpgradeOptions, add_ons, check_requirements, collect_facts, plan};
use kopsrun_cluster::ReleaseVersion;
use kopsrun_state::{ClusterState, PlanChecks, PlanOutcome, PlanResult};
use kopsrun_step_engine::OperationError;
use kopsrun_step_engine::cluster_site::ClusterSite;
use kopsrun_steps::provisioner::NodeProvisioner;
use std::collections::BTreeMap;

#[derive(Clone)]
pub struct UpgradeForecast {
    /// The first release of the next minor version, or the release of an unfinished upgrade.
    pub to: ReleaseVersion,
    /// The reason why the upgrade would be refused, if there is one.
    pub obstacle: Option<OperationError>,
    /// The reason why only the versions were checked, if the machines were not.
    pub unchecked: Option<OperationError>,
    /// A sentence for each API that is in use, and that the version no longer serves.
    pub removed_apis: Vec<String>,
}

/// Checks the versions of all nodes and of etcd, the add-ons, and the machines of `hosts`. Returns
/// `None` if no control-plane host is a node.
pub fn forecast_upgrade(
    site: &ClusterSite,
    hosts: Vec<String>,
    state: &ClusterState,
) -> PlanResult<Option<UpgradeForecast>> {
    let mut options = UpgradeOptions::default();
    options.rolling.hosts = hosts;
    let facts = collect_facts::describe_cluster(site, &options, state)?;
    let servers: Vec<_> = facts.nodes.iter().filter_map(|node| node.server).collect();
    let Some(to) = choose_next_version(&servers) else {
        return Ok(None);
    };

    let removed_apis = check_requirements::describe_removed_apis(site, to, state);
    let mut forecast = UpgradeForecast {
        to,
        obstacle: None,
        unchecked: None,
        removed_apis: Vec::new(),
    };
    let planned = state.compute_once(&["next_upgrade_plan"], || plan(&facts, to, &options));
    if planned.is_err()
        && let Some(node) = facts.nodes.iter().find(|node| node.is_server_assumed)
    {
        let why = format!("the version of the API server on {} is unknown", node.host);
        return Err(OperationError::new(why).into());
    }

    let etcd_version = plan::check_etcd_version(&facts, to, &options).attempt()?;
    match planned.and_then(|plan| etcd_version.map(|_| plan)) {
        Err(why) => forecast.obstacle = Some(why),
        // Many inventories name a source of the new programs only on the day of the upgrade.
        Ok(plan) => {
            match collect_facts::find_targets(site, &plan, &options.rolling, state).attempt()? {
                Err(why) => forecast.unchecked = Some(why),
                Ok(targets) => {
                    forecast.obstacle = check_targets(site, &targets, to, state).attempt()?.err();
                }
            }
        }
    }
    forecast.removed_apis = removed_apis?;
    Ok(Some(forecast))
}

fn choose_next_version(servers: &[ReleaseVersion]) -> Option<ReleaseVersion> {
    let newest = *servers.iter().max()?;
    if servers.iter().any(|server| server.minor < newest.minor) {
        return Some(newest);
    }
    Some(ReleaseVersion {
        minor: newest.minor.saturating_add(1),
        patch: 0,
        ..newest
    })
}

fn check_targets(
    site: &ClusterSite,
    targets: &BTreeMap<String, UpgradeTarget>,
    to: ReleaseVersion,
    state: &ClusterState,
) -> PlanResult<()> {
    let machines = check_requirements::check(site, targets, &[to], state);
    let mut checks = PlanChecks::default().and(&machines);
    let mut servers = targets
        .values()
        .filter(|target| target.node.is_control_plane);
    if servers.any(|target| target.provisioner == NodeProvisioner::Kubeadm) {
        checks = checks.and(&add_ons::check(to, false, state));
    }
    checks.finish()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unfinished_upgrade_comes_before_the_next_one() {
        let choose = |servers: [&str; 2]| {
            choose_next_version(
                &servers.map(|text| ReleaseVersion::parse(text).expect("a version")),
            )
        };

        assert_eq!(
            choose(["1.33.4", "1.34.3"]),
            ReleaseVersion::parse("1.34.3")
        );
        assert_eq!(
            choose(["1.34.1", "1.34.3"]),
            ReleaseVersion::parse("1.35.0")
        );
    }
}
