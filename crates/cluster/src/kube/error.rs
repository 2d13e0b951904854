//! The errors of Kubernetes API calls, grouped by how the caller can react.

use crate::RemoteHostError;
use crate::error::{EtcdError, reasons};
use kube::core::Status;
use std::error::Error;
use std::time::Duration;

#[derive(Debug, Clone, thiserror::Error)]
pub enum KubeError {
    /// No host gives access to the cluster.
    #[error("can't reach the Kubernetes API through any host{}", reasons(.closed))]
    NoWayIn {
        closed: Vec<(String, RemoteHostError)>,
    },
    #[error("the kubeconfig can't be used: {0}")]
    Config(String),
    #[error("failed to {what}: no API server answers: {reason}")]
    Unreachable { what: String, reason: String },
    #[error("failed to {what} within {} s", .limit.as_secs())]
    Timeout { what: String, limit: Duration },
    /// kopsrun refuses the request or its response as unsafe.
    #[error("{0}")]
    Refused(String),
    /// The API server answered, with an error.
    #[error("failed to {what}: {}", .status.message)]
    Api { what: String, status: Box<Status> },
}

impl KubeError {
    pub(super) fn config(error: impl Error) -> Self {
        let why = EtcdError::chain(&error);
        // The error of rustls blames the key. Before OpenSSL 3.2, `openssl x509 -req` creates
        // version 1 certificates, and kubectl accepts them.
        if why.contains("UnsupportedCertVersion") {
            return Self::Config(
                "its client certificate has X.509 version 1, and kopsrun needs version 3; sign it again, and give openssl x509 -req this option: -extfile <(echo extendedKeyUsage=clientAuth)".to_owned(),
            );
        }
        Self::Config(why)
    }

    pub(super) fn from_kube(what: &str, error: kube::Error) -> Self {
        let what = what.to_owned();
        match error {
            kube::Error::Api(status) => Self::Api { what, status },
            kube::Error::Service(cause) if cause.is::<http_body_util::LengthLimitError>() => {
                Self::Refused(format!(
                    "failed to {what}: the response is too large ({cause})"
                ))
            }
            other => Self::Unreachable {
                what,
                reason: EtcdError::chain(&other),
            },
        }
    }

    /// Returns true if a quota, a policy or a webhook of the cluster has rejected the object.
    pub fn is_rejected_by_policy(&self) -> bool {
        matches!(self, Self::Api { status, .. }
            if [400, 403, 422].contains(&status.code) || status.message.contains("webhook"))
    }

    /// Returns true if another API server would give the same answer, so that a retry is useless.
    pub fn is_final(&self) -> bool {
        match self {
            // An API server answers 503 if it has lost etcd or is about to stop.
            Self::Api { status, .. } => {
                status.code != 503 && !is_shutting_down(&status.message) && !self.is_busy()
            }
            Self::Config(_) | Self::Refused(_) => true,
            _ => false,
        }
    }

    /// Returns true if the request was rejected for a reason that passes in a moment. An API server
    /// answers 429 while its cache fills, and under load. etcd rejects a request that went to a
    /// learner, or came while the members were electing a leader.
    pub(super) fn is_busy(&self) -> bool {
        let texts = [
            "not supported for learner",
            "etcdserver: leader changed",
            "etcdserver: no leader",
        ];
        let Self::Api { status, .. } = self else {
            return false;
        };
        status.code == 429 && !is_shutting_down(&status.message)
            || texts.iter().any(|text| status.message.contains(text))
    }

    /// Returns the HTTP status code of the response, or 0 if the error has none.
    pub fn code(&self) -> u16 {
        match self {
            Self::Api { status, .. } => status.code,
            _ => 0,
        }
    }
}

/// With `--shutdown-send-retry-after`, an API server reports its shutdown with 429 and this message.
pub(super) fn is_shutting_down(message: &str) -> bool {
    message.contains("apiserver is shutting down")
}

#[cfg(test)]
mod tests {
    use crate::kube::KubeClient;
    use std::process::Command;

    const MAKE_KUBECONFIG: &str = r#"set -e
openssl req -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=admin -keyout key -out request
openssl req -x509v1 -in request -key key -out certificate || openssl x509 -req -in request -key key -out certificate
echo '{current-context: a, contexts: [{name: a, context: {cluster: a, user: a}}],
  clusters: [{name: a, cluster: {server: "https://127.0.0.1:1", certificate-authority: certificate}}],
  users: [{name: a, user: {client-certificate: certificate, client-key: key}}]}' >kubeconfig"#;

    #[tokio::test]
    async fn a_certificate_of_version_1_is_named_instead_of_its_key() {
        let dir = tempfile::tempdir().expect("a directory");
        let mut shell = Command::new("sh");
        let output = shell
            .args(["-c", MAKE_KUBECONFIG])
            .current_dir(&dir)
            .output();
        assert!(output.expect("a shell").status.success());
        let opened = KubeClient::direct(&dir.path().join("kubeconfig")).await;
        let why = opened.err().expect("a refusal").to_string();
        assert!(why.contains("has X.509 version 1"), "{why}");
    }
}
