//! The last forecast of `doctor` on the loss of each node and zone, for the metrics.

use kopsrun_reports::doctor::{LossForecast, forecast_losses};
use kopsrun_step_engine::cluster_site::ClusterSite;
use kopsrun_step_engine::own_thread::run_on_own_thread;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

/// A forecast reads every node, so it is made far less often than the overview.
const INTERVAL: Duration = Duration::from_secs(30 * 60);
/// The first forecast waits until the pages have what they need.
const FIRST_DELAY: Duration = Duration::from_secs(30);

#[derive(Default)]
pub struct LossCache(watch::Sender<Arc<Vec<LossForecast>>>);

impl LossCache {
    /// Returns nothing before the first forecast, and after one that has failed.
    pub fn latest(&self) -> Arc<Vec<LossForecast>> {
        Arc::clone(&self.0.borrow())
    }

    pub async fn run(self: Arc<Self>, site: ClusterSite, cancel: CancellationToken) {
        let forecasting = async {
            tokio::time::sleep(FIRST_DELAY).await;
            loop {
                let site = site.clone();
                let losses = run_on_own_thread(async move || forecast_losses(&site).await).await;
                if let Err(why) = &losses {
                    tracing::warn!("the loss of nodes can't be predicted: {why}");
                }
                self.0.send_replace(Arc::new(losses.unwrap_or_default()));
                tokio::time::sleep(INTERVAL).await;
            }
        };
        cancel.run_until_cancelled(forecasting).await;
    }
}
