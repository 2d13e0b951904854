//! The clients of a run. Each is opened when it is first needed, and then shared by the reader and
//! the steps. So a plan holds no connection.

use crate::engine::{RunContext, StepFailure};
use crate::facts::etcd::{events, status};
use crate::facts::node;
use kopsrun_cluster::EtcdCluster;
use kopsrun_cluster::kube::KubeClient;
use std::sync::Arc;

impl RunContext {
    pub(crate) async fn kube(&self) -> Result<&KubeClient, StepFailure> {
        let open = || Box::pin(node::open(&self.site));
        self.clients.kube.get_or_try_init(open).await
    }

    pub(crate) async fn etcd(&self) -> Result<&EtcdCluster, StepFailure> {
        let open = || async {
            let (etcd, _) = Box::pin(status::open(&self.site)).await?;
            Ok::<_, StepFailure>(Arc::new(etcd))
        };
        Ok(self.clients.etcd.get_or_try_init(open).await?)
    }

    /// Returns `None` if the cluster has no etcd for events.
    pub(crate) async fn events_etcd(&self) -> Result<Option<&EtcdCluster>, StepFailure> {
        let open = || async {
            let remotes = status::remotes(&self.site).await;
            let etcd = Box::pin(events::open_through(&remotes)).await?;
            Ok::<_, StepFailure>(etcd.map(Arc::new))
        };
        let etcd = self.clients.events_etcd.get_or_try_init(open).await?;
        Ok(etcd.as_deref())
    }
}
