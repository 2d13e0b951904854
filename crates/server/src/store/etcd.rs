//! Texts in the cluster's etcd, below `/kopsrun/serve/`.

use super::ScheduleStore;
use futures::future::{BoxFuture, FutureExt};
use kopsrun_cluster::{EtcdCluster, EtcdError};
use kopsrun_facts::etcd::status;
use kopsrun_step_engine::cluster_site::ClusterSite;
use std::sync::Arc;
use tokio::sync::Mutex;

const PREFIX: &str = "/kopsrun/serve/";

/// Opened when it is needed, and anew after a failure: hosts come and go while a daemon runs.
pub struct EtcdStore {
    site: ClusterSite,
    open: Mutex<Option<Arc<EtcdCluster>>>,
}

impl EtcdStore {
    pub fn new(site: ClusterSite) -> Self {
        Self {
            site,
            open: Mutex::default(),
        }
    }

    pub async fn etcd(&self) -> Result<Arc<EtcdCluster>, String> {
        let mut open = self.open.lock().await;
        if let Some(etcd) = &*open {
            return Ok(Arc::clone(etcd));
        }
        let etcd = status::connect_shared(self.site.clone()).await?;
        Ok(Arc::clone(open.insert(etcd)))
    }

    async fn call_etcd<T, F>(&self, call: impl FnOnce(Arc<EtcdCluster>) -> F) -> Result<T, String>
    where
        F: Future<Output = Result<T, EtcdError>>,
    {
        let answer = call(self.etcd().await?).await;
        if answer.is_err() {
            *self.open.lock().await = None;
        }
        answer.map_err(|error| error.to_string())
    }
}

impl ScheduleStore for EtcdStore {
    fn get<'a>(&'a self, key: &'a str) -> BoxFuture<'a, Result<Option<String>, String>> {
        async move {
            let key = format!("{PREFIX}{key}");
            let found = self
                .call_etcd(|etcd| async move { etcd.get(&key).await })
                .await?;
            Ok(found.map(|text| String::from_utf8_lossy(&text).into_owned()))
        }
        .boxed()
    }

    fn list<'a>(&'a self, prefix: &'a str) -> BoxFuture<'a, Result<Vec<(String, String)>, String>> {
        async move {
            let prefix = format!("{PREFIX}{prefix}");
            let found = self
                .call_etcd(|etcd| async move { etcd.list_prefix(&prefix).await })
                .await?;
            let short = |key: String| key.strip_prefix(PREFIX).unwrap_or(&key).to_owned();
            Ok(found
                .into_iter()
                .map(|(key, text)| (short(key), text))
                .collect())
        }
        .boxed()
    }

    fn put<'a>(
        &'a self,
        key: &'a str,
        before: Option<&'a str>,
        after: Option<&'a str>,
    ) -> BoxFuture<'a, Result<bool, String>> {
        async move {
            let key = format!("{PREFIX}{key}");
            let put = |etcd: Arc<EtcdCluster>| async move {
                etcd.compare_and_swap(&key, before, after).await
            };
            self.call_etcd(put).await
        }
        .boxed()
    }
}
