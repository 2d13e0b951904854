//! Draws the events of a run, tables, and failures with their locations and hints.
//!
//! This module only formats events and diagnostics. It makes no decisions, opens no connections,
//! and writes to the outputs that it is given.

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
