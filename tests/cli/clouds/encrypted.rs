//! An API behind a certificate that only the operator's own authority has signed.

use kopsrun::healing::clouds::CloudSettings;
use kopsrun::secret::Secret;
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, IsCa, KeyPair};
use serde_json::json;
use std::sync::Arc;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::{ServerConfig, pki_types::PrivateKeyDer};

/// Says to everybody that the cluster is well; gives its URL and the authority.
async fn serve() -> (String, String) {
    let mut authority = CertificateParams::new(Vec::new()).expect("parameters");
    authority.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let key = KeyPair::generate().expect("a key");
    let authority = CertifiedIssuer::self_signed(authority, key).expect("an authority");
    let key = KeyPair::generate().expect("a key");
    let server = CertificateParams::new(vec!["localhost".to_owned()]).expect("parameters");
    let server = server.signed_by(&key, &authority).expect("a certificate");
    let key = PrivateKeyDer::try_from(key.serialize_der()).expect("a key");
    let config =
        ServerConfig::builder_with_provider(Arc::new(kopsrun::cluster::pki::tls_provider()))
            .with_safe_default_protocol_versions()
            .expect("versions")
            .with_no_client_auth()
            .with_single_cert(vec![server.der().clone()], key)
            .expect("a configuration");
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0")
        .await
        .expect("a free port");
    let port = listener.local_addr().expect("an address").port();
    let acceptor = TlsAcceptor::from(Arc::new(config));
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            // A client that doesn't trust us hangs up.
            let Ok(mut stream) = acceptor.accept(stream).await else {
                continue;
            };
            let asked = stream.read(&mut [0; 4096]).await;
            assert!(asked.is_ok_and(|count| count > 0), "a request");
            let body = r#"{"kubernetes_cluster":{"status":{"state":"running"}}}"#;
            let head = format!(
                "HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: {}\r\n\r\n",
                body.len()
            );
            stream
                .write_all((head + body).as_bytes())
                .await
                .expect("it listens");
            stream.shutdown().await.expect("it listens");
        }
    });
    (format!("https://localhost:{port}"), authority.pem())
}

#[tokio::test]
async fn an_authority_can_be_added() {
    let (url, authority) = serve().await;
    let open = |authorities: Option<&[u8]>| {
        let settings = json!({ "kind": "digitalocean", "cluster": "c", "url": url });
        let settings: CloudSettings = serde_json::from_value(settings).expect("settings");
        settings
            .open(
                "do".to_owned(),
                Some(Secret::new("t".to_owned())),
                authorities,
            )
            .expect("it opens")
    };
    assert_eq!(
        open(Some(authority.as_bytes()))
            .blocking_reason()
            .await
            .unwrap(),
        None
    );
    let error = open(None).blocking_reason().await.unwrap_err().to_string();
    assert!(error.contains("certificate"), "{error}");
}
