//! The refusal when no host gives access to etcd or Kubernetes: each cause once, with its advice.

use super::StepFailure;
use kopsrun_cluster::common_cause::{describe_causes, merge_hints};
use kopsrun_cluster::kube::KubeError;
use kopsrun_cluster::{EtcdError, RemoteHostError};

impl AsRef<str> for StepFailure {
    fn as_ref(&self) -> &str {
        &self.message
    }
}

impl StepFailure {
    /// Adds why these hosts can't be used, and what to do about it.
    #[must_use]
    pub(crate) fn with_causes(mut self, hosts: &[(String, Self)]) -> Self {
        self.hints.extend(describe_causes(hosts));
        let hints = hosts.iter().flat_map(|(_, why)| &why.hints);
        self.hints.extend(merge_hints(hints));
        self
    }

    /// A file of a host can't be read. Names the host once, and keeps the advice of a connection failure.
    pub(crate) fn from_host_io(host: &str, error: std::io::Error) -> Self {
        let mut failure = Self::from(RemoteHostError::from(error));
        let name = format!("{host}: ");
        if !failure.message.starts_with(&name) {
            failure.message.insert_str(0, &name);
        }
        failure
    }

    /// `unreachable`: hosts that the etcd client never got, because SSH failed.
    pub(crate) fn from_etcd(error: EtcdError, unreachable: &[(String, Self)]) -> Self {
        match error {
            EtcdError::NoWayIn { closed } => Self::no_access("etcd", unreachable, closed),
            error => Self::from(error).with_causes(unreachable),
        }
    }

    /// The same for the Kubernetes client.
    pub(crate) fn from_kube(error: KubeError, unreachable: &[(String, Self)]) -> Self {
        match error {
            KubeError::NoWayIn { closed } => {
                Self::no_access("the Kubernetes API", unreachable, closed)
            }
            error => Self::new(error.to_string()).with_causes(unreachable),
        }
    }

    /// The causes belong to the message: some callers pass on nothing else.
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
            hints: merge_hints(hosts.iter().flat_map(|(_, why)| &why.hints)),
        }
    }
}
