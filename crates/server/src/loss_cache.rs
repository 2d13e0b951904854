//! The last forecast of `doctor` on the loss of each node and zone, for the pages and the metrics.

use super::cluster_cache::{ClusterCache, ClusterSnapshot};
use jiff::Timestamp;
use kopsrun_reports::doctor::{LossOutlook, forecast_losses};
use kopsrun_step_engine::cluster_site::ClusterSite;
use kopsrun_step_engine::own_thread::run_on_own_thread;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

/// A forecast reads every node, so it is made far less often than the overview.
const INTERVAL: Duration = Duration::from_secs(30 * 60);
/// The pause after a forecast is this many times as long as the forecast took. So a big cluster
/// that changes all the time is not read all the time.
const PAUSE_FACTOR: u32 = 10;

#[derive(Default)]
pub struct LatestForecast {
    /// It is empty before the first forecast, and after one that has failed.
    pub outlook: LossOutlook,
    pub made: Option<Timestamp>,
    /// The result of [`hash_health`] when the forecast began.
    health: Option<u64>,
}

impl LatestForecast {
    /// Returns the outlook, or `None` if the cluster has changed since or was not seen yet. "etcd
    /// keeps its quorum" is no longer true once another member has died.
    pub fn find_current(&self, seen: Option<&ClusterSnapshot>) -> Option<&LossOutlook> {
        (self.health == Some(hash_health(seen?))).then_some(&self.outlook)
    }
}

/// Hashes those facts of the overview on which a forecast depends.
fn hash_health(seen: &ClusterSnapshot) -> u64 {
    let overview = &seen.overview;
    let mut hasher = DefaultHasher::new();
    for node in overview.kubernetes.iter().flat_map(|all| &all.nodes) {
        (&node.name, &node.ready, &node.zone).hash(&mut hasher);
    }
    if let Some(etcd) = &overview.etcd {
        let voters = etcd.view.voters();
        (voters.total, voters.healthy).hash(&mut hasher);
    }
    hasher.finish()
}

#[derive(Default)]
pub struct LossCache(watch::Sender<Arc<LatestForecast>>);

impl LossCache {
    pub fn latest(&self) -> Arc<LatestForecast> {
        Arc::clone(&self.0.borrow())
    }

    /// Makes a forecast every half hour, and when the cluster has changed and no operation runs.
    pub async fn run(
        self: Arc<Self>,
        site: ClusterSite,
        cluster: Arc<ClusterCache>,
        cancel: CancellationToken,
    ) {
        let forecasting = async {
            let mut snapshots = cluster.subscribe();
            let mut due = Instant::now();
            let mut backups = None;
            while let Some(seen) = snapshots.next().await {
                let is_busy = seen.overview.runs.iter().any(|run| !run.waits);
                // A new backup may add a recovery path. Until then the old forecast is only careful.
                let newest = seen.overview.backup.as_ref();
                let newest = newest.map(|backup| (backup.newest.clone(), backup.verified.clone()));
                let is_same =
                    self.latest().find_current(Some(&seen)).is_some() && newest == backups;
                let began = Instant::now();
                if began < due && (is_busy || is_same) {
                    continue;
                }
                backups = newest;

                let site = site.clone();
                let outlook = run_on_own_thread(async move || forecast_losses(&site).await).await;
                if let Err(why) = &outlook {
                    tracing::warn!("the loss of nodes can't be predicted: {why}");
                }
                self.0.send_replace(Arc::new(LatestForecast {
                    outlook: outlook.unwrap_or_default(),
                    made: Some(Timestamp::now()),
                    health: Some(hash_health(&seen)),
                }));

                due = Instant::now() + INTERVAL;
                tokio::time::sleep(INTERVAL.min(began.elapsed() * PAUSE_FACTOR)).await;
            }
        };
        cancel.run_until_cancelled(forecasting).await;
    }
}
