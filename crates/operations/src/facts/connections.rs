//! The clients of a run. Each is opened when it is first needed, and then shared by the reader and
//! the steps. So a plan holds no connection.

use crate::engine::cluster_site::ClusterSite;
use crate::engine::run_context::RunClients;
use crate::engine::{OperationError, RunContext, groups};
use crate::facts::etcd::{connect_hosts, events, status};
use crate::facts::node;
use kopsrun_cluster::kube::KubeClient;
use kopsrun_cluster::{ClusterView, EtcdCluster};
use std::sync::Arc;
use std::time::Duration;

impl RunClients {
    pub(crate) async fn open_kube(
        &self,
        site: &ClusterSite,
    ) -> Result<&KubeClient, node::KubeOpenFailure> {
        let open = || Box::pin(node::try_open(site));
        self.kube.get_or_try_init(open).await
    }

    fn add_more_etcd_hosts(&self, mut hosts: Vec<String>) -> Vec<String> {
        for host in self.more_etcd_hosts.get().into_iter().flatten() {
            if !hosts.contains(host) {
                hosts.push(host.clone());
            }
        }
        hosts
    }

    /// Reads the members of etcd, and opens its client if necessary.
    pub(crate) async fn read_etcd_view(
        &self,
        site: &ClusterSite,
    ) -> Result<ClusterView, OperationError> {
        if let Some(etcd) = self.etcd.get() {
            return status::after_election(etcd).await;
        }
        let (early, etcd) = tokio::join!(status::EarlyView::read(site), self.open_etcd(site));
        status::read_view(etcd?, early).await
    }

    pub(crate) async fn open_etcd(
        &self,
        site: &ClusterSite,
    ) -> Result<&Arc<EtcdCluster>, OperationError> {
        let open = || async {
            let hosts = self.add_more_etcd_hosts(groups::require_etcd_hosts(site)?);
            let etcd = Box::pin(status::open_through_hosts(site, hosts, Duration::MAX)).await?;
            Ok::<_, OperationError>(Arc::new(etcd))
        };
        self.etcd.get_or_try_init(open).await
    }

    pub(crate) async fn open_events_etcd(
        &self,
        site: &ClusterSite,
    ) -> Result<Option<&Arc<EtcdCluster>>, OperationError> {
        let open = || async {
            let hosts = self.add_more_etcd_hosts(groups::etcd_hosts(site));
            let (remotes, _) = connect_hosts(site, hosts).await;
            let etcd = Box::pin(events::open_through(&remotes)).await?;
            Ok::<_, OperationError>(etcd.map(Arc::new))
        };
        Ok(self.events_etcd.get_or_try_init(open).await?.as_ref())
    }
}

impl RunContext {
    /// Returns the same run with the etcd for events in place of the main etcd. It shares the
    /// client of that etcd, if one is open.
    pub(crate) fn select_events(&self) -> Self {
        let client = self.clients.events_etcd.get().cloned().flatten();
        let mut cx = self.with_site(events::select_site(&self.site));
        cx.clients = Arc::new(RunClients {
            etcd: tokio::sync::OnceCell::new_with(client),
            ..RunClients::default()
        });
        cx
    }

    pub(crate) async fn kube(&self) -> Result<&KubeClient, OperationError> {
        let opened = self.clients.open_kube(&self.site).await;
        opened.map_err(|failure| failure.why)
    }

    pub(crate) async fn etcd(&self) -> Result<&Arc<EtcdCluster>, OperationError> {
        self.clients.open_etcd(&self.site).await
    }

    /// Returns `None` if the cluster has no etcd for events.
    pub(crate) async fn events_etcd(&self) -> Result<Option<&Arc<EtcdCluster>>, OperationError> {
        self.clients.open_events_etcd(&self.site).await
    }
}
