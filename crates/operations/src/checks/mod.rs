//! What is looked at before anything is changed, and for people: `doctor`, `status`.

pub mod cluster_identity;
pub mod cluster_status;
pub mod concurrent_maintenance;
pub mod discover;
pub mod doctor;
pub mod recent_backup;
