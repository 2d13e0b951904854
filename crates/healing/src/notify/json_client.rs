//! An HTTP client that posts JSON to the receivers of notifications.

use kopsrun_health::http_client::{TrustedCas, client_builder, error_chain};
use kopsrun_safe_types::secret::Secret;
use reqwest::{Client, StatusCode, Url};
use serde::Serialize;
use std::error::Error;
use std::time::Duration;

const CONNECT_LIMIT: Duration = Duration::from_secs(5);
const ANSWER_LIMIT: Duration = Duration::from_secs(15);
/// The longest pause that a receiver may request with `Retry-After`, in seconds.
const MAX_RETRY_AFTER_SECONDS: u64 = 600;

/// The URL and credentials of a receiver.
#[derive(Debug, Clone)]
pub struct HttpTarget {
    /// A secret in many cases: anyone who knows the URL of a Slack webhook can post to it.
    pub url: Secret<String>,
    pub login: HttpLogin,
    /// CA certificates (PEM) that are trusted in addition to the system's.
    pub authorities: Option<Vec<u8>>,
}

#[derive(Debug, Clone, Default)]
pub enum HttpLogin {
    #[default]
    None,
    Bearer(Secret<String>),
    Basic {
        user: String,
        password: Secret<String>,
    },
}

#[derive(Debug, thiserror::Error)]
pub enum TargetError {
    /// The message omits the URL, which may be a secret.
    #[error("invalid receiver URL: {0}")]
    Url(String),
    #[error("cannot use the receiver's CA certificates: {0}")]
    Authorities(String),
}

/// An HTTP client for one receiver.
pub(super) struct JsonClient {
    client: Client,
    url: Url,
    login: HttpLogin,
}

/// The reason why a request was not delivered or not accepted.
#[derive(Debug)]
pub(super) struct PostRefusal {
    pub why: String,
    /// True if the same request would be refused again.
    pub lasting: bool,
    /// The pause that the receiver requested with `Retry-After`.
    pub pause: Option<Duration>,
}

impl JsonClient {
    /// Creates a client that posts to the target's URL with the segments of `path` appended.
    pub fn new(target: &HttpTarget, path: &[&str]) -> Result<Self, TargetError> {
        let url = Url::parse(target.url.expose());
        let mut url = url.map_err(|error| TargetError::Url(error.to_string()))?;
        if !["http", "https"].contains(&url.scheme()) {
            return Err(TargetError::Url(
                "it must start with http or https".to_owned(),
            ));
        }
        if !path.is_empty()
            && let Ok(mut segments) = url.path_segments_mut()
        {
            segments.pop_if_empty().extend(path);
        }

        let client = client_builder(TrustedCas::SystemAnd(target.authorities.as_deref()))
            .and_then(|builder| {
                builder
                    .connect_timeout(CONNECT_LIMIT)
                    .timeout(ANSWER_LIMIT)
                    .build()
            })
            .map_err(|error| TargetError::Authorities(error_chain(&error)))?;
        Ok(Self {
            client,
            url,
            login: target.login.clone(),
        })
    }

    pub async fn send(&self, body: &impl Serialize) -> Result<(), PostRefusal> {
        let body =
            serde_json::to_string(body).map_err(|error| PostRefusal::permanent_error(&error))?;
        let request = self.client.post(self.url.clone());
        let request = match &self.login {
            HttpLogin::None => request,
            HttpLogin::Bearer(token) => request.bearer_auth(token.expose()),
            HttpLogin::Basic { user, password } => {
                request.basic_auth(user, Some(password.expose()))
            }
        };
        let request = request
            .header("content-type", "application/json")
            .body(body);

        let answer = request.send().await.map_err(|error| PostRefusal {
            // The URL may be a secret.
            why: format!("{}: {}", self.host(), error_chain(&error.without_url())),
            lasting: false,
            pause: None,
        })?;
        let status = answer.status();
        if status.is_success() {
            return Ok(());
        }

        let pause = answer
            .headers()
            .get("retry-after")
            .and_then(|value| value.to_str().ok()?.parse().ok());
        // These client errors are not caused by the request's content, so a retry may succeed.
        let temporary = [StatusCode::REQUEST_TIMEOUT, StatusCode::TOO_MANY_REQUESTS];
        Err(PostRefusal {
            why: format!("{} answered {status}", self.host()),
            lasting: status.is_client_error() && !temporary.contains(&status),
            pause: pause
                .map(|seconds: u64| Duration::from_secs(seconds.min(MAX_RETRY_AFTER_SECONDS))),
        })
    }

    fn host(&self) -> &str {
        self.url.host_str().unwrap_or_default()
    }
}

impl PostRefusal {
    fn permanent_error(error: &dyn Error) -> Self {
        Self {
            why: error_chain(error),
            lasting: true,
            pause: None,
        }
    }
}

/// Stores the latest delivery error in `trouble` and logs each change once. Without the log entry,
/// operators would wait for messages that never arrive.
pub(super) fn note(trouble: &mut Option<String>, now: Option<String>) {
    if *trouble == now {
        return;
    }
    match &now {
        Some(why) => tracing::warn!("cannot send notifications: {why}"),
        None => tracing::info!("notifications work again"),
    }
    *trouble = now;
}
