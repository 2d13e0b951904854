//! Reports for operators, such as `status`, `doctor` and `certs check`. They change no host.

#![warn(clippy::too_many_lines)]

pub mod check_certs;
pub mod cluster_status;
pub mod discover;
pub mod doctor;
pub mod etcd_status;
pub mod finding;
pub mod list_certs;
pub mod recorded_plans;
pub mod secrets_status;

use kopsrun_facts::addresses;
use kopsrun_step_engine::cluster_site::ClusterSite;

/// Finds the hosts' addresses in the cluster. A recording has them already.
async fn observe_addresses(site: &ClusterSite) {
    if site.recording.is_none() {
        addresses::observe(site, None).await;
    }
}
