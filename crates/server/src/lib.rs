//! One long-running kopsrun: keeps schedules, and shows the cluster, its backups and its runs to people and programs.
//!
//! `schedule` says when a job is due (pure), `scheduler` runs it on the leader, in `run_processes`. `http` authenticates requests;
//! `api` and `pages` answer them from `cluster_cache`.
//!
//! ```
//! let read = |text| kopsrun_server::read(text, "serve.yml".as_ref());
//!
//! // Tokens must not cross the network unencrypted.
//! assert!(read("listen: 0.0.0.0:8443").is_err());
//! assert!(read("{listen: '0.0.0.0:8443', tls: {}}").is_ok());
//! ```

pub mod api;
mod backup_cache;
mod cluster_cache;
mod drift_cache;
mod event_stream;
mod history;
pub mod http;
mod inventory_checkout;
mod loss_cache;
mod metrics;
pub mod operation_catalog;
mod pages;
mod record_cleanup;
mod run_details;
mod run_processes;
mod run_registry;
mod schedule;
mod scheduler;
mod service;
mod settings;
mod startup;
mod store;
mod viewer;

pub use http::users::new_token;
pub use pages::{MonthOfRuns, WrittenReport, report, report_month};
pub use run_processes::SpawnKopsrun;
pub use service::LocalHealing;
pub use settings::{ServerSettings, read};
pub use startup::{RunningServer, ServerDependencies, start};
