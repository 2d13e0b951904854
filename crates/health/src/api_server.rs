//! Whether an API server is ready (<https://kubernetes.io/docs/reference/using-api/health-checks/>).

/// The URL path of the readiness check.
pub const PATH: &str = "/readyz";

/// A request without credentials was refused. That proves only that the server runs: it may have `--anonymous-auth=false`, or it is
/// starting and hasn't read its RBAC rules yet.
pub fn is_refusal(status: Option<u16>) -> bool {
    matches!(status, Some(401 | 403))
}

/// Explains the HTTP status of the check, or a missing answer. Returns `None` if the server is ready, or [refuses](is_refusal) to say.
pub fn why_not_ready(status: Option<u16>) -> Option<String> {
    match status {
        Some(200) => None,
        _ if is_refusal(status) => None,
        Some(status) => Some(format!("isn't ready: {PATH} returns {status}")),
        None => Some("doesn't answer".to_owned()),
    }
}
