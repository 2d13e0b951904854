//! Clusters and inventories as people have them. Needs root and the lab.

mod balanced;
mod default_deny;
pub mod guide;
pub mod jobs;
mod loopback_members;
mod moved_server;
mod network_add_on;
mod old_versions;
mod policies;
mod public_addresses;
mod sleeping_faults;
mod small_clusters;

use crate::machines::FinishedCommand;
use crate::machines::kubernetes::KubeCluster;

fn run(cluster: &KubeCluster, line: &str) -> FinishedCommand {
    cluster.0.kopsrun(&Vec::from_iter(line.split(' ')))
}
