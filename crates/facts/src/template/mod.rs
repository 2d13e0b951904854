//! Reads the software and configuration of nodes and compares them, for a join, `node diff` and
//! `doctor`.

mod add_on_needs;
pub mod compare_files;
pub mod compare_nodes;
pub mod container_runtime;
pub mod diff;
pub mod machine_identity;
pub mod network_files;
pub mod node_files;
pub mod node_system;
pub mod package_sources;
pub mod saved_files;
pub(crate) mod settings_summary;
pub mod template_node;
mod withheld_files;
