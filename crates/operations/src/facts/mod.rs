//! What is read from the inventory, the hosts and the cluster.

pub(crate) mod api_requests;
pub(crate) mod api_resources;
pub mod api_route;
pub mod certs;
pub mod cluster_identity;
pub mod concurrent_maintenance;
pub(crate) mod configuration;
pub(crate) mod control_plane;
pub mod controllers;
pub(crate) mod copy_binary;
pub(crate) mod encryption;
pub(crate) mod encryption_faults;
pub mod etcd;
pub(crate) mod host;
pub mod kubelet;
pub(crate) mod machine;
pub(crate) mod manifests;
pub mod name;
pub mod node;
pub mod recent_backup;
pub(crate) mod settings;
pub mod spec;
pub mod template;
pub mod urls;
pub(crate) mod volumes;
pub(crate) mod workloads;
