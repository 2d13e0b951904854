//! Probes a TLS port without verifying it, to read its certificate or an HTTP status. The server is
//! not trusted, so a probe must send no credentials that could be reused.

use crate::host_access::HostAccess;
use kopsrun_connection::HostTunnel;
use kopsrun_safe_types::secret::Secret;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::timeout;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tokio_rustls::rustls::client::danger::{
    HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier,
};
use tokio_rustls::rustls::crypto::CryptoProvider;
use tokio_rustls::rustls::pki_types::{
    CertificateDer, PrivateKeyDer, ServerName, UnixTime, pem::PemObject,
};
use tokio_rustls::rustls::{ClientConfig, DigitallySignedStruct, Error, SignatureScheme};

const HANDSHAKE_LIMIT: Duration = Duration::from_secs(10);

/// Returns the certificate (DER) that is presented at `address:port`, as the host sees that
/// address. Returns `None` if no TLS server listens there.
pub async fn server_certificate(
    host_access: &dyn HostAccess,
    address: &str,
    port: u16,
) -> Option<Vec<u8>> {
    let probe = Arc::new(CertificateProbe::new());
    // A server that requires a client certificate may abort the handshake, but has presented its
    // own by then.
    drop(tls_handshake(host_access, address, port, &probe, None).await);
    probe
        .seen
        .lock()
        .unwrap_or_else(PoisonError::into_inner)
        .take()
}

/// Returns the status of `GET path` over HTTPS at `address:port`, as the host sees that address.
/// Returns `None` if there is no HTTP response.
pub async fn status(
    host_access: &dyn HostAccess,
    address: &str,
    port: u16,
    path: &str,
) -> Option<u16> {
    status_for(host_access, address, port, path, &ProbeIdentity::default()).await
}

/// The credentials that a probe presents.
#[derive(Default)]
pub struct ProbeIdentity {
    /// PEM text with a client certificate, its chain and its key. TLS doesn't reveal the key.
    pub certificate: Option<Secret<String>>,
    /// HTTP header lines, each with its CRLF.
    pub headers: String,
}

/// Like [`status`], but presents these credentials. Returns `None` also if the server rejects the
/// certificate in the handshake.
pub async fn status_for(
    host_access: &dyn HostAccess,
    address: &str,
    port: u16,
    path: &str,
    identity: &ProbeIdentity,
) -> Option<u16> {
    let probe = Arc::new(CertificateProbe::new());
    let certificate = identity
        .certificate
        .as_ref()
        .map(|pem| pem.expose().as_bytes());
    let mut stream = tls_handshake(host_access, address, port, &probe, certificate).await?;

    let headers = &identity.headers;
    let request =
        format!("GET {path} HTTP/1.1\r\nHost: {address}\r\n{headers}Connection: close\r\n\r\n");
    let answer = timeout(HANDSHAKE_LIMIT, async {
        stream.write_all(request.as_bytes()).await.ok()?;
        let mut line = Vec::new();
        // Reads only the start of the status line, such as `HTTP/1.1 200`.
        while line.len() < 12 {
            let mut rest = [0; 12];
            let left = 12 - line.len();
            let count = stream.read(&mut rest[..left]).await.ok()?;
            line.extend_from_slice(&rest[..count]);
            if count == 0 {
                return None;
            }
        }
        String::from_utf8(line).ok()
    });

    let line = answer.await.ok()??;
    line.strip_prefix("HTTP/1.")?.get(2..)?.parse().ok()
}

async fn tls_handshake(
    host_access: &dyn HostAccess,
    address: &str,
    port: u16,
    probe: &Arc<CertificateProbe>,
    certificate: Option<&[u8]>,
) -> Option<TlsStream<HostTunnel>> {
    let stream = timeout(HANDSHAKE_LIMIT, host_access.connect_port(address, port))
        .await
        .ok()?
        .ok()?;

    let config = ClientConfig::builder_with_provider(Arc::clone(&probe.provider))
        .with_safe_default_protocol_versions()
        .ok()?
        .dangerous()
        .with_custom_certificate_verifier(Arc::clone(probe) as Arc<dyn ServerCertVerifier>);
    let config = match certificate {
        Some(pem) => {
            let chain = CertificateDer::pem_slice_iter(pem).flatten().collect();
            config
                .with_client_auth_cert(chain, PrivateKeyDer::from_pem_slice(pem).ok()?)
                .ok()?
        }
        None => config.with_no_client_auth(),
    };

    let name = ServerName::try_from("localhost").ok()?;
    let connector = TlsConnector::from(Arc::new(config));
    timeout(HANDSHAKE_LIMIT, connector.connect(name, stream))
        .await
        .ok()?
        .ok()
}

/// A verifier that records the server's certificate and accepts it.
#[derive(Debug)]
struct CertificateProbe {
    provider: Arc<CryptoProvider>,
    seen: Mutex<Option<Vec<u8>>>,
}

impl CertificateProbe {
    fn new() -> Self {
        Self {
            provider: Arc::new(super::tls_provider()),
            seen: Mutex::default(),
        }
    }
}

impl ServerCertVerifier for CertificateProbe {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        *self.seen.lock().unwrap_or_else(PoisonError::into_inner) = Some(end_entity.to_vec());
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn verify_tls13_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.provider
            .signature_verification_algorithms
            .supported_schemes()
    }
}
