//! The clients of a run. Each is opened when it is first needed, and then shared by the reader and
//! the steps. So a plan holds no connection.

use crate::etcd::{events, status};
use crate::node;
use kopsrun_cluster::EtcdCluster;
use kopsrun_cluster::kube::KubeClient;
use kopsrun_step_engine::cluster_site::ClusterSite;
use kopsrun_step_engine::run_context::RunClients;
use kopsrun_step_engine::{OperationError, RunContext, groups};
use std::sync::Arc;
use std::time::Duration;

pub async fn open_kube<'a>(
    clients: &'a RunClients,
    site: &ClusterSite,
) -> Result<&'a KubeClient, node::KubeOpenFailure> {
    let open = || Box::pin(node::try_open(site));
    clients.kube.get_or_try_init(open).await
}

fn add_more_etcd_hosts(clients: &RunClients, mut hosts: Vec<String>) -> Vec<String> {
    for host in clients.more_etcd_hosts.get().into_iter().flatten() {
        if !hosts.contains(host) {
            hosts.push(host.clone());
        }
    }
    hosts
}

pub async fn open_etcd<'a>(
    clients: &'a RunClients,
    site: &ClusterSite,
) -> Result<&'a Arc<EtcdCluster>, OperationError> {
    let open = || async {
        let hosts = add_more_etcd_hosts(clients, groups::require_etcd_hosts(site)?);
        let etcd = Box::pin(status::open_through_hosts(site, hosts, Duration::MAX)).await?;
        Ok::<_, OperationError>(Arc::new(etcd))
    };
    clients.etcd.get_or_try_init(open).await
}

pub async fn open_events_etcd<'a>(
    clients: &'a RunClients,
    site: &ClusterSite,
) -> Result<Option<&'a Arc<EtcdCluster>>, OperationError> {
    let open = || async {
        let hosts = add_more_etcd_hosts(clients, groups::etcd_hosts(site));
        let etcd = Box::pin(events::open_through_hosts(site, hosts)).await?;
        Ok::<_, OperationError>(etcd.map(Arc::new))
    };
    Ok(clients.events_etcd.get_or_try_init(open).await?.as_ref())
}

/// Gives a run its clients. It is a trait because the engine can't open them.
#[allow(async_fn_in_trait, reason = "callers know the only implementation")]
pub trait RunConnections {
    /// Returns the same run with the etcd for events in place of the main etcd. It shares the
    /// client of that etcd, if one is open.
    #[must_use]
    fn select_events(&self) -> Self;

    async fn kube(&self) -> Result<&KubeClient, OperationError>;

    async fn etcd(&self) -> Result<&Arc<EtcdCluster>, OperationError>;

    /// Returns `None` if the cluster has no etcd for events.
    async fn events_etcd(&self) -> Result<Option<&Arc<EtcdCluster>>, OperationError>;
}

impl RunConnections for RunContext {
    fn select_events(&self) -> Self {
        let client = self.clients.events_etcd.get().cloned().flatten();
        let mut cx = self.with_site(events::select_site(&self.site));
        cx.clients = Arc::new(RunClients {
            etcd: tokio::sync::OnceCell::new_with(client),
            ..RunClients::default()
        });
        cx
    }

    async fn kube(&self) -> Result<&KubeClient, OperationError> {
        let opened = open_kube(&self.clients, &self.site).await;
        opened.map_err(|failure| failure.why)
    }

    async fn etcd(&self) -> Result<&Arc<EtcdCluster>, OperationError> {
        open_etcd(&self.clients, &self.site).await
    }

    async fn events_etcd(&self) -> Result<Option<&Arc<EtcdCluster>>, OperationError> {
        open_events_etcd(&self.clients, &self.site).await
    }
}
