//! Cluster operations: observed facts, plans, steps that can be repeated and undone, and their
//! driver.
//!
//! The folders import in one direction: [`reports`], [`ops`], [`steps`], [`state`], [`tools`], [`facts`], [`engine`].
//!
//! ```
//! use kopsrun_operations::OperationRequest;
//! use kopsrun_operations::engine::RunMode;
//! use kopsrun_operations::ops::replace_node::ReplaceOptions;
//!
//! let request = OperationRequest::from(ReplaceOptions {
//!     node: "node4".to_owned(),
//!     ..ReplaceOptions::default()
//! });
//! assert_eq!(request.command(), "replace-node");
//! // `request.run(&cx)` carries it out. The run record keeps this, for `kopsrun resume`.
//! assert_eq!(request.to_record(RunMode::default())["node"], "node4");
//! ```

#![warn(clippy::too_many_lines)]

pub mod engine;
pub mod facts;
pub mod hint;
pub mod ops;
pub mod reports;
pub mod state;
pub mod steps;
#[cfg(test)]
mod test_cluster;
#[cfg(test)]
mod test_objects;
pub mod tools;
pub mod wording;

pub use ops::OperationRequest;
