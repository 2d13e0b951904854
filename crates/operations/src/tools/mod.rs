//! What works without a plan: backups, bundles, tunnels.

pub mod backup;
pub mod backup_certs;
pub mod bundle;
pub mod dashboard;
pub(crate) mod sign_certs;
pub mod tunnel;
