//! An HTTP server on loopback that records JSON requests, for tests.

use axum::Router;
use axum::extract::{Request, State};
use axum::http::StatusCode;
use serde_json::Value;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU16, Ordering};
use std::time::Duration;
use tokio::net::TcpListener;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::time::timeout;

pub struct TestReceiver {
    address: SocketAddr,
    answer: Arc<AtomicU16>,
    got: UnboundedReceiver<ReceivedRequest>,
}

pub struct ReceivedRequest {
    pub path: String,
    pub authorization: Option<String>,
    pub body: Value,
}

type SharedRequests = State<(Arc<AtomicU16>, UnboundedSender<ReceivedRequest>)>;

async fn take(State((answer, to)): SharedRequests, request: Request) -> StatusCode {
    let authorization = request.headers().get("authorization");
    let authorization = authorization.map(|value| value.to_str().expect("text").to_owned());
    let path = request.uri().path().to_owned();
    let body = axum::body::to_bytes(request.into_body(), 1 << 20)
        .await
        .expect("a body");
    let body = serde_json::from_slice(&body).expect("JSON");
    let status = StatusCode::from_u16(answer.load(Ordering::Relaxed)).expect("a status");
    let got = ReceivedRequest {
        path,
        authorization,
        body,
    };
    // The test may have ended.
    to.send(got).ok();
    status
}

impl TestReceiver {
    pub async fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let address = listener.local_addr().expect("its address");
        let (to, got) = unbounded_channel();
        let answer = Arc::new(AtomicU16::new(200));
        let router = Router::new()
            .fallback(take)
            .with_state((Arc::clone(&answer), to));
        tokio::spawn(async move { axum::serve(listener, router).await });
        Self {
            address,
            answer,
            got,
        }
    }

    pub fn url(&self, path: &str) -> String {
        format!("http://{}{path}", self.address)
    }

    /// Answers all further requests with this status.
    pub fn refuse(&self, status: u16) {
        self.answer.store(status, Ordering::Relaxed);
    }

    pub async fn next(&mut self) -> ReceivedRequest {
        let next = timeout(Duration::from_secs(10), self.got.recv()).await;
        next.expect("something was sent").expect("the server runs")
    }

    /// Returns true if no request arrives within `long`.
    pub async fn silent(&mut self, long: Duration) -> bool {
        timeout(long, self.got.recv()).await.is_err()
    }
}
