//! Leases, for leader election among several processes.

use super::optimistic_write::detect_conflict;
use super::{KubeClient, KubeError, WriteResult};
use jiff::Timestamp;
use k8s_openapi::api::coordination::v1::Lease;
use kube::api::{Api, PostParams};
use std::time::Duration;
use tokio::time::timeout;

/// The timeout of one request. It is short, because a leader has only a few seconds to renew its
/// lease.
const REQUEST_LIMIT: Duration = Duration::from_secs(3);

impl KubeClient {
    /// Returns when the holder last renewed the lease, or `None` if it was never renewed or doesn't
    /// exist. Unlike [`Self::lease`], it retries.
    ///
    /// # Errors
    /// No API server answers, or it refuses the request.
    pub async fn lease_renewal(
        &self,
        namespace: &str,
        name: &str,
    ) -> Result<Option<Timestamp>, KubeError> {
        let api = self.leases(namespace);
        let what = format!("read the lease {namespace}/{name}");
        let lease = self.call(&what, || api.get_opt(name)).await?;
        Ok(lease.and_then(|lease| Some(lease.spec?.renew_time?.0)))
    }

    /// Reads the lease without a retry, for a candidate in a leader election. Returns `None` if the
    /// lease doesn't exist.
    ///
    /// # Errors
    /// The API server doesn't answer within three seconds, or refuses the request.
    pub async fn lease(&self, namespace: &str, name: &str) -> Result<Option<Lease>, KubeError> {
        let api = self.leases(namespace);
        let what = format!("read the lease {namespace}/{name}");
        self.try_once(&what, api.get_opt(name)).await
    }

    /// # Errors
    /// The API server doesn't answer within three seconds, or refuses the request. A conflict is no error: see [`WriteResult`].
    pub async fn create_lease(&self, lease: &Lease) -> Result<WriteResult<Lease>, KubeError> {
        let (namespace, name) = names(lease);
        let api = self.leases(namespace);
        let params = PostParams::default();
        let what = format!("create the lease {namespace}/{name}");
        detect_conflict(self.try_once(&what, api.create(&params, lease)).await)
    }

    /// Replaces the lease, if it still has the `resourceVersion` that it was read with.
    ///
    /// # Errors
    /// The API server doesn't answer within three seconds, or refuses the request. A conflict is no error: see [`WriteResult`].
    pub async fn replace_lease(&self, lease: &Lease) -> Result<WriteResult<Lease>, KubeError> {
        let (namespace, name) = names(lease);
        let api = self.leases(namespace);
        let params = PostParams::default();
        let what = format!("renew the lease {namespace}/{name}");
        detect_conflict(
            self.try_once(&what, api.replace(name, &params, lease))
                .await,
        )
    }

    fn leases(&self, namespace: &str) -> Api<Lease> {
        Api::namespaced(self.client.clone(), namespace)
    }

    /// Sends a request once. If the API server didn't answer, the next request, which comes soon,
    /// goes through another host.
    async fn try_once<T>(
        &self,
        what: &str,
        request: impl Future<Output = Result<T, kube::Error>>,
    ) -> Result<T, KubeError> {
        let error = match timeout(REQUEST_LIMIT, request).await {
            Ok(Ok(value)) => return Ok(value),
            Ok(Err(error)) => KubeError::from_kube(what, error),
            Err(_) => KubeError::Timeout {
                what: what.to_owned(),
                limit: REQUEST_LIMIT,
            },
        };

        if !error.is_final()
            && let Some(dialer) = &self.dialer
        {
            dialer.advance();
        }
        Err(error)
    }
}

/// Returns the namespace and the name.
fn names(lease: &Lease) -> (&str, &str) {
    let metadata = &lease.metadata;
    let namespace = metadata.namespace.as_deref().unwrap_or_default();
    (namespace, metadata.name.as_deref().unwrap_or_default())
}
