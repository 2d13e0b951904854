//! What people write: inventories, variables, playbooks, roles and templates, as values that know their place.
//! Reads files that it was given, never the network, the environment or the terminal.
//!
//! ```
//! use kopsrun_language::inventory::{Inventory, UnknownNamePolicy};
//!
//! // As in Ansible, a source is a file, a directory or a list of hosts.
//! let inventory = Inventory::load(&["node1,node2,node3".into()])?;
//! let selection = inventory.select("all:!node2", None, UnknownNamePolicy::Fault)?;
//! assert_eq!(selection.hosts.join(" "), "node1 node3");
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

pub mod configparser;
pub mod inventory;
pub mod lint;
pub mod path;
mod pep440;
pub mod playbook;
pub mod python_modules;
pub mod python_plugins;
pub mod semantics;
pub mod settings;
pub mod source_location;
pub mod template;
pub mod textwrap;
pub mod value;
pub mod vars;
pub mod vault;
pub mod yaml;
