//! Finds the package sources from which a template node can get its packages again.

use crate::proxy;
use kopsrun_cluster::quote;
use kopsrun_step_engine::OperationError;
use kopsrun_step_engine::cluster_site::ClusterSite;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The packages that the sources of a host offer now, among those that were asked for.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct PackageOffers {
    pub packages: BTreeSet<String>,
    /// The paths of these sources and of their keys. They only lead to files that a step copies, so
    /// they are not recorded.
    #[serde(skip)]
    pub paths: BTreeSet<String>,
}

impl PackageOffers {
    /// Asks the sources of `host` for the `packages`: words of the form `NAME=VERSION`.
    pub async fn read(
        site: &ClusterSite,
        host: &str,
        packages: &str,
    ) -> Result<Self, OperationError> {
        let script = format!(
            "packages={}\n{}",
            quote(packages),
            include_str!("find_sources.sh")
        );
        let environment = proxy::for_packages(site, host)?;
        let remote = site.host(host).await?;
        let output = remote.script_with(&environment, &script).await?;

        let rows = output.lines().filter_map(|line| line.split_once(' '));
        let offers: BTreeMap<&str, &str> = rows.collect();
        let paths = offers.values().flat_map(|paths| paths.split_whitespace());
        Ok(Self {
            packages: offers.keys().map(ToString::to_string).collect(),
            paths: paths.map(str::to_owned).collect(),
        })
    }
}
