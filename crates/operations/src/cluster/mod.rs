//! The cluster as a whole: what the inventory declares, and the ways from machines to that.

pub mod apply;
pub mod bundle;
pub mod create;
pub mod rebuild;
pub mod spec;
