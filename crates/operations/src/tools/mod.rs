//! Commands that work without a plan: backups, bundles and tunnels.

pub mod backup;
pub mod backup_certs;
pub mod bundle;
pub mod dashboard;
pub(crate) mod sign_certs;
pub mod tunnel;
