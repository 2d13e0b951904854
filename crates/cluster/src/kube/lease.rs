//! Leases, for leader election among several processes.

use super::optimistic_write::detect_conflict;
use super::{KubeClient, KubeError, WriteResult};
use jiff::Timestamp;
use k8s_openapi::api::coordination::v1::Lease;
use kube::api::{Api, PostParams};
use std::time::Duration;
use tokio::time::timeout;

/// A leader has some seconds to renew its lease, so an API server that hangs is given up soon.
const QUICK: Duration = Duration::from_secs(3);

impl KubeClient {
    /// Returns when the holder last renewed the lease; none: never, or there is no such lease. Unlike [`Self::lease`], it tries again.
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

    /// One try, for a candidate of an election. None: there is no such lease.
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
        let (api, params) = (self.leases(namespace), PostParams::default());
        let what = format!("create the lease {namespace}/{name}");
        detect_conflict(self.try_once(&what, api.create(&params, lease)).await)
    }

    /// Give the lease this content, if it still has the `resourceVersion` that it was read with.
    ///
    /// # Errors
    /// The API server doesn't answer within three seconds, or refuses the request. A conflict is no error: see [`WriteResult`].
    pub async fn replace_lease(&self, lease: &Lease) -> Result<WriteResult<Lease>, KubeError> {
        let (namespace, name) = names(lease);
        let (api, params) = (self.leases(namespace), PostParams::default());
        let what = format!("renew the lease {namespace}/{name}");
        detect_conflict(
            self.try_once(&what, api.replace(name, &params, lease))
                .await,
        )
    }

    fn leases(&self, namespace: &str) -> Api<Lease> {
        Api::namespaced(self.client.clone(), namespace)
    }

    /// One try. The next request, which comes soon, goes through another host if this one's API server didn't answer.
    async fn try_once<T>(
        &self,
        what: &str,
        request: impl Future<Output = Result<T, kube::Error>>,
    ) -> Result<T, KubeError> {
        let error = match timeout(QUICK, request).await {
            Ok(Ok(value)) => return Ok(value),
            Ok(Err(error)) => KubeError::from_kube(what, error),
            Err(_) => KubeError::Timeout {
                what: what.to_owned(),
                limit: QUICK,
            },
        };
        if let (false, Some(dialer)) = (error.is_final(), &self.dialer) {
            dialer.advance();
        }
        Err(error)
    }
}

fn names(lease: &Lease) -> (&str, &str) {
    let metadata = &lease.metadata;
    let namespace = metadata.namespace.as_deref().unwrap_or_default();
    (namespace, metadata.name.as_deref().unwrap_or_default())
}
