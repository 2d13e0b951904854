//! kopsrun: an Ansible-style orchestrator for the lifecycle of Kubernetes clusters, over SSH.
//!
//! ARCHITECTURE.md describes the modules, which of them may call which, and the flow of a command.
//!
//! ```
//! use kopsrun::language::inventory::Inventory;
//!
//! // The library re-exports the crates. `examples/play.rs` goes on to run a playbook.
//! let inventory = Inventory::load(&["node1,node2".into()])?;
//! assert!(inventory.has_host("node2"));
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

#![warn(clippy::too_many_lines)]

pub use kopsrun_backup as backup;
pub mod cli;
pub mod cluster_actions;
mod commands;
pub use kopsrun_cluster as cluster;
pub use kopsrun_connection as connection;
pub mod embedded_agent;
pub use kopsrun_facts as facts;
#[cfg(feature = "daemons")]
pub use kopsrun_healing as healing;
pub use kopsrun_journal as journal;
pub use kopsrun_language as language;
pub use kopsrun_operations as operations;
pub use kopsrun_reports as reports;
pub use kopsrun_safe_types::{foreign, secret};
pub use kopsrun_state as state;
pub use kopsrun_step_engine as step_engine;
pub use kopsrun_steps as steps;
pub use kopsrun_tools as tools;
pub mod output;
pub use kopsrun_runner as runner;
#[cfg(feature = "daemons")]
pub use kopsrun_server as server;
