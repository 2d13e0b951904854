//! The whole way in, with real connections.

use super::auth::{self, Authenticator};
use super::listener::{self, ClientPeer, ConnectionLimits};
use super::tls;
use super::users::{AuthenticatedUser, ConfiguredUser, UserDirectory, UserRole, new_token};
use crate::settings::TlsSettings;
use axum::extract::ConnectInfo;
use axum::routing::get;
use axum::{Extension, Router, middleware};
use kopsrun_healing::notify::AuditLog;
use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
};
use reqwest::{Certificate, Client, Identity, StatusCode};
use std::fs;
use std::net::{IpAddr, SocketAddr};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

/// A certificate and key for a person, signed by an authority that lies in `dir`.
fn signed(dir: &Path, name: &str) -> String {
    let mut params = CertificateParams::new(Vec::new()).expect("parameters");
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let key = KeyPair::generate().expect("a key");
    let authority = params.self_signed(&key).expect("an authority");
    fs::write(dir.join("people.crt"), authority.pem()).expect("written");
    let issuer = Issuer::new(params, key);
    let mut params = CertificateParams::new(Vec::new()).expect("parameters");
    params.distinguished_name.push(DnType::CommonName, name);
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
    let key = KeyPair::generate().expect("a key");
    let certificate = params.signed_by(&key, &issuer).expect("a certificate");
    format!("{}{}", certificate.pem(), key.serialize_pem())
}

fn person(name: &str, role: UserRole, token: Option<String>) -> ConfiguredUser {
    ConfiguredUser {
        name: name.to_owned(),
        role,
        certificate: token.is_none(),
        token,
        expires: None,
    }
}

#[tokio::test]
async fn people_come_in_by_certificate_or_token_and_do_what_they_may() {
    let dir = tempfile::tempdir().expect("a directory");
    // Each has an authority of its own, and the last one is ours.
    let stranger = signed(dir.path(), "bob");
    let bob = signed(dir.path(), "bob");
    let (token, hash) = new_token();
    let people = vec![
        person("alice", UserRole::Viewer, Some(hash)),
        person("bob", UserRole::Operator, None),
    ];
    let settings = TlsSettings {
        certificate: None,
        key: None,
        client_ca: Some(dir.path().join("people.crt")),
    };
    let local: SocketAddr = "127.0.0.1:0".parse().expect("an address");
    let shown = tls::config(&settings, local, "controller1", dir.path()).expect("a certificate");
    let listener = TcpListener::bind(local).await.expect("a port");
    let base = format!(
        "https://localhost:{}",
        listener.local_addr().expect("it").port()
    );
    let name = |Extension(guest): Extension<AuthenticatedUser>| async move { guest.name };
    let written = dir.path().join("audit.jsonl");
    let audit = AuditLog::open(&written).expect("a file");
    let gate = Arc::new(Authenticator::new(
        UserDirectory::new(people),
        true,
        None,
        Some(audit),
    ));
    let router = Router::new()
        .route("/api/who", get(name).post(name))
        .layer(middleware::from_fn_with_state(gate, auth::authorize));
    let limits = ConnectionLimits::default();
    let stop = CancellationToken::new();
    tokio::spawn(listener::serve(
        listener,
        Some(shown.config),
        router,
        limits,
        stop,
    ));

    let _set_before = kopsrun_cluster::pki::tls_provider().install_default();
    let own = fs::read(dir.path().join("tls.crt")).expect("its certificate");
    let client = |identity: Option<&str>| {
        let own = Certificate::from_pem(&own).expect("a certificate");
        let builder = Client::builder().tls_certs_only([own]);
        match identity {
            Some(pem) => builder.identity(Identity::from_pem(pem.as_bytes()).expect("an identity")),
            None => builder,
        }
        .build()
        .expect("a client")
    };
    let url = format!("{base}/api/who");
    let (plain, with) = (client(None), client(Some(&bob)));

    assert_eq!(
        plain.get(&url).send().await.expect("an answer").status(),
        StatusCode::UNAUTHORIZED
    );
    let answer = plain
        .get(&url)
        .bearer_auth(&token)
        .send()
        .await
        .expect("an answer");
    assert_eq!(answer.text().await.expect("a name"), "alice");
    let answer = plain
        .post(&url)
        .bearer_auth(&token)
        .send()
        .await
        .expect("an answer");
    assert_eq!(answer.status(), StatusCode::FORBIDDEN);

    let answer = with.get(&url).send().await.expect("an answer");
    assert_eq!(answer.text().await.expect("a name"), "bob");
    // A browser shows certificates by itself, also for requests of another site.
    let answer = with
        .post(&url)
        .header("origin", "https://evil.example")
        .send()
        .await;
    assert_eq!(answer.expect("an answer").status(), StatusCode::FORBIDDEN);
    let answer = with
        .post(&url)
        .header("sec-fetch-site", "same-origin")
        .send()
        .await;
    assert_eq!(answer.expect("an answer").status(), StatusCode::OK);
    // Signed by another authority.
    let answer = client(Some(&stranger)).get(&url).send().await;
    assert!(answer.is_err(), "{answer:?}");

    let answer = plain.get(&url).bearer_auth("kops_guessed").send().await;
    assert_eq!(
        answer.expect("an answer").status(),
        StatusCode::UNAUTHORIZED
    );
    let written = fs::read_to_string(&written).expect("the audit");
    let refused: Vec<&str> = written
        .lines()
        .filter(|line| line.contains("\"refused\""))
        .collect();
    let said = [
        "alice has read-only access",
        "cross-site request refused",
        "unknown token",
    ];
    assert_eq!(refused.len(), said.len(), "{written}");
    for (line, said) in refused.iter().zip(said) {
        assert!(line.contains(said), "{line}");
    }
}

/// An open door on this machine, and the way to it.
async fn open(limits: ConnectionLimits, proxy: Option<IpAddr>) -> (SocketAddr, CancellationToken) {
    let (_, hash) = new_token();
    let people = vec![person("alice", UserRole::Viewer, Some(hash))];
    let gate = Arc::new(Authenticator::new(
        UserDirectory::new(people),
        false,
        proxy,
        None,
    ));
    let from =
        |ConnectInfo(peer): ConnectInfo<ClientPeer>| async move { peer.address.ip().to_string() };
    let router = Router::new()
        .route("/login", get(from).post(|body: String| async { body }))
        .layer(middleware::from_fn_with_state(gate, auth::authorize));
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let address = listener.local_addr().expect("it");
    let stop = CancellationToken::new();
    tokio::spawn(listener::serve(
        listener,
        None,
        router,
        limits,
        stop.clone(),
    ));
    (address, stop)
}

/// What the daemon says until it closes the connection.
async fn say(to: SocketAddr, text: &str) -> String {
    let mut stream = TcpStream::connect(to).await.expect("a connection");
    stream.write_all(text.as_bytes()).await.expect("written");
    let mut answer = String::new();
    let read = stream.read_to_string(&mut answer);
    let read = timeout(Duration::from_secs(20), read).await;
    read.expect("it is closed").ok();
    answer
}

#[tokio::test]
async fn who_says_nothing_keeps_nobody_out() {
    let limits = ConnectionLimits {
        patience: Duration::from_millis(300),
        each: 3,
        all: 3,
        proxy: None,
    };
    let (address, _stop) = open(limits, None).await;
    let whole = "GET /login HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n";
    let mut silent = Vec::new();
    for _ in 0..3 {
        let mut stream = TcpStream::connect(address).await.expect("a connection");
        stream.write_all(b"GET /log").await.expect("written");
        silent.push(stream);
    }
    // Nobody else comes in now, and soon somebody does.
    assert_eq!(say(address, whole).await, "");
    for mut stream in silent {
        let mut rest = Vec::new();
        let closed = timeout(Duration::from_secs(20), stream.read_to_end(&mut rest)).await;
        closed.expect("it is closed").ok();
    }
    let answer = say(address, whole).await;
    assert!(answer.starts_with("HTTP/1.1 200"), "{answer}");
}

#[tokio::test]
async fn a_proxy_says_who_asks_and_nobody_else_can() {
    let ask = "GET /login HTTP/1.1\r\nHost: a\r\nConnection: close\r\nX-Forwarded-For: 10.0.0.1, 10.0.0.2\r\n\r\n";
    let here = IpAddr::from([127, 0, 0, 1]);
    let (address, _stop) = open(ConnectionLimits::default(), Some(here)).await;
    assert!(say(address, ask).await.ends_with("10.0.0.2"));
    let (address, _stop) = open(ConnectionLimits::default(), None).await;
    assert!(say(address, ask).await.ends_with("127.0.0.1"));
}

#[tokio::test]
async fn nobody_can_send_without_an_end() {
    let (address, _stop) = open(ConnectionLimits::default(), None).await;
    let head =
        "POST /login HTTP/1.1\r\nHost: a\r\nConnection: close\r\nContent-Length: 70000\r\n\r\n";
    let answer = say(address, &format!("{head}{}", "a".repeat(70_000))).await;
    assert!(answer.starts_with("HTTP/1.1 413"), "{answer}");
}
