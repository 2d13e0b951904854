//! Clusters and inventories as people have them. Needs root and the lab.

mod balanced;
mod guide;
mod jobs;
mod loopback_members;
mod old_versions;
mod public_addresses;
