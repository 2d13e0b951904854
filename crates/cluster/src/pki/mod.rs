//! Certificates: chains, reissuing, and reading them from TLS ports.

pub mod chain;
#[cfg(test)]
mod openssl_tests;
pub(crate) mod pinned_tls;
pub mod port_certificate;
pub mod reissue;
mod rekey;

/// Returns the cryptography of all TLS connections.
#[expect(
    deprecated,
    reason = "ring lacks post-quantum key exchange, but it is the program's one library of cryptography"
)]
pub fn tls_provider() -> tokio_rustls::rustls::crypto::CryptoProvider {
    tokio_rustls::rustls::crypto::ring::default_provider()
}
