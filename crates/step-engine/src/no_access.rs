//! Builds the failure for the case that no host gives access to etcd or Kubernetes. It lists each
//! cause once, with its advice.

use super::OperationError;
use crate::hint::deduplicate_hints;
use kopsrun_cluster::common_cause::describe_causes;
use kopsrun_cluster::kube::KubeError;
use kopsrun_cluster::{EtcdError, RemoteHostError};

impl AsRef<str> for OperationError {
    fn as_ref(&self) -> &str {
        &self.message
    }
}

impl From<KubeError> for OperationError {
    fn from(error: KubeError) -> Self {
        Self::from_kube(error, &[])
    }
}

impl OperationError {
    /// Adds hints that explain why `hosts` can't be used, and what to do about it.
    #[must_use]
    pub fn with_causes(self, hosts: &[(String, Self)]) -> Self {
        let hints = deduplicate_hints(hosts.iter().flat_map(|(_, why)| &why.hints));
        self.hints(describe_causes(hosts)).hints(hints)
    }

    /// Converts an error from reading a file of `host`. The message names the host once, and the
    /// advice of a connection failure is kept.
    pub fn from_host_io(host: &str, error: std::io::Error) -> Self {
        let mut failure = Self::from(RemoteHostError::from(error));
        let name = format!("{host}: ");
        if !failure.message.starts_with(&name) {
            failure.message.insert_str(0, &name);
        }
        failure
    }

    /// Converts an error of the etcd client. `unreachable` are the hosts that the client never got,
    /// because SSH to them failed.
    pub fn from_etcd(error: EtcdError, unreachable: &[(String, Self)]) -> Self {
        match error {
            EtcdError::NoWayIn { closed } => Self::no_access("etcd", unreachable, closed),
            error => Self::from(error).with_causes(unreachable),
        }
    }

    /// Like [`Self::from_etcd`], but for an error of the Kubernetes client.
    pub fn from_kube(error: KubeError, unreachable: &[(String, Self)]) -> Self {
        match error {
            KubeError::NoWayIn { closed } => {
                Self::no_access("the Kubernetes API", unreachable, closed)
            }
            error => Self::new(error.to_string()).with_causes(unreachable),
        }
    }

    /// Returns the failure that no host reaches `service`. The causes are part of the message,
    /// because some callers drop the hints.
    pub(crate) fn no_access(
        service: &str,
        unreachable: &[(String, Self)],
        closed: Vec<(String, RemoteHostError)>,
    ) -> Self {
        let mut hosts = unreachable.to_vec();
        hosts.extend(closed.into_iter().map(|(host, why)| (host, why.into())));

        let mut message = format!("can't reach {service} through any host");
        if !hosts.is_empty() {
            message = format!("{message}: {}", describe_causes(&hosts).join("; "));
        }
        Self {
            message,
            hints: deduplicate_hints(hosts.iter().flat_map(|(_, why)| &why.hints)),
        }
    }
}
