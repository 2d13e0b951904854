//! Draws what happened: events of a run, tables, and failures with their place and hints.
//! Knows events and faults; never decides, never connects. Writes to what it was given.

mod adhoc;
pub mod callback;
pub mod color;
mod diff;
mod difflib;
mod failure_hints;
pub(crate) mod host_keys;
pub mod json;
pub(crate) mod manifest;
pub mod operation;
mod plan;
pub mod report;
pub mod result_text;
pub mod results;
pub mod snippet;
pub mod table;
pub mod terminal;
pub mod text;
