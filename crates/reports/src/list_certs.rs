//! `certs list`: shows when the certificates of all nodes expire.

use kopsrun_facts::certs::list_certs::{CertificateListing, ExpiryLimits};
use kopsrun_state::{ClusterState, StateReader};
use kopsrun_step_engine::OperationError;
use kopsrun_step_engine::cluster_site::ClusterSite;

/// Lists the certificates of `hosts`, also those at and below the paths `more`. The result names
/// the hosts that can't be read.
///
/// # Errors
/// The site comes from a report that lacks these facts.
pub async fn list_certificates(
    site: &ClusterSite,
    hosts: &[String],
    more: &[String],
    limits: ExpiryLimits,
) -> Result<CertificateListing, OperationError> {
    let site = &site.for_report();
    let list = |state: &ClusterState| state.certificate_listing(site, hosts, more, limits, None);
    Ok(StateReader::without_run(site).decide(list).await?)
}
