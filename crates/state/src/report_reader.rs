//! How a report reads. Unlike an operation, it shows what it gets, and it waits for a dead part of
//! the cluster only once and briefly.

use super::{ReadingMode, StateReader};
use kopsrun_backup::KnownCluster;
use kopsrun_cluster::ClusterView;
use kopsrun_cluster::kube::KubeClient;
use kopsrun_facts::cluster_identity;
use kopsrun_facts::etcd::status;
use kopsrun_step_engine::cluster_site::ClusterSite;
use kopsrun_step_engine::fan_out::HOSTS_AT_ONCE;
use kopsrun_step_engine::{OperationError, groups};
use std::time::Duration;
use tokio::sync::{OnceCell, Semaphore};
use tokio_util::sync::CancellationToken;

/// The time for which Kubernetes may still answer after etcd was found to be down.
const GRACE_SECONDS: u64 = 5;

/// The progress and the limits that the reads of one report share.
pub(super) struct ReportAttempts {
    etcd_view: OnceCell<Result<ClusterView, OperationError>>,
    /// Cancelled when a report finds that etcd has no quorum, or can't be read.
    etcd_down: CancellationToken,
    /// A report asks all hosts at once, but many fence devices may be behind one API.
    pub(super) fence_permits: Semaphore,
}

impl Default for ReportAttempts {
    fn default() -> Self {
        Self {
            etcd_view: OnceCell::new(),
            etcd_down: CancellationToken::new(),
            fence_permits: Semaphore::new(HOSTS_AT_ONCE),
        }
    }
}

impl StateReader {
    /// Returns a reader for `status` and for the server.
    pub fn for_overview(site: &ClusterSite) -> Self {
        let mut reader = Self::without_run(site);
        if !reader.state.is_recorded() {
            reader.state.mode = ReadingMode::Overview;
        }
        reader
    }

    /// Returns the client through which a report has read Kubernetes, if it could open one.
    pub fn find_open_kube(&self) -> Option<&KubeClient> {
        self.clients.kube.get()
    }

    /// Calls `ask` with the client of Kubernetes. A report gives up soon after etcd is found to be
    /// down: API servers then never answer, and trying each would take most of a minute.
    pub(super) async fn ask_kube<T>(
        &self,
        ask: impl AsyncFnOnce(&KubeClient) -> Result<T, OperationError>,
    ) -> Result<T, OperationError> {
        let answer = async { ask(self.kube().await?).await };
        let given_up = async {
            self.report.etcd_down.cancelled().await;
            tokio::time::sleep(Duration::from_secs(GRACE_SECONDS)).await;
        };
        tokio::select! {
            answer = Box::pin(answer) => answer,
            () = given_up => Err(OperationError::new(format!(
                "no answer within {GRACE_SECONDS} s, while etcd is not available"
            ))),
        }
    }

    /// Returns the members of etcd. A report reads them once, so that it waits for a dead member
    /// only once.
    pub(super) async fn view_etcd_once(&self) -> Result<&ClusterView, OperationError> {
        let read_and_notify = || async {
            let view = self.view_etcd().await;
            let has_quorum = view.as_ref().is_ok_and(|view| view.voters().has_quorum());
            if !has_quorum && !groups::etcd_hosts(&self.site).is_empty() {
                self.report.etcd_down.cancel();
            }
            view
        };

        let view = self.report.etcd_view.get_or_init(read_and_notify).await;
        view.as_ref().map_err(OperationError::clone)
    }

    /// Does the work of [`cluster_identity::expected_cluster`]. A report uses its one view of etcd.
    pub(super) async fn identify_cluster(&self) -> Result<Option<KnownCluster>, OperationError> {
        let site = &self.site;
        if !self.state.is_for_report() {
            return cluster_identity::expected_cluster(site).await;
        }

        let (view, remotes) = tokio::join!(self.view_etcd_once(), status::remotes(site));
        match view {
            Ok(view) if !view.stale => {
                let live = cluster_identity::of_live(site, self.etcd().await?, view);
                live.await.map(Some)
            }
            _ => cluster_identity::last_seen(site, &cluster_identity::on_disks(&remotes).await),
        }
    }
}
