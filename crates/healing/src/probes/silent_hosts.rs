//! Tracks hosts that hang. A reconcile pass waits for such a host only once. After that it is
//! retried in the background, so that it doesn't delay the checks of all other hosts.

use super::HOST_LIMIT;
use kopsrun_step_engine::cluster_site::ClusterSite;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use tokio::time::{Instant, timeout};

/// The hosts that hang, each with its error message.
#[derive(Default)]
pub(super) struct SilentHosts(Arc<Mutex<BTreeMap<String, String>>>);

impl SilentHosts {
    pub(super) fn reason(&self, host: &str) -> Option<String> {
        self.0
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .get(host)
            .cloned()
    }

    /// Adds a host and retries it in the background, until it answers or fails quickly.
    pub(super) fn add(&self, site: &ClusterSite, host: &str, why: &str) {
        if self
            .0
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .insert(host.to_owned(), why.to_owned())
            .is_some()
        {
            return;
        }

        let hosts = Arc::downgrade(&self.0);
        let site = site.clone();
        let host = host.to_owned();
        tokio::spawn(async move {
            loop {
                let begin = Instant::now();
                let answer = timeout(HOST_LIMIT, async {
                    site.host(&host).await.ok()?.script("true").await.ok()
                })
                .await;
                let Some(hosts) = hosts.upgrade() else { return };
                if matches!(answer, Ok(Some(_))) || !was_slow(begin) {
                    hosts
                        .lock()
                        .unwrap_or_else(PoisonError::into_inner)
                        .remove(&host);
                    return;
                }
            }
        });
    }
}

/// Returns true if an attempt that started at `begin` took long enough to count as hanging.
pub(super) fn was_slow(begin: Instant) -> bool {
    begin.elapsed() > HOST_LIMIT / 6
}
