//! Clusters and inventories as people have them. Needs root and the lab.

mod public_addresses;
