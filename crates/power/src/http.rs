//! Requests to the APIs of clouds and BMCs: bounded in time and size, with errors that name what was asked and what was said.

use super::CloudError;
use super::error::brief;
use jiff::SignedDuration;
use kopsrun_health::http_client::{TrustedCas, client_builder, error_chain};
use kopsrun_safe_types::secret::Secret;
use reqwest::header::{HeaderMap, HeaderValue};
use reqwest::{Client, Method, StatusCode, Url};
use serde::de::DeserializeOwned;
use serde_json::Value;
use std::error::Error;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

/// No answer that is needed here is nearly as long.
const LONGEST: usize = 8 << 20;
const CONNECT: Duration = Duration::from_secs(10);
/// Pauses before a question is asked again.
const AGAIN: [Duration; 2] = [Duration::from_millis(200), Duration::from_secs(1)];
/// What DigitalOcean calls a window; a header that says more is wrong.
const MOST_PATIENCE: u64 = 3600;

pub(super) struct CloudHttpClient {
    client: Client,
    /// The API has said that until then all requests are refused.
    quiet: Mutex<Option<Instant>>,
}

#[derive(Clone)]
pub(super) struct CloudRequest {
    pub method: Method,
    pub url: Url,
    pub headers: HeaderMap,
    pub body: Option<Value>,
}

pub(super) struct CloudResponse {
    request: String,
    pub status: StatusCode,
    pub headers: HeaderMap,
    body: Vec<u8>,
}

/// The certificates that a BMC may present.
#[derive(Clone, Copy)]
pub(super) enum DeviceTrust<'a> {
    System,
    /// Those of the operator's own CAs, in PEM. No public CA may vouch for the device.
    Only(&'a [u8]),
    /// The certificate of its factory names no address.
    Anything,
}

impl CloudHttpClient {
    pub(super) fn new(
        timeout: SignedDuration,
        authorities: Option<&[u8]>,
    ) -> Result<Self, CloudError> {
        Self::from_builder(timeout, client_builder(TrustedCas::SystemAnd(authorities)))
    }

    /// For a BMC. It lies in the operator's own network, so no proxy is used.
    pub(super) fn for_device(
        timeout: SignedDuration,
        trust: DeviceTrust<'_>,
    ) -> Result<Self, CloudError> {
        let with_system_cas = || client_builder(TrustedCas::SystemAnd(None));
        let builder = match trust {
            DeviceTrust::System => with_system_cas(),
            DeviceTrust::Only(pem) => reqwest::Certificate::from_pem_bundle(pem)
                .map(TrustedCas::Only)
                .and_then(client_builder),
            DeviceTrust::Anything => {
                with_system_cas().map(|builder| builder.tls_danger_accept_invalid_certs(true))
            }
        };
        Self::from_builder(timeout, builder.map(reqwest::ClientBuilder::no_proxy))
    }

    fn from_builder(
        timeout: SignedDuration,
        builder: reqwest::Result<reqwest::ClientBuilder>,
    ) -> Result<Self, CloudError> {
        let wrong = |error: &dyn Error| CloudError::Settings(brief(&error_chain(error)));
        let timeout = Duration::try_from(timeout).map_err(|error| wrong(&error))?;
        let client = builder
            .and_then(|builder| {
                builder
                    .connect_timeout(CONNECT.min(timeout))
                    .timeout(timeout)
                    .build()
            })
            .map_err(|error| wrong(&error))?;
        Ok(Self {
            client,
            quiet: Mutex::new(None),
        })
    }

    /// Questions are asked again after a fault of the server or the line. Everything else is sent once: the caller looks
    /// at what is true before it repeats anything.
    pub(super) async fn send(&self, request: &CloudRequest) -> Result<CloudResponse, CloudError> {
        for pause in AGAIN {
            match self.send_once(request).await {
                Err(error) if request.method == Method::GET && is_transient(&error) => {
                    tokio::time::sleep(pause).await;
                }
                answer => return answer,
            }
        }
        self.send_once(request).await
    }

    async fn send_once(&self, request: &CloudRequest) -> Result<CloudResponse, CloudError> {
        self.may_ask()?;
        let name = name(request);
        let lost = |error: reqwest::Error| CloudError::Unreachable {
            request: name.clone(),
            why: if error.is_timeout() {
                "the request timed out".to_owned()
            } else {
                brief(&error_chain(&error.without_url()))
            },
        };
        let mut builder = self
            .client
            .request(request.method.clone(), request.url.clone());
        builder = builder.headers(request.headers.clone());
        if let Some(body) = &request.body {
            builder = builder
                .header("content-type", "application/json")
                .body(body.to_string());
        }
        let mut response = builder.send().await.map_err(lost)?;
        let (status, headers) = (response.status(), response.headers().clone());
        let mut body = Vec::new();
        while let Some(piece) = response.chunk().await.map_err(lost)? {
            if body.len() + piece.len() > LONGEST {
                let why = format!("larger than {LONGEST} bytes");
                return Err(CloudError::Strange { request: name, why });
            }
            body.extend_from_slice(&piece);
        }
        if status == StatusCode::TOO_MANY_REQUESTS {
            return Err(self.be_quiet(&headers));
        }
        if status.is_client_error() || status.is_server_error() {
            return Err(CloudError::Refused {
                request: name,
                status: status.as_u16(),
                said: api_message(&body),
            });
        }
        Ok(CloudResponse {
            request: name,
            status,
            headers,
            body,
        })
    }

    fn may_ask(&self) -> Result<(), CloudError> {
        let quiet = *self.quiet.lock().unwrap_or_else(PoisonError::into_inner);
        let left = quiet.and_then(|until| until.checked_duration_since(Instant::now()));
        match left {
            Some(left) if !left.is_zero() => Err(CloudError::Limited {
                seconds: left.as_secs() + 1,
            }),
            _ => Ok(()),
        }
    }

    fn be_quiet(&self, headers: &HeaderMap) -> CloudError {
        let seconds = retry_after_seconds(headers, SystemTime::now());
        let until = Instant::now() + Duration::from_secs(seconds);
        *self.quiet.lock().unwrap_or_else(PoisonError::into_inner) = Some(until);
        CloudError::Limited { seconds }
    }
}

impl CloudResponse {
    pub(super) fn read<T: DeserializeOwned>(&self) -> Result<T, CloudError> {
        serde_json::from_slice(&self.body)
            .map_err(|error| self.unexpected_answer(&error.to_string()))
    }

    pub(super) fn unexpected_answer(&self, why: &str) -> CloudError {
        CloudError::Strange {
            request: self.request.clone(),
            why: why.to_owned(),
        }
    }
}

/// A header's value that no debug output shows.
pub(super) fn sensitive_header(value: &Secret<String>) -> Result<HeaderValue, CloudError> {
    let mut value = HeaderValue::from_str(value.expose()).map_err(|_| {
        CloudError::Settings(
            "the token contains characters that are not allowed in an HTTP header".to_owned(),
        )
    })?;
    value.set_sensitive(true);
    Ok(value)
}

/// The URL with more segments: each is one, whatever letters it has.
pub(super) fn join_url(base: &Url, segments: &[&str]) -> Result<Url, CloudError> {
    let mut url = base.clone();
    if let Some(empty) = segments
        .iter()
        .find(|segment| matches!(**segment, "" | "." | ".."))
    {
        return Err(CloudError::Settings(format!("{empty:?} is not a valid ID")));
    }
    url.path_segments_mut()
        .map_err(|()| CloudError::Settings(format!("{base} is not a valid base URL")))?
        .pop_if_empty()
        .extend(segments);
    Ok(url)
}

/// Without the query and what stands before the host: both may hold secrets.
fn name(request: &CloudRequest) -> String {
    let host = request.url.host_str().unwrap_or_default();
    format!("{} {host}{}", request.method, request.url.path())
}

/// Whether the same question may soon be answered. One that took the whole time isn't asked again at once.
fn is_transient(error: &CloudError) -> bool {
    match error {
        CloudError::Refused { status, .. } => *status >= 500,
        CloudError::Unreachable { why, .. } => why != "the request timed out",
        _ => false,
    }
}

/// Seconds until the next request: `Retry-After` has them, `RateLimit-Reset` the time at which they are over.
fn retry_after_seconds(headers: &HeaderMap, now: SystemTime) -> u64 {
    let number = |name: &str| headers.get(name)?.to_str().ok()?.trim().parse::<u64>().ok();
    let now = now.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
    let reset = || Some(number("ratelimit-reset")?.saturating_sub(now));
    number("retry-after")
        .or_else(reset)
        .unwrap_or(60)
        .clamp(1, MOST_PATIENCE)
}

/// What the API says about it, wherever it puts that.
fn api_message(body: &[u8]) -> String {
    fn find(value: &Value) -> Option<&str> {
        let object = value.as_object()?;
        let text = |key| {
            object
                .get(key)
                .and_then(Value::as_str)
                .filter(|text| !text.is_empty())
        };
        let deeper = || {
            let lists = object.values().filter_map(Value::as_array).flatten();
            object.values().chain(lists).find_map(find)
        };
        text("message")
            .or_else(|| text("detail"))
            .or_else(deeper)
            .or_else(|| text("explanation"))
    }
    let value: Option<Value> = serde_json::from_slice(body).ok();
    match value.as_ref().and_then(find) {
        Some(text) => brief(text),
        None => brief(&String::from_utf8_lossy(body)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_what_an_api_says() {
        let texts = [
            (
                r#"{"id":"not_found","message":"no such node"}"#,
                "no such node",
            ),
            (r#"{"error":{"code":401,"message":"expired"}}"#, "expired"),
            (
                r#"{"errors":[{"status":400,"detail":"too few"}]}"#,
                "too few",
            ),
            (
                r#"{"explanation":"general","error":{"message":"special"}}"#,
                "special",
            ),
            ("<html>\n bad   gateway", "<html> bad gateway"),
        ];
        for (body, text) in texts {
            assert_eq!(api_message(body.as_bytes()), text);
        }
    }

    #[test]
    fn patience_has_bounds() {
        let now = UNIX_EPOCH + Duration::from_secs(1000);
        let headers = |name: &'static str, value: &'static str| {
            HeaderMap::from_iter([(name.parse().unwrap(), HeaderValue::from_static(value))])
        };
        assert_eq!(retry_after_seconds(&headers("retry-after", "7"), now), 7);
        assert_eq!(
            retry_after_seconds(&headers("ratelimit-reset", "1030"), now),
            30
        );
        assert_eq!(
            retry_after_seconds(&headers("ratelimit-reset", "10"), now),
            1
        );
        assert_eq!(
            retry_after_seconds(&headers("ratelimit-reset", "99999999"), now),
            MOST_PATIENCE
        );
        assert_eq!(retry_after_seconds(&HeaderMap::new(), now), 60);
    }

    #[test]
    fn an_id_stays_one_segment() {
        let base = Url::parse("https://api/v2/").unwrap();
        let url = join_url(&base, &["nodes", "a/../b?c"]).unwrap();
        assert_eq!(url.as_str(), "https://api/v2/nodes/a%2F..%2Fb%3Fc");
        assert!(join_url(&base, &["nodes", ""]).is_err());
    }
}
