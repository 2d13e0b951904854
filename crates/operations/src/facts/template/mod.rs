//! Reads the software and configuration of nodes and compares them, for a join, `node diff` and
//! `doctor`.

pub(crate) mod compare_files;
pub(crate) mod compare_nodes;
pub(crate) mod container_runtime;
pub mod diff;
pub(crate) mod machine_identity;
pub(crate) mod node_files;
pub(crate) mod node_system;
pub(crate) mod package_sources;
pub(crate) mod saved_files;
pub(crate) mod settings_summary;
pub(crate) mod template_node;
