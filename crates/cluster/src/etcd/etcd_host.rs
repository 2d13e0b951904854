//! A host through which etcd is reached: its settings, its client certificate, and the tunnel.

use crate::RemoteHostError;
use crate::error::EtcdError;
use crate::etcd::client_route::{first, is_loopback};
use crate::etcd::etcd_settings::{self, EtcdCredentials, EtcdSettings};
use crate::etcd::member::EtcdMember;
use crate::host_access::HostAccess;
use crate::pki::pinned_tls;
use crate::pki::reissue::IssuedCertificate;
use etcd_client::{Channel, Client};
use hyper_util::rt::TokioIo;
use std::error::Error;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::timeout;
use tonic::transport::{Certificate, ClientTlsConfig, Endpoint, Identity, Uri};

/// The timeout for connecting to a member.
const CONNECT_LIMIT: Duration = Duration::from_secs(4);
pub(crate) const NO_CLIENT_CERTIFICATE: &str = "no etcd client certificate found";

/// A host through which the cluster can be reached.
pub struct EtcdHost {
    pub host_access: Arc<dyn HostAccess>,
    pub settings: EtcdSettings,
    tls: ClientTls,
}

/// The TLS settings for a host's etcd at an `https` URL.
enum ClientTls {
    Mutual(EtcdCredentials),
    /// The pinned server certificate of an etcd that needs no client certificate and names no CA.
    Pinned(Vec<u8>),
    Absent,
}

impl EtcdHost {
    /// Returns true if this host's settings describe the member. Ignores loopback client URLs,
    /// because all members may advertise the same one.
    pub(crate) fn is_host_of(&self, member: &EtcdMember) -> bool {
        let peer_urls = self.settings.peer_urls();
        let client_urls = self.settings.client_urls();
        let is_own_client_url = |url: &String| !is_loopback(url) && client_urls.contains(url);

        member.peer_urls.iter().any(|url| peer_urls.contains(url))
            || member.client_urls.iter().any(is_own_client_url)
    }

    pub(crate) fn explain_denial(&self, error: &EtcdError) -> EtcdError {
        let certificate = match &self.tls {
            ClientTls::Mutual(credentials) if !error.message_contains("user name is empty") => {
                IssuedCertificate::read(credentials.certificate.expose())
            }
            _ => None,
        };
        EtcdError::Denied(match certificate {
            Some(IssuedCertificate { subject, .. }) => {
                let name = subject.split(", ").find(|part| part.starts_with("CN="));
                format!(
                    "{:.200} is no user with the role root",
                    name.unwrap_or(&subject)
                )
            }
            None => "takes no user from a client certificate: that needs TLS with client-cert-auth"
                .to_owned(),
        })
    }
}

pub(crate) async fn read_etcd_host(
    host_access: Arc<dyn HostAccess>,
) -> Result<EtcdHost, RemoteHostError> {
    let settings = etcd_settings::settings(host_access.as_ref())
        .await?
        .ok_or_else(|| RemoteHostError::new("etcd is not configured"))?;
    let tls = read_client_tls(host_access.as_ref(), &settings).await?;
    if settings.client_urls().is_empty() {
        let reason = format!("{} has no advertised client URL", settings.file);
        return Err(RemoteHostError::new(reason));
    }
    Ok(EtcdHost {
        host_access,
        settings,
        tls,
    })
}

async fn read_client_tls(
    host_access: &dyn HostAccess,
    settings: &EtcdSettings,
) -> Result<ClientTls, RemoteHostError> {
    if let Some(credentials) = etcd_settings::credentials(host_access, settings).await? {
        return Ok(ClientTls::Mutual(credentials));
    }
    if first(&settings.client_urls()).is_none_or(|url| !url.starts_with("https:")) {
        return Ok(ClientTls::Absent);
    }
    // With a CA, etcd asks every client for a certificate.
    if settings.get("TRUSTED_CA_FILE").is_none() {
        let generated = settings
            .data_dir()
            .map(|dir| format!("{dir}/fixtures/client/cert.pem"));
        if let Some(path) = settings.get("CERT_FILE").or(generated.as_deref())
            && let Some(pem) = host_access.read(path).await?
            && let Some(certificate) = IssuedCertificate::read(pem.expose())
        {
            return Ok(ClientTls::Pinned(certificate.der));
        }
    }
    Err(RemoteHostError::new(NO_CLIENT_CERTIFICATE))
}

pub(crate) async fn connect(gate: &Arc<EtcdHost>, url: &str) -> Result<Client, EtcdError> {
    let fail = |reason: String| EtcdError::Unreachable(format!("{url}: {reason}"));
    let uri: Uri = url.parse().map_err(|e| fail(format!("not a URL: {e}")))?;
    let host = uri
        .host()
        .ok_or_else(|| fail("no host in the URL".to_owned()))?
        .trim_matches(['[', ']'])
        .to_owned();
    let port = uri.port_u16().unwrap_or(2379);
    let address = format!("{host}:{port}");

    let tls = uri.scheme_str() == Some("https");
    let (uri, pinned) = match &gate.tls {
        // The connector below does the TLS handshake, so tonic must see a plain URL.
        ClientTls::Pinned(certificate) if tls => {
            let plain = url.replacen("https:", "http:", 1).parse::<Uri>();
            (
                plain.map_err(|e| fail(format!("not a URL: {e}")))?,
                Some(certificate.clone()),
            )
        }
        ClientTls::Absent if tls => {
            return Err(fail(NO_CLIENT_CERTIFICATE.to_owned()));
        }
        _ => (uri, None),
    };

    let mut endpoint = Endpoint::from(uri)
        .http2_keep_alive_interval(Duration::from_secs(5))
        .keep_alive_timeout(Duration::from_secs(5));
    if tls && let ClientTls::Mutual(c) = &gate.tls {
        endpoint = endpoint
            .tls_config(
                ClientTlsConfig::new()
                    .ca_certificate(Certificate::from_pem(c.ca.expose()))
                    .identity(Identity::from_pem(c.certificate.expose(), c.key.expose()))
                    .domain_name(host.clone()),
            )
            .map_err(|e| fail(EtcdError::chain(&e)))?;
    }

    let host_access = Arc::clone(&gate.host_access);
    let connector = tower::service_fn(move |_: Uri| {
        let host_access = Arc::clone(&host_access);
        let host = host.clone();
        let pinned = pinned.clone();
        async move {
            let stream = host_access.connect_port(&host, port).await?;
            match pinned {
                Some(certificate) => pinned_tls::connect(stream, &host, certificate).await,
                None => Ok(stream),
            }
            .map(TokioIo::new)
        }
    });

    let channel = timeout(CONNECT_LIMIT, endpoint.connect_with_connector(connector))
        .await
        .map_err(|_| {
            fail(format!(
                "no connection within {} s",
                CONNECT_LIMIT.as_secs()
            ))
        })?
        .map_err(|e| match e.source().map(EtcdError::chain) {
            // The tunnel's error already names the address.
            Some(reason) if reason.contains(&address) => EtcdError::Unreachable(reason),
            Some(reason) => fail(reason),
            None => fail(e.to_string()),
        })?;
    Client::from_channel(Channel::Tonic(channel), None)
        .await
        .map_err(|e| fail(e.to_string()))
}
