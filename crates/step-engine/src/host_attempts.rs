//! Tracks connection attempts: those in progress, and the hosts that were found to be down.

use kopsrun_connection::LinkError;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::{Duration, Instant};

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The hosts that [`ClusterSite::host`](super::cluster_site::ClusterSite::host) is connecting to.
/// Clones share the list.
#[derive(Clone, Default)]
pub struct PendingHosts(Arc<Mutex<Vec<PendingHost>>>);

/// The name of a host, and the time at which the attempt began.
type PendingHost = (Weak<str>, Instant);

impl PendingHosts {
    /// Marks a host as pending until the returned value is dropped. This also covers an attempt
    /// that is cancelled.
    pub(super) fn add(&self, name: &str) -> Arc<str> {
        let name = Arc::from(name);
        let mut all = lock(&self.0);
        if all.len() == all.capacity() {
            all.retain(|(earlier, _)| earlier.strong_count() > 0);
        }
        all.push((Arc::downgrade(&name), Instant::now()));
        name
    }

    /// Returns a progress line about the hosts that have been pending for at least `least`, or
    /// `None` if there are none.
    pub fn describe(&self, least: Duration) -> Option<String> {
        /// With more hosts than this, the line gives their number instead of their names.
        const MAX_NAMED_HOSTS: usize = 4;

        let all = lock(&self.0);
        let slow = all.iter().filter(|(_, since)| since.elapsed() >= least);
        let names: BTreeSet<_> = slow.filter_map(|(name, _)| name.upgrade()).collect();
        let names: Vec<_> = names.into_iter().collect();

        match names.len() {
            0 => None,
            1..=MAX_NAMED_HOSTS => Some(format!("waiting for SSH on {}…", names.join(", "))),
            count => Some(format!("waiting for SSH on {count} hosts…")),
        }
    }
}

/// The hosts that are down, so that each costs only one timeout however often it is needed. Clones
/// share the list.
///
/// It is empty except while a report, a backup or a plan is made, because a step must notice a host
/// that has come back.
#[derive(Clone, Default)]
pub struct DownHosts(Arc<Mutex<Option<BTreeMap<String, LinkError>>>>);

impl DownHosts {
    /// Starts recording hosts that are down, until [`Self::forget`] is called.
    pub(super) fn remember(&self) {
        lock(&self.0).get_or_insert_default();
    }

    pub(super) fn forget(&self) {
        lock(&self.0).take();
    }

    pub(super) fn find(&self, host: &str) -> Option<LinkError> {
        lock(&self.0).as_ref()?.get(host).cloned()
    }

    /// Records `host` if `error` means that it is down, or closes each connection. Other failures are
    /// not recorded: they are quick, and the operator may resolve them, for example by accepting an
    /// unknown host key.
    pub(super) fn note(&self, host: &str, error: &LinkError) {
        if let Some(hosts) = lock(&self.0).as_mut()
            && (error.is_down() || error.is_without_sshd())
        {
            hosts
                .entry(host.to_owned())
                .or_insert_with(|| error.clone());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_host_that_closes_each_connection_is_tried_once() {
        let error = LinkError::NotSsh {
            host: "a".to_owned(),
            address: "10.0.0.1:22".to_owned(),
            reason: "closed".to_owned(),
        };
        let down = DownHosts::default();
        down.remember();

        down.note("a", &error);

        assert_eq!(down.find("a"), Some(error));
    }

    #[test]
    fn a_host_that_was_down_for_the_plan_is_tried_again_by_the_steps() {
        let error = LinkError::Refused {
            host: "a".to_owned(),
            address: "10.0.0.1:22".to_owned(),
        };
        let down = DownHosts::default();

        down.remember();
        down.note("a", &error);
        assert_eq!(down.find("a"), Some(error.clone()));

        down.forget();
        // An attempt that began during planning may end after it.
        down.note("a", &error);
        assert_eq!(down.find("a"), None);
    }
}
