//! Certificates: chains, reissuing, and reading them from TLS ports.

pub mod chain;
#[cfg(test)]
mod openssl_tests;
pub(crate) mod pinned_tls;
pub mod port_certificate;
pub mod reissue;
mod rekey;
