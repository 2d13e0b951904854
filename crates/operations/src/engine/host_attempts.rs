//! The attempts to connect: which are under way, and which hosts have turned out to be down.

use kopsrun_connection::LinkError;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::{Duration, Instant};

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The hosts that [`ClusterSite::host`](super::cluster_site::ClusterSite::host) is connecting to. Clones share them.
#[derive(Clone, Default)]
pub struct PendingHosts(Arc<Mutex<Vec<PendingHost>>>);

/// Its name, and when the attempt began.
type PendingHost = (Weak<str>, Instant);

impl PendingHosts {
    /// The host is pending until the result is dropped, so also an attempt that is given up ends.
    pub(super) fn add(&self, name: &str) -> Arc<str> {
        let name = Arc::from(name);
        let mut all = lock(&self.0);
        if all.len() == all.capacity() {
            all.retain(|(earlier, _)| earlier.strong_count() > 0);
        }
        all.push((Arc::downgrade(&name), Instant::now()));
        name
    }

    /// A line about those that are pending for at least this long. None: there are none.
    pub fn describe(&self, least: Duration) -> Option<String> {
        /// More names than these are counted.
        const NAMED: usize = 4;
        let all = lock(&self.0);
        let slow = all.iter().filter(|(_, since)| since.elapsed() >= least);
        let names = Vec::from_iter(BTreeSet::from_iter(
            slow.filter_map(|(name, _)| name.upgrade()),
        ));
        match names.len() {
            0 => None,
            1..=NAMED => Some(format!("waiting for SSH on {}…", names.join(", "))),
            count => Some(format!("waiting for SSH on {count} hosts…")),
        }
    }
}

/// Hosts that are down, so that each costs one timeout however often it is asked for. Clones share them.
///
/// Empty except while a report, a backup or a plan is made: a step must see a host that has come back.
#[derive(Clone, Default)]
pub struct DownHosts(Arc<Mutex<Option<BTreeMap<String, LinkError>>>>);

impl DownHosts {
    /// Hosts are noted from now until [`Self::forget`].
    pub(super) fn remember(&self) {
        lock(&self.0).get_or_insert_default();
    }

    pub(super) fn forget(&self) {
        lock(&self.0).take();
    }

    pub(super) fn find(&self, host: &str) -> Option<LinkError> {
        lock(&self.0).as_ref()?.get(host).cloned()
    }

    /// Other failures are quick, and an answer of the operator may end them, as with an unknown host key.
    pub(super) fn note(&self, host: &str, error: &LinkError) {
        if let Some(hosts) = lock(&self.0).as_mut().filter(|_| error.is_down()) {
            (hosts.entry(host.to_owned())).or_insert_with(|| error.clone());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_host_that_was_down_for_the_plan_is_tried_again_by_the_steps() {
        let (host, address) = ("a".to_owned(), "10.0.0.1:22".to_owned());
        let (down, error) = (DownHosts::default(), LinkError::Refused { host, address });
        down.remember();
        down.note("a", &error);
        assert_eq!(down.find("a"), Some(error.clone()));
        down.forget();
        // An attempt of the plan may end late.
        down.note("a", &error);
        assert_eq!(down.find("a"), None);
    }
}
