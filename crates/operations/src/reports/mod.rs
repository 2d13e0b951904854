//! Reports for operators, such as `status`, `doctor` and `certs check`. They change no host.

pub mod check_certs;
pub mod cluster_status;
pub mod discover;
pub mod doctor;
pub mod secrets_status;
