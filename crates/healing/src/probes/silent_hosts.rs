//! A host that hangs is waited for once. From then on it is tried beside the rounds, so that it doesn't slow the checks of all others.

use super::HOST;
use kopsrun_operations::engine::cluster_site::ClusterSite;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use tokio::time::{Instant, timeout};

/// With the reason, by host.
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

    /// It stays here until it answers, or fails at once.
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
        let (all, site, host) = (Arc::downgrade(&self.0), site.clone(), host.to_owned());
        tokio::spawn(async move {
            loop {
                let begin = Instant::now();
                let said = timeout(HOST, async {
                    site.host(&host).await.ok()?.script("true").await.ok()
                })
                .await;
                let Some(all) = all.upgrade() else { return };
                if matches!(said, Ok(Some(_))) || !was_slow(begin) {
                    all.lock()
                        .unwrap_or_else(PoisonError::into_inner)
                        .remove(&host);
                    return;
                }
            }
        });
    }
}

pub(super) fn was_slow(begin: Instant) -> bool {
    begin.elapsed() > HOST / 6
}
