//! The settings that all HTTP clients share: those for Prometheus, probes, notifications and clouds.

use reqwest::{Certificate, Client, ClientBuilder, redirect};
use std::error::Error;

/// The CAs that may have signed a server's certificate.
pub enum TrustedCas<'a> {
    /// The controller's CAs, and those of a PEM bundle if one is given.
    SystemAnd(Option<&'a [u8]>),
    Only(Vec<Certificate>),
}

/// Returns a builder to which the caller adds its timeouts. The client follows no redirect, so that a token reaches no other server.
///
/// # Errors
/// The PEM bundle is malformed.
pub fn client_builder(trusted: TrustedCas<'_>) -> reqwest::Result<ClientBuilder> {
    // This fails only if a provider is installed already, and ring is the only one in the program.
    #[expect(deprecated, reason = "ring lacks post-quantum key exchange")]
    let _installed_before =
        tokio_rustls::rustls::crypto::ring::default_provider().install_default();
    let builder = Client::builder()
        .redirect(redirect::Policy::none())
        .user_agent("kopsrun");
    Ok(match trusted {
        TrustedCas::SystemAnd(None) => builder,
        TrustedCas::SystemAnd(Some(pem)) => {
            builder.tls_certs_merge(Certificate::from_pem_bundle(pem)?)
        }
        TrustedCas::Only(cas) => builder.tls_certs_only(cas),
    })
}

/// Returns the error and its causes in one line. reqwest's own message rarely says why a request failed.
pub fn error_chain(error: &dyn Error) -> String {
    let causes = std::iter::successors(Some(error), |error| (**error).source());
    let mut texts: Vec<String> = causes.map(ToString::to_string).collect();
    texts.dedup();
    texts.join(": ")
}

/// Returns only the last cause, such as "Connection refused".
pub fn innermost_reason(error: &reqwest::Error) -> String {
    let mut reason: &dyn Error = error;
    while let Some(source) = reason.source() {
        reason = source;
    }
    reason.to_string()
}
