//! The daemon's certificate, and whose certificates it believes.

use crate::settings::TlsSettings;
use host::files::put;
use sha2::{Digest, Sha256};
use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tokio::net::TcpStream;
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio_rustls::rustls::server::WebPkiClientVerifier;
use tokio_rustls::rustls::{RootCertStore, ServerConfig};
use tokio_rustls::server::TlsStream;
use x509_parser::prelude::{FromDer, X509Certificate};

/// The common name in the certificate of the other end, which was checked already.
pub(super) fn name(stream: &TlsStream<TcpStream>) -> Option<String> {
    let (_, connection) = stream.get_ref();
    let certificate = connection.peer_certificates()?.first()?;
    let (_, certificate) = X509Certificate::from_der(certificate).ok()?;
    let name = certificate.subject().iter_common_name().next()?;
    name.as_str().ok().map(str::to_owned)
}

/// The certificate that is shown, and its fingerprint, by which a person can tell it from another.
pub struct ServerCertificate {
    pub config: ServerConfig,
    pub sha256: String,
}

/// # Errors
/// A file that can't be read or written, or holds something else: a sentence with its name.
pub fn config(
    tls: &TlsSettings,
    listen: SocketAddr,
    host: &str,
    dir: &Path,
) -> Result<ServerCertificate, String> {
    let files = match (&tls.certificate, &tls.key) {
        (Some(certificate), Some(key)) => (certificate.clone(), key.clone()),
        _ => self_signed(listen, host, dir)?,
    };
    let (certificate, key) = files;
    let chain = certificates(&certificate)?;
    let key = PrivateKeyDer::from_pem_file(&key).map_err(|error| file_error(&key, &error))?;
    let first = chain
        .first()
        .ok_or_else(|| file_error(&certificate, &"the file contains no certificate"))?;
    let sha256 = hex::encode(Sha256::digest(first));
    let builder =
        ServerConfig::builder_with_provider(Arc::new(kopsrun_cluster::pki::tls_provider()))
            .with_safe_default_protocol_versions()
            .map_err(|error| error.to_string())?;
    let builder = match &tls.client_ca {
        None => builder.with_no_client_auth(),
        Some(file) => {
            let mut authorities = RootCertStore::empty();
            for authority in certificates(file)? {
                authorities
                    .add(authority)
                    .map_err(|error| file_error(file, &error))?;
            }
            let provider = Arc::new(kopsrun_cluster::pki::tls_provider());
            let verifier =
                WebPkiClientVerifier::builder_with_provider(Arc::new(authorities), provider)
                    // Others may have a token.
                    .allow_unauthenticated()
                    .build()
                    .map_err(|error| file_error(file, &error))?;
            builder.with_client_cert_verifier(verifier)
        }
    };
    let mut config = builder
        .with_single_cert(chain, key)
        .map_err(|error| file_error(&certificate, &error))?;
    config.alpn_protocols = vec![b"http/1.1".to_vec()];
    Ok(ServerCertificate { config, sha256 })
}

fn file_error(path: &Path, why: &dyn std::fmt::Display) -> String {
    format!("{}: {why}", path.display())
}

fn certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, String> {
    let all = CertificateDer::pem_file_iter(path).map_err(|error| file_error(path, &error))?;
    all.collect::<Result<_, _>>()
        .map_err(|error| file_error(path, &error))
}

/// A certificate that this daemon has made for itself, the same after each start.
fn self_signed(listen: SocketAddr, host: &str, dir: &Path) -> Result<(PathBuf, PathBuf), String> {
    let files = (dir.join("tls.crt"), dir.join("tls.key"));
    if fs::exists(&files.0).unwrap_or(false) && fs::exists(&files.1).unwrap_or(false) {
        return Ok(files);
    }
    let names = [
        host.to_owned(),
        "localhost".to_owned(),
        "127.0.0.1".to_owned(),
        listen.ip().to_string(),
    ];
    let made = rcgen::generate_simple_self_signed(names).map_err(|error| error.to_string())?;
    put(&files.1, made.signing_key.serialize_pem().as_bytes(), 0o600)
        .and_then(|()| put(&files.0, made.cert.pem().as_bytes(), 0o644))
        .map_err(|error| file_error(dir, &error))?;
    Ok(files)
}
