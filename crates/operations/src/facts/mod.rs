//! What is read from the inventory, the hosts and the cluster.

pub mod api_route;
pub mod certs;
pub mod cluster_identity;
pub mod concurrent_maintenance;
pub(crate) mod control_plane;
pub mod controllers;
pub(crate) mod copy_binary;
pub mod etcd;
pub(crate) mod host;
pub mod kubelet;
pub(crate) mod machine;
pub mod name;
pub mod node;
pub mod recent_backup;
pub(crate) mod settings;
pub mod spec;
pub mod template;
pub mod urls;
pub(crate) mod volumes;
pub(crate) mod workloads;
