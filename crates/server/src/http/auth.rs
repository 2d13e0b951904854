//! What every request goes through: who it is, whether he may, how often, and what is written down of it.

use super::listener::ClientPeer;
use super::users::{AuthMethod, AuthenticatedUser, UserDirectory, UserRole};
use axum::body::{Body, Bytes, to_bytes};
use axum::extract::{ConnectInfo, Request, State};
use axum::http::header::{
    AUTHORIZATION, COOKIE, HOST, HeaderMap, HeaderName, HeaderValue, LOCATION, ORIGIN, SET_COOKIE,
};
use axum::http::{Method, StatusCode, Uri};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use governor::{DefaultKeyedRateLimiter, Quota, RateLimiter};
use jiff::Timestamp;
use kopsrun_healing::notify::AuditLog;
use serde_json::json;
use std::net::IpAddr;
use std::num::NonZeroU32;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tokio::time::timeout;

const SESSION: &str = "kopsrun_session";
/// Requests of one address: a page asks for a few things at once, a person for a page now and then.
const RATE: (u32, u32) = (50, 200);
/// Wrong proofs of one address: one every ten seconds, after ten.
const WRONG: (Duration, u32) = (Duration::from_secs(10), 10);
/// Addresses are forgotten when so many are known.
const MANY: usize = 10_000;
/// What may be sent: forms, not files; and how long that may take.
const LONGEST: usize = 64 << 10;
const PATIENCE: Duration = Duration::from_secs(10);
/// A page gets everything from here, and is shown in no other.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; \
                      form-action 'self'; frame-ancestors 'none'; base-uri 'none'";

pub struct Authenticator {
    people: UserDirectory,
    /// Cookies are for connections with TLS only.
    secure: bool,
    /// Tells who asks, in `X-Forwarded-For`.
    proxy: Option<IpAddr>,
    audit: Option<Mutex<AuditLog>>,
    requests: DefaultKeyedRateLimiter<IpAddr>,
    wrong: DefaultKeyedRateLimiter<IpAddr>,
}

/// Why somebody isn't let in, or not let do it.
#[derive(Debug, PartialEq, Eq)]
struct AccessRefusal(StatusCode, String);

impl Authenticator {
    pub fn new(
        people: UserDirectory,
        secure: bool,
        proxy: Option<IpAddr>,
        audit: Option<AuditLog>,
    ) -> Self {
        let at_least_one = |count| NonZeroU32::new(count).unwrap_or(NonZeroU32::MIN);
        let requests = Quota::per_second(at_least_one(RATE.0)).allow_burst(at_least_one(RATE.1));
        let wrong = Quota::with_period(WRONG.0).unwrap_or(Quota::per_minute(NonZeroU32::MIN));
        Self {
            people,
            secure,
            proxy,
            audit: audit.map(Mutex::new),
            requests: RateLimiter::keyed(requests),
            wrong: RateLimiter::keyed(wrong.allow_burst(at_least_one(WRONG.1))),
        }
    }

    /// Write down what somebody did. Without it nothing is done: an audit with holes is none.
    fn note(&self, event: &serde_json::Value) -> Result<(), AccessRefusal> {
        let word = |key: &str| event[key].as_str().unwrap_or_default();
        let (who, from, what) = (word("who"), word("from"), word("what"));
        match event["refused"].as_str() {
            Some(why) => tracing::warn!("{who} ({from}): {what}: refused: {why}"),
            None => tracing::info!("{who} ({from}): {what}"),
        }
        let Some(audit) = &self.audit else {
            return Ok(());
        };
        let mut audit = audit.lock().unwrap_or_else(PoisonError::into_inner);
        audit.append(event).map_err(|error| {
            AccessRefusal(
                StatusCode::INTERNAL_SERVER_ERROR,
                format!("request refused: the audit log cannot be written: {error}"),
            )
        })
    }

    /// A token that was typed into the page.
    ///
    /// # Errors
    /// The status and a sentence.
    pub fn sign_in(
        &self,
        token: &str,
        peer: &ClientPeer,
    ) -> Result<HeaderValue, (StatusCode, String)> {
        let guest = self.people.by_token(token.trim(), Timestamp::now());
        self.begin_session(guest, peer, "signs in")
    }

    /// The same for the code of a sign-in link.
    pub fn sign_in_by_link(
        &self,
        code: &str,
        peer: &ClientPeer,
    ) -> Result<HeaderValue, (StatusCode, String)> {
        let guest = self.people.by_link(code, Timestamp::now());
        self.begin_session(guest, peer, "signs in with the link")
    }

    fn begin_session(
        &self,
        guest: Result<AuthenticatedUser, String>,
        peer: &ClientPeer,
        what: &str,
    ) -> Result<HeaderValue, (StatusCode, String)> {
        let now = Timestamp::now();
        let guest = self.throttle_failures(guest, peer, what);
        let guest = guest.map_err(|AccessRefusal(status, why)| (status, why))?;
        let event = json!({
            "who": guest.name,
            "from": peer.address.to_string(),
            "what": what,
        });
        // Looking is never refused, also with a full disk.
        if let Err(AccessRefusal(_, why)) = self.note(&event) {
            tracing::error!("{why}");
        }
        let session = self.people.session(&guest, now);
        Ok(self.cookie(&session, "43200"))
    }

    pub fn sign_out(&self, headers: &HeaderMap) -> HeaderValue {
        if let Some(session) = session(headers) {
            self.people.end_session(&session, Timestamp::now());
        }
        self.cookie("", "0")
    }

    fn cookie(&self, session: &str, age: &str) -> HeaderValue {
        let secure = if self.secure { "; Secure" } else { "" };
        let text =
            format!("{SESSION}={session}; HttpOnly; SameSite=Lax; Path=/; Max-Age={age}{secure}");
        HeaderValue::from_str(&text).unwrap_or(HeaderValue::from_static(""))
    }

    /// Whoever guesses is slowed down.
    fn throttle_failures(
        &self,
        guest: Result<AuthenticatedUser, String>,
        peer: &ClientPeer,
        what: &str,
    ) -> Result<AuthenticatedUser, AccessRefusal> {
        guest.map_err(|why| {
            if self.audit_refusal(None, peer, what, &why) {
                AccessRefusal(StatusCode::UNAUTHORIZED, why)
            } else {
                AccessRefusal(
                    StatusCode::TOO_MANY_REQUESTS,
                    "too many failed sign-in attempts: wait a minute".to_owned(),
                )
            }
        })
    }

    /// Write down that somebody may not do what he tries. Returns whether his address hasn't tried too often: beyond that
    /// nothing is written, or he could fill the disk.
    fn audit_refusal(&self, who: Option<&str>, peer: &ClientPeer, what: &str, why: &str) -> bool {
        if self.wrong.len() > MANY {
            self.wrong.retain_recent();
        }
        if self.wrong.check_key(&network(peer.address.ip())).is_err() {
            return false;
        }
        // What strangers write there is short.
        let what: String = what.chars().take(200).collect();
        let event = json!({
            "who": who,
            "from": peer.address.to_string(),
            "what": what,
            "refused": why,
        });
        // Refused he is also with a full disk.
        if let Err(AccessRefusal(_, why)) = self.note(&event) {
            tracing::error!("{why}");
        }
        true
    }

    fn identify_user(
        &self,
        headers: &HeaderMap,
        peer: &ClientPeer,
        what: &str,
    ) -> Result<AuthenticatedUser, AccessRefusal> {
        let now = Timestamp::now();
        // A proxy may send what others of its kind ask for.
        let shown = headers.get(AUTHORIZATION);
        let token = shown.and_then(|shown| shown.to_str().ok()?.strip_prefix("Bearer "));
        if let Some(token) = token {
            return self.throttle_failures(self.people.by_token(token, now), peer, what);
        }
        let refused = |why| Err(AccessRefusal(StatusCode::UNAUTHORIZED, why));
        let session = session(headers).map(|session| self.people.by_session(&session, now));
        match (session, &peer.certificate) {
            (Some(Ok(guest)), _) => Ok(guest),
            (_, Some(name)) => {
                self.throttle_failures(self.people.by_certificate(name, now), peer, what)
            }
            (Some(Err(why)), None) => refused(why),
            (None, None) => {
                refused("authentication required: sign in or send a bearer token".to_owned())
            }
        }
    }

    fn authenticate(
        &self,
        request: &Request,
        peer: &ClientPeer,
    ) -> Result<Option<AuthenticatedUser>, AccessRefusal> {
        if self.requests.len() > MANY {
            self.requests.retain_recent();
        }
        if self.requests.check_key(&peer.address.ip()).is_err() {
            let why = "too many requests".to_owned();
            return Err(AccessRefusal(StatusCode::TOO_MANY_REQUESTS, why));
        }
        if is_open(request.uri().path()) {
            return Ok(None);
        }
        let what = format!("{} {}", request.method(), request.uri().path());
        let guest = self.identify_user(request.headers(), peer, &what)?;
        if is_read_only(request.method()) {
            return Ok(Some(guest));
        }
        let why = if guest.by == AuthMethod::Browser && !is_same_origin(request.headers()) {
            "cross-site request refused".to_owned()
        } else if guest.role < UserRole::Operator && request.uri().path() != "/logout" {
            format!("{} has read-only access", guest.name)
        } else {
            return Ok(Some(guest));
        };
        self.audit_refusal(Some(&guest.name), peer, &what, &why);
        Err(AccessRefusal(StatusCode::FORBIDDEN, why))
    }

    /// The request of somebody who may make it, with all that he has sent. What it changes is written down.
    async fn admit(&self, request: Request, peer: &ClientPeer) -> Result<Request, AccessRefusal> {
        let guest = self.authenticate(&request, peer)?;
        let (mut parts, body) = request.into_parts();
        let sent = if is_read_only(&parts.method) {
            Bytes::new()
        } else {
            read_body(body).await?
        };
        if let Some(guest) = guest {
            if !is_read_only(&parts.method) {
                self.note(&json!({
                    "who": guest.name,
                    "from": peer.address.to_string(),
                    "what": format!("{} {}", parts.method, parts.uri.path()),
                    "sent": String::from_utf8_lossy(&sent),
                }))?;
            }
            parts.extensions.insert(guest);
        }
        Ok(Request::from_parts(parts, Body::from(sent)))
    }

    /// Who asks, as the proxy says it. What others write before its word is theirs.
    fn behind_proxy(&self, headers: &HeaderMap, peer: &mut ClientPeer) {
        if self.proxy != Some(peer.address.ip()) {
            return;
        }
        let last = headers.get_all("x-forwarded-for").iter().next_back();
        let last = last.and_then(|value| value.to_str().ok()?.rsplit(',').next());
        if let Some(Ok(address)) = last.map(|address| address.trim().parse()) {
            peer.address.set_ip(address);
        }
    }
}

/// Somebody with an address of IPv6 has all of its network.
fn network(address: IpAddr) -> IpAddr {
    match address {
        IpAddr::V6(address) => {
            let network = address.to_bits() >> 64 << 64;
            IpAddr::V6(network.into())
        }
        address => address,
    }
}

fn is_read_only(method: &Method) -> bool {
    [Method::GET, Method::HEAD].contains(method)
}

/// What a browser keeps since somebody has signed in.
fn session(headers: &HeaderMap) -> Option<String> {
    let texts = headers.get_all(COOKIE).iter();
    let mut pairs = texts
        .filter_map(|value| value.to_str().ok())
        .flat_map(|text| text.split("; "))
        .filter_map(|pair| pair.split_once('='));
    let (_, session) = pairs.find(|(name, _)| *name == SESSION)?;
    Some(session.to_owned())
}

async fn read_body(body: Body) -> Result<Bytes, AccessRefusal> {
    match timeout(PATIENCE, to_bytes(body, LONGEST)).await {
        Ok(Ok(sent)) => Ok(sent),
        Ok(Err(_)) => Err(AccessRefusal(
            StatusCode::PAYLOAD_TOO_LARGE,
            format!("the request body is larger than {} KiB", LONGEST >> 10),
        )),
        Err(_) => Err(AccessRefusal(
            StatusCode::REQUEST_TIMEOUT,
            "timed out while reading the request body".to_owned(),
        )),
    }
}

/// What everybody may see: whether the daemon lives, and how to get in.
fn is_open(path: &str) -> bool {
    ["/healthz", "/readyz", "/login"].contains(&path) || path.starts_with("/static/")
}

/// Browsers say where a request comes from; one that doesn't is none.
pub fn is_same_origin(headers: &HeaderMap) -> bool {
    let text = |name: HeaderName| headers.get(name).and_then(|value| value.to_str().ok());
    match text(HeaderName::from_static("sec-fetch-site")) {
        Some(site) => site == "same-origin",
        None => {
            let origin = text(ORIGIN).and_then(|origin| origin.split_once("://"));
            origin.is_some_and(|(_, host)| Some(host) == text(HOST))
        }
    }
}

/// Where somebody is sent who has to sign in first.
fn login(uri: &Uri) -> String {
    let wanted = uri.path_and_query().map_or("/", |path| path.as_str());
    let next: String = url::form_urlencoded::byte_serialize(wanted.as_bytes()).collect();
    format!("/login?next={next}")
}

/// The layer around everything.
pub async fn authorize(
    State(gate): State<Arc<Authenticator>>,
    ConnectInfo(mut peer): ConnectInfo<ClientPeer>,
    mut request: Request,
    next: Next,
) -> Response {
    gate.behind_proxy(request.headers(), &mut peer);
    request.extensions_mut().insert(ConnectInfo(peer.clone()));
    let (uri, method) = (request.uri().clone(), request.method().clone());
    let is_api = uri.path().starts_with("/api/") || uri.path() == "/metrics";
    let mut response = match gate.admit(request, &peer).await {
        Ok(request) => next.run(request).await,
        Err(AccessRefusal(StatusCode::UNAUTHORIZED, _)) if !is_api && method == Method::GET => {
            let to = HeaderValue::from_str(&login(&uri));
            let to = to.unwrap_or(HeaderValue::from_static("/login"));
            (StatusCode::SEE_OTHER, [(LOCATION, to)]).into_response()
        }
        Err(AccessRefusal(status, why)) => crate::api::error_response(status, &why),
    };
    let headers = response.headers_mut();
    for (name, value) in [
        ("content-security-policy", POLICY),
        ("x-content-type-options", "nosniff"),
        ("referrer-policy", "same-origin"),
        ("x-frame-options", "DENY"),
    ] {
        headers.insert(
            HeaderName::from_static(name),
            HeaderValue::from_static(value),
        );
    }
    if !headers.contains_key("cache-control") {
        headers.insert("cache-control", HeaderValue::from_static("no-store"));
    }
    response
}

/// A cookie and where to go on.
pub fn redirect_with_cookie(cookie: HeaderValue, to: &str) -> Response {
    let to = HeaderValue::from_str(to).unwrap_or(HeaderValue::from_static("/"));
    (
        StatusCode::SEE_OTHER,
        [(SET_COOKIE, cookie), (LOCATION, to)],
    )
        .into_response()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn headers(pairs: &[(&'static str, &'static str)]) -> HeaderMap {
        let pairs = pairs.iter().map(|(name, value)| {
            (
                HeaderName::from_static(name),
                HeaderValue::from_static(value),
            )
        });
        pairs.collect()
    }

    #[test]
    fn other_sites_can_send_nothing() {
        for (pairs, ours) in [
            (&[("sec-fetch-site", "same-origin")][..], true),
            (&[("sec-fetch-site", "cross-site")], false),
            (&[("sec-fetch-site", "same-site")], false),
            (
                &[
                    ("origin", "http://127.0.0.1:8620"),
                    ("host", "127.0.0.1:8620"),
                ],
                true,
            ),
            (
                &[
                    ("origin", "http://evil.example"),
                    ("host", "127.0.0.1:8620"),
                ],
                false,
            ),
            (&[("origin", "null"), ("host", "127.0.0.1:8620")], false),
            (&[("host", "127.0.0.1:8620")], false),
        ] {
            assert_eq!(is_same_origin(&headers(pairs)), ours, "{pairs:?}");
        }
    }

    #[test]
    fn the_way_back_is_kept() {
        let uri = "/runs/1?all=yes&x=%2F".parse().expect("an address");
        assert_eq!(
            login(&uri),
            "/login?next=%2Fruns%2F1%3Fall%3Dyes%26x%3D%252F"
        );
    }
}
