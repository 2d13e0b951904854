//! Commands that work without a plan: backups, bundles and tunnels.

#![warn(clippy::too_many_lines)]

pub mod backup;
pub mod backup_certs;
pub mod bundle;
pub mod dashboard;
pub mod sign_certs;
pub mod tunnel;
