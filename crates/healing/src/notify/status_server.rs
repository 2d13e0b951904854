//! The daemon's HTTP server: serves metrics and health probes, and receives Alertmanager's alerts.

use super::firing_alerts::{AlertRejection, FiringAlerts};
use super::metrics::{HealingMetrics, KIND};
use axum::Router;
use axum::body::{Body, to_bytes};
use axum::extract::{Request, State};
use axum::http::StatusCode;
use axum::http::header::{AUTHORIZATION, CONTENT_TYPE};
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use kopsrun_safe_types::secret::Secret;
use sha2::{Digest, Sha256};
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpListener;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

/// Size limit of a request body, in bytes. A thousand alerts with long descriptions take 1 MB.
const MAX_BODY_BYTES: usize = 4 << 20;
/// Time limit for receiving a request body.
const BODY_LIMIT: Duration = Duration::from_secs(10);

/// A function that returns the reason as an error if the daemon isn't ready.
pub type ReadinessCheck = Arc<dyn Fn() -> Result<(), String> + Send + Sync>;

/// The state that the HTTP handlers share.
#[derive(Clone)]
pub struct StatusServer {
    pub metrics: Arc<HealingMetrics>,
    pub alerts: FiringAlerts,
    /// The bearer token that Alertmanager must send. Without one, alerts are accepted only on a
    /// loopback address: anyone who reaches the port could make a node look unhealthy.
    pub token: Option<Secret<String>>,
    /// True if the server listens on a loopback address.
    pub private: bool,
    pub ready: ReadinessCheck,
}

impl StatusServer {
    /// Serves requests until cancelled.
    pub async fn serve(self, listener: TcpListener, cancel: CancellationToken) -> io::Result<()> {
        let router = Router::new()
            .route("/metrics", get(metrics))
            .route("/healthz", get(|| async { "ok\n" }))
            .route("/readyz", get(ready))
            .route("/alerts", post(alerts))
            .with_state(self);
        let served = cancel.run_until_cancelled(async { axum::serve(listener, router).await });
        served.await.unwrap_or(Ok(()))
    }

    /// Returns true if the request may submit alerts.
    fn lets_in(&self, request: &Request) -> bool {
        let Some(token) = &self.token else {
            return self.private;
        };
        let shown = request
            .headers()
            .get(AUTHORIZATION)
            .map(|value| value.as_bytes());
        let shown = shown.and_then(|value| value.strip_prefix(b"Bearer "));
        shown.is_some_and(|shown| tokens_match(shown, token.expose().as_bytes()))
    }
}

/// Compares two tokens in a time that does not depend on how much of them matches.
pub fn tokens_match(shown: &[u8], token: &[u8]) -> bool {
    let shown = Sha256::digest(shown);
    let token = Sha256::digest(token);
    let different = shown
        .iter()
        .zip(token.iter())
        .fold(0, |all, (a, b)| all | (a ^ b));
    std::hint::black_box(different) == 0
}

async fn metrics(State(server): State<StatusServer>) -> Response {
    ([(CONTENT_TYPE, KIND)], server.metrics.text()).into_response()
}

async fn ready(State(server): State<StatusServer>) -> Response {
    match (server.ready)() {
        Ok(()) => "ok\n".into_response(),
        Err(why) => (StatusCode::SERVICE_UNAVAILABLE, format!("{why}\n")).into_response(),
    }
}

/// Receives alerts. Alertmanager retries after a 5xx status, and gives up after a 4xx status.
async fn alerts(State(server): State<StatusServer>, request: Request) -> StatusCode {
    if !server.lets_in(&request) {
        return StatusCode::UNAUTHORIZED;
    }
    match timeout(BODY_LIMIT, read(request.into_body())).await {
        Err(_) => StatusCode::REQUEST_TIMEOUT,
        Ok(Err(status)) => status,
        Ok(Ok(message)) => match server.alerts.take(message) {
            Ok(()) => StatusCode::OK,
            Err(AlertRejection::Version) => StatusCode::BAD_REQUEST,
            Err(AlertRejection::TooMany) => StatusCode::INSUFFICIENT_STORAGE,
        },
    }
}

async fn read(body: Body) -> Result<super::firing_alerts::AlertmanagerMessage, StatusCode> {
    let body = to_bytes(body, MAX_BODY_BYTES)
        .await
        .map_err(|_| StatusCode::PAYLOAD_TOO_LARGE)?;
    serde_json::from_slice(&body).map_err(|_| StatusCode::BAD_REQUEST)
}

#[cfg(test)]
mod tests {
    use super::*;
    use kopsrun_health::http_client::{TrustedCas, client_builder};
    use std::sync::atomic::{AtomicBool, Ordering};

    const MESSAGE: &str = r#"{"version":"4","status":"firing","alerts":[{"status":"firing",
        "labels":{"alertname":"DiskFails","node":"node1"},"startsAt":"2026-12-18T10:00:00Z"}]}"#;

    struct ServedStatus {
        url: String,
        alerts: FiringAlerts,
        ready: Arc<AtomicBool>,
        client: reqwest::Client,
    }

    async fn serve(token: Option<&str>) -> ServedStatus {
        serve_at(true, token).await
    }

    async fn serve_at(private: bool, token: Option<&str>) -> ServedStatus {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let url = format!("http://{}", listener.local_addr().expect("its address"));

        let alerts = FiringAlerts::new(Duration::from_secs(60));
        let ready = Arc::new(AtomicBool::new(false));
        let is_ready = Arc::clone(&ready);
        let server = StatusServer {
            metrics: Arc::new(HealingMetrics::new(false)),
            alerts: alerts.clone(),
            token: token.map(|token| token.to_owned().into()),
            private,
            ready: Arc::new(move || {
                if is_ready.load(Ordering::Relaxed) {
                    Ok(())
                } else {
                    Err("no node was looked at yet".to_owned())
                }
            }),
        };
        tokio::spawn(server.serve(listener, CancellationToken::new()));

        let builder = client_builder(TrustedCas::SystemAnd(None)).expect("a builder");
        ServedStatus {
            url,
            alerts,
            ready,
            client: builder.build().expect("a client"),
        }
    }

    impl ServedStatus {
        async fn get(&self, path: &str) -> (u16, String) {
            let answer = self
                .client
                .get(format!("{}{path}", self.url))
                .send()
                .await
                .expect("an answer");
            (
                answer.status().as_u16(),
                answer.text().await.expect("a text"),
            )
        }

        async fn post(&self, token: &str, body: impl Into<reqwest::Body>) -> u16 {
            let request = self.client.post(format!("{}/alerts", self.url));
            let answer = request.bearer_auth(token).body(body).send().await;
            answer.expect("an answer").status().as_u16()
        }
    }

    #[tokio::test]
    async fn status_page_reports_the_current_state() {
        let served = serve(None).await;
        assert_eq!(served.get("/healthz").await, (200, "ok\n".to_owned()));
        assert_eq!(
            served.get("/readyz").await,
            (503, "no node was looked at yet\n".to_owned())
        );
        served.ready.store(true, Ordering::Relaxed);
        assert_eq!(served.get("/readyz").await.0, 200);
        let (status, text) = served.get("/metrics").await;
        assert!(status == 200 && text.ends_with("# EOF\n"), "{text}");
        assert_eq!(served.get("/other").await.0, 404);
    }

    #[tokio::test]
    async fn takes_alerts_from_whoever_has_the_token() {
        let served = serve(Some("right")).await;
        assert_eq!(served.post("wrong", MESSAGE).await, 401);
        assert_eq!(served.post("", MESSAGE).await, 401);
        assert_eq!(served.alerts.firing_alerts(), []);
        assert_eq!(served.post("right", MESSAGE).await, 200);
        assert!(served.alerts.alert_for_node("node1", "DiskFails").is_some());
        assert_eq!(
            served
                .post("right", MESSAGE.replace("\"4\"", "\"5\""))
                .await,
            400
        );
        assert_eq!(served.post("right", "{").await, 400);
        assert_eq!(
            served.post("right", vec![b' '; MAX_BODY_BYTES + 1]).await,
            413
        );
    }

    /// Proves docs/security.md: "Alerts from other machines need a token".
    #[tokio::test]
    async fn a_public_address_takes_no_alerts_without_a_token() {
        let served = serve_at(false, None).await;
        assert_eq!(served.post("", MESSAGE).await, 401);
        assert_eq!(served.alerts.firing_alerts(), []);
    }
}
