//! The errors of etcd calls, grouped by how the caller can react.

use crate::RemoteHostError;
use crate::common_cause::describe_causes;
use std::error::Error;
use std::time::Duration;
use tonic::Code;

#[derive(Debug, Clone, thiserror::Error)]
pub enum EtcdError {
    /// No host gives access to the cluster.
    #[error("can't reach etcd through any host{}", reasons(.closed))]
    NoWayIn {
        closed: Vec<(String, RemoteHostError)>,
    },
    /// A member is unreachable. The text names the address.
    #[error("{0}")]
    Unreachable(String),
    #[error("failed to {what} within {} s", .limit.as_secs())]
    Timeout { what: String, limit: Duration },
    /// etcd answered, with an error.
    #[error("failed to {what}: {message}")]
    Call {
        what: String,
        code: Code,
        message: String,
    },
    /// etcd is running, but denies access to kopsrun. The text says why.
    #[error("etcd has authentication on, and {0}")]
    Denied(String),
    /// The request is impossible or unsafe.
    #[error("{0}")]
    Refused(String),
}

pub(crate) fn reasons(closed: &[(String, RemoteHostError)]) -> String {
    match closed {
        [] => String::new(),
        closed => format!(": {}", describe_causes(closed).join("; ")),
    }
}

impl EtcdError {
    pub(crate) fn timeout(what: &str, limit: Duration) -> Self {
        Self::Timeout {
            what: what.to_owned(),
            limit,
        }
    }

    pub(crate) fn call(what: &str, error: etcd_client::Error) -> Self {
        match error {
            etcd_client::Error::GRpcStatus(status) => Self::Call {
                what: what.to_owned(),
                code: status.code(),
                message: status.message().to_owned(),
            },
            other => Self::Call {
                what: what.to_owned(),
                code: Code::Unavailable,
                message: Self::chain(&other),
            },
        }
    }

    /// Formats an error with all its causes: a transport error has the reason only in the last one.
    pub(crate) fn chain(error: &dyn Error) -> String {
        let mut text = error.to_string();
        let mut cause = error.source();
        while let Some(inner) = cause {
            let more = inner.to_string();
            if !text.contains(&more) {
                text = format!("{text}: {more}");
            }
            cause = inner.source();
        }
        text
    }

    /// Returns true if etcd refused the request itself, so that another member would give the same
    /// answer.
    pub fn is_final(&self) -> bool {
        match self {
            _ if self.is_denied() => true,
            Self::Call { code, .. } => !matches!(
                code,
                Code::Unavailable
                    | Code::DeadlineExceeded
                    | Code::Unknown
                    | Code::Cancelled
                    | Code::Internal
            ),
            Self::Refused(_) => true,
            _ => false,
        }
    }

    /// Returns true if etcd's access control refused the call. Checks the text, because the status
    /// codes differ by release and call.
    pub(crate) fn is_denied(&self) -> bool {
        let answers = [
            "permission denied",
            "user name is empty",
            "user name not found",
            "user not found",
        ];
        let has_answer = |words| {
            ["etcdserver", "auth"]
                .iter()
                .any(|part| self.message_contains(&format!("{part}: {words}")))
        };
        matches!(self, Self::Denied(_)) || answers.into_iter().any(has_answer)
    }

    /// Returns true if etcd refused a write because of the NOSPACE alarm.
    pub fn is_database_full(&self) -> bool {
        self.message_contains("database space exceeded")
    }

    pub(crate) fn message_contains(&self, words: &str) -> bool {
        matches!(self, Self::Call { message, .. } if message.to_ascii_lowercase().contains(words))
    }
}
