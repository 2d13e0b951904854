//! Clusters and inventories as people have them. Needs root and the lab.

mod balanced;
pub mod guide;
pub mod jobs;
mod loopback_members;
mod moved_server;
mod old_versions;
mod policies;
mod public_addresses;
mod small_clusters;
