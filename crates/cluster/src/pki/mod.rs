//! Certificates, in memory and at ports.

pub mod chain;
pub(crate) mod pinned_tls;
pub mod port_certificate;
pub mod reissue;
