//! Watches nodes and heals them. This crate decides when to act; `operations` implements how.
//!
//! `policy` makes the decisions and does no I/O. `reconciler` is the reconcile loop around it.
//! `live_environment` connects that loop to the real cluster, which `probes` read and `remediation`
//! changes. `reporter` informs the operators.
//!
//! ```
//! use kopsrun_healing::settings::{self, HealMode};
//!
//! let text = "rules: [{name: workers, hosts: kube_node, checks: [{kind: tcp, port: 10250}]}]";
//! let settings = settings::read(text, "heal.yml".as_ref()).expect("valid settings");
//! // Nothing is changed until the settings say `mode: act`.
//! assert_eq!(settings.mode, HealMode::Plan);
//! ```

#![warn(clippy::too_many_lines)]

pub mod environment;
pub mod import_settings;
pub mod leader_election;
mod live_environment;
pub mod manifests;
pub mod notify;
pub mod policy;
mod probes;
pub mod reconciler;
mod remediation;
pub mod replay;
mod reporter;
mod restart_control_plane;
pub mod settings;
mod startup;
pub mod state_store;

pub use kopsrun_power::clouds;
pub use probes::IGNORE;
pub use remediation::SpawnCommand;
pub use reporter::describe;
pub use restart_control_plane::restart_api_servers;
pub use startup::{HealerDependencies, StartError, StartedHealer, start, start_notifier};
