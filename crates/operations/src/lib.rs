//! Cluster operations: gates, a pure plan from facts, steps that can be repeated and undone, and the engine for them.

pub mod backup;
pub mod certs;
pub mod checks;
pub mod cluster;
pub mod dashboard;
pub mod engine;
pub mod etcd;
mod machine;
pub mod node;
pub mod recovery;
mod request;
mod saved_files;
pub mod tunnel;
pub mod wording;

pub use request::OperationRequest;
