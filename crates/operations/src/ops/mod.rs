//! The operations: options, what they observe, and their plans.

pub mod add_node;
pub mod apply;
mod child_run;
pub(crate) mod driver;
pub mod patch;
pub mod rebuild;
pub mod recover_etcd;
pub mod recovery;
pub mod remove_node;
pub mod renew_certs;
pub mod replace_node;
pub(crate) mod request;
pub mod restore_etcd;
pub mod start_etcd;
pub mod upgrade;
pub mod upgrade_etcd;
