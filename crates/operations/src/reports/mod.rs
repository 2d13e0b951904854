//! What is shown to people: `status`, `doctor`, `certs check`. Nothing here changes a host.

pub mod check_certs;
pub mod cluster_status;
pub mod discover;
pub mod doctor;
pub mod secrets_status;
