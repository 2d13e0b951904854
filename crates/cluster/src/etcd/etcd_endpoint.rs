//! A direct connection to an etcd by its addresses and certificates, without a host of the
//! inventory.

use crate::error::EtcdError;
use crate::etcd::etcd_client::CALL_LIMIT;
use etcd_client::{Client, ConnectOptions, TlsOptions};
use kopsrun_safe_types::secret::Secret;
use std::time::{Duration, Instant};
use tokio::time::{sleep, timeout};
use tonic::transport::{Certificate, Identity};

#[derive(Debug, Clone, Default)]
pub struct EtcdEndpoint {
    /// The client URLs, such as `https://10.0.0.1:2379`.
    pub endpoints: Vec<String>,
    /// The CAs of etcd's server certificates (PEM).
    pub authority: Option<Vec<u8>>,
    /// A client's certificate and its key (PEM).
    pub identity: Option<(Vec<u8>, Secret<Vec<u8>>)>,
}

impl EtcdEndpoint {
    pub(crate) async fn connect(&self) -> Result<Client, EtcdError> {
        let mut options = ConnectOptions::new()
            .with_connect_timeout(CALL_LIMIT / 4)
            .with_keep_alive(CALL_LIMIT / 4, CALL_LIMIT / 4);
        if self.endpoints.iter().any(|url| url.starts_with("https://")) {
            let mut tls = TlsOptions::new();
            if let Some(authority) = &self.authority {
                tls = tls.ca_certificate(Certificate::from_pem(authority));
            }
            if let Some((certificate, key)) = &self.identity {
                tls = tls.identity(Identity::from_pem(certificate, key.expose()));
            }
            options = options.with_tls(tls);
        }

        let what = format!("connect to etcd at {}", self.endpoints.join(", "));
        Client::connect(&self.endpoints, Some(options))
            .await
            .map_err(|error| EtcdError::call(&what, error))
    }
}

/// Calls `ask`, and retries long enough to outlast an election. The call must be safe to repeat.
pub(crate) async fn call<T, F>(what: &str, ask: impl Fn() -> F) -> Result<T, EtcdError>
where
    F: Future<Output = Result<T, etcd_client::Error>>,
{
    let begin = Instant::now();
    loop {
        let answer = match timeout(CALL_LIMIT, ask()).await {
            Ok(answer) => answer.map_err(|error| EtcdError::call(what, error)),
            Err(_) => Err(EtcdError::timeout(what, CALL_LIMIT)),
        };
        match answer {
            Err(error) if !error.is_final() && begin.elapsed() < CALL_LIMIT => {
                sleep(Duration::from_millis(300)).await;
            }
            answer => return answer,
        }
    }
}
