//! Whether an API server is ready (<https://kubernetes.io/docs/reference/using-api/health-checks/>).

/// What is asked for, through TLS.
pub const PATH: &str = "/readyz";

/// By the HTTP status of the answer, if there was one. None: it is ready.
pub fn why_not_ready(status: Option<u16>) -> Option<String> {
    match status {
        // Where nobody may ask without a name, a refusal is all there is.
        Some(200 | 401 | 403) => None,
        Some(status) => Some(format!("isn't ready: {PATH} returns {status}")),
        None => Some("doesn't answer".to_owned()),
    }
}
