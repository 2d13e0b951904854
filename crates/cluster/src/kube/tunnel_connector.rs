//! HTTP to the API servers through the hosts that they run on.

use crate::failover_dialer::FailoverDialer;
use futures::future::BoxFuture;
use hyper_util::client::legacy;
use hyper_util::client::legacy::connect::{Connected, Connection};
use hyper_util::rt::{TokioExecutor, TokioIo};
use kopsrun_connection::HostTunnel;
use kube::client::{Body, ConfigExt};
use kube::{Client, Config};
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tower::{BoxError, Service, ServiceBuilder};

pub(super) fn client(dialer: &FailoverDialer, config: &Config) -> Result<Client, kube::Error> {
    let https = config.rustls_https_connector_with_connector(TunnelConnector(dialer.clone()))?;
    let http: legacy::Client<_, Body> = legacy::Client::builder(TokioExecutor::new()).build(https);
    let dialer = dialer.clone();
    let service = ServiceBuilder::new()
        .layer(config.base_uri_layer())
        .map_request(move |request| with_pool_of_turn(request, dialer.turn_number()))
        .option_layer(config.auth_layer()?)
        .map_response(super::answer_limit::limit_body)
        .map_err(BoxError::from)
        .service(http);
    Ok(Client::new(service, config.default_namespace.clone()))
}

/// Gives the URL a port that changes with every failover. hyper pools idle connections by the URL's
/// port, which the dialer ignores. With a fixed port, a repeated request would take the next idle
/// connection to the API server that has just failed.
fn with_pool_of_turn(mut request: http::Request<Body>, turn: usize) -> http::Request<Body> {
    let mut parts = request.uri().clone().into_parts();
    parts.authority = format!("127.0.0.1:{}", 1024 + turn % 60_000).parse().ok();
    if let Ok(uri) = http::Uri::from_parts(parts) {
        *request.uri_mut() = uri;
    }
    request
}

#[derive(Clone)]
struct TunnelConnector(FailoverDialer);

impl Service<http::Uri> for TunnelConnector {
    type Response = TokioIo<TunnelStream>;
    type Error = io::Error;
    type Future = BoxFuture<'static, io::Result<Self::Response>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, _: http::Uri) -> Self::Future {
        let dialer = self.0.clone();
        Box::pin(async move { Ok(TokioIo::new(TunnelStream(dialer.dial().await?))) })
    }
}

/// A tunnel with the traits that hyper needs of a connection.
struct TunnelStream(HostTunnel);

impl Connection for TunnelStream {
    fn connected(&self) -> Connected {
        Connected::new()
    }
}

impl AsyncRead for TunnelStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_read(cx, buffer)
    }
}

impl AsyncWrite for TunnelStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(cx)
    }
}
