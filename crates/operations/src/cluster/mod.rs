//! The cluster as a whole: what the inventory declares, and the ways from machines to that.

pub mod apply;
pub mod bundle;
pub mod create;
pub mod name;
pub mod rebuild;
pub(crate) mod settings;
pub mod spec;
