//! How the cluster differed from the inventory at the last comparison. The inventory is read again for each.

use super::inventory_checkout;
use jiff::Timestamp;
use kopsrun_operations::apply::{self, ClusterDrift};
use kopsrun_step_engine::cluster_site::ClusterSite;
use kopsrun_step_engine::own_thread::run_on_own_thread;
use serde::Serialize;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Notify, watch};
use tokio_util::sync::CancellationToken;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum DriftState {
    /// Not compared yet, or the comparison has failed or has problems.
    #[default]
    Unknown,
    InLine,
    Drift,
}

#[derive(Debug, Clone, Default, Serialize)]
pub struct DriftSnapshot {
    /// None before the first comparison has ended.
    pub at: Option<Timestamp>,
    #[serde(skip)]
    began: Option<Timestamp>,
    pub state: DriftState,
    #[serde(flatten)]
    pub drift: ClusterDrift,
}

pub struct DriftCache {
    site: ClusterSite,
    /// None: the inventory is in a plain directory.
    checkout: Option<PathBuf>,
    /// Zero: never.
    pub every: Duration,
    seen: watch::Sender<Arc<DriftSnapshot>>,
    again: Notify,
}

impl DriftCache {
    pub fn new(site: ClusterSite, checkout: Option<PathBuf>, every: Duration) -> Self {
        Self {
            site,
            checkout,
            every,
            seen: watch::Sender::default(),
            again: Notify::new(),
        }
    }

    pub fn latest(&self) -> Arc<DriftSnapshot> {
        self.seen.borrow().clone()
    }

    /// Something was applied: compare now.
    pub fn refresh(&self) {
        self.again.notify_one();
    }

    /// Compares again if the latest comparison began before `change`, and returns whether it did.
    pub fn refresh_after(&self, change: Timestamp) -> bool {
        let is_outdated = self.latest().began.is_some_and(|began| began < change);
        if is_outdated {
            self.refresh();
        }
        is_outdated
    }

    async fn compare(&self) -> Result<ClusterDrift, String> {
        if let Some(checkout) = &self.checkout {
            inventory_checkout::pull(checkout).await?;
        }
        let inventory = Arc::clone(&self.site.inventory);
        let read = tokio::task::spawn_blocking(move || {
            let inventory = inventory.reload()?;
            inventory.read_var_files().map(|()| inventory)
        });
        let inventory = read.await.map_err(|error| error.to_string())?;
        let inventory =
            inventory.map_err(|fault| format!("the inventory can't be read: {}", fault.message))?;
        let site = self.site.with_inventory(Arc::new(inventory));
        let site = site.map_err(|why| why.message)?;
        let drift = run_on_own_thread(async move || apply::find_drift(&site).await);
        drift.await.map_err(|why| why.message)
    }

    pub async fn run(self: Arc<Self>, cancel: CancellationToken) {
        let comparing = async {
            while !self.every.is_zero() {
                let began = Some(Timestamp::now());
                let drift = self.compare().await.unwrap_or_else(|why| ClusterDrift {
                    problems: vec![why.into()],
                    ..ClusterDrift::default()
                });
                let state = match (drift.differences.is_empty(), drift.problems.is_empty()) {
                    (false, _) => DriftState::Drift,
                    (true, true) => DriftState::InLine,
                    (true, false) => DriftState::Unknown,
                };
                let at = Some(Timestamp::now());
                self.seen.send_replace(Arc::new(DriftSnapshot {
                    at,
                    began,
                    state,
                    drift,
                }));
                tokio::select! {
                    () = tokio::time::sleep(self.every) => {}
                    () = self.again.notified() => {}
                }
            }
        };
        cancel.run_until_cancelled(comparing).await;
    }
}
