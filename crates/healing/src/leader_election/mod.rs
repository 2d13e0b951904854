//! Leader election among healing daemons. Only the daemon that holds the lease acts, and the lease
//! expires unless it is renewed.
//!
//! Neither Kubernetes nor a cloud refuses the requests of a former leader. So a leader knows how
//! long it leads without another renewal ([`LeaderStatus::leadership_deadline`]), and starts
//! nothing that takes longer. It cancels its work when the leadership ends
//! ([`LeaderStatus::wait_deposed`]).

mod etcd;
mod file_lock;
mod kubernetes;
mod lease_state;
mod monotonic_clock;
#[cfg(test)]
mod simulation;
mod status;

pub use etcd::OpenEtcd;
pub use kubernetes::{KubeLease, LeaseStore};
pub use lease_state::LeaseTiming;
pub use status::LeaderStatus;

use kopsrun_journal::LockHolder;
use status::LeaderStatusSender;
use std::path::PathBuf;
use std::sync::Arc;
use tokio_util::sync::CancellationToken;

/// A leader election that is configured, but starts only with [`Self::run`].
pub struct PendingElection(ElectionBackend);

enum ElectionBackend {
    Kubernetes(kubernetes::LeaseCandidate),
    Etcd(etcd::EtcdCandidate),
    Local(file_lock::FileLockCandidate),
}

impl PendingElection {
    /// Creates an election by a Kubernetes Lease. `who` is a readable name of the candidate, such
    /// as `heal@controller1`.
    pub fn kubernetes(store: Arc<dyn LeaseStore>, who: &str, timing: LeaseTiming) -> Self {
        let status_sender = LeaderStatusSender::new(monotonic_clock::since_boot());
        let candidate =
            kubernetes::LeaseCandidate::new(store, unique_identity(who), timing, status_sender);
        Self(ElectionBackend::Kubernetes(candidate))
    }

    /// Creates an election by a Kubernetes Lease with another clock, for tests in virtual time.
    #[cfg(test)]
    pub fn by_clock(
        store: Arc<dyn LeaseStore>,
        who: &str,
        clock: monotonic_clock::MonotonicClock,
    ) -> Self {
        let timing = LeaseTiming::default();
        let status_sender = LeaderStatusSender::new(clock);
        let candidate =
            kubernetes::LeaseCandidate::new(store, unique_identity(who), timing, status_sender);
        Self(ElectionBackend::Kubernetes(candidate))
    }

    /// Creates an election by a key in etcd, such as `/kopsrun/heal/leader`.
    pub fn etcd(open: Arc<OpenEtcd>, key: &str, who: &str, timing: LeaseTiming) -> Self {
        Self(ElectionBackend::Etcd(etcd::EtcdCandidate {
            open,
            key: key.to_owned(),
            who: unique_identity(who),
            timing,
            status_sender: LeaderStatusSender::new(monotonic_clock::since_boot()),
        }))
    }

    /// Creates an election by the lock file of `name` in `dir`. It is safe only if no other
    /// controller runs healing.
    pub fn local(dir: PathBuf, name: String, holder: LockHolder) -> Self {
        Self(ElectionBackend::Local(file_lock::FileLockCandidate {
            status_sender: LeaderStatusSender::new(monotonic_clock::since_boot()),
            dir,
            name,
            holder,
        }))
    }

    /// Returns a handle that shows whether this process leads. It can be used while the election
    /// runs in another task.
    pub fn leader_status(&self) -> LeaderStatus {
        match &self.0 {
            ElectionBackend::Kubernetes(candidate) => candidate.status_sender.leader_status(),
            ElectionBackend::Etcd(candidate) => candidate.status_sender.leader_status(),
            ElectionBackend::Local(candidate) => candidate.status_sender.leader_status(),
        }
    }

    /// Takes part in the election until it is cancelled. Then it releases the lease, so that the
    /// next leader can begin at once. All work of the leader must have stopped before it is
    /// cancelled.
    pub async fn run(self, cancel: CancellationToken) {
        match self.0 {
            ElectionBackend::Kubernetes(candidate) => candidate.run(cancel).await,
            ElectionBackend::Etcd(candidate) => candidate.run(cancel).await,
            ElectionBackend::Local(candidate) => candidate.run(cancel).await,
        }
    }
}

/// Adds a random suffix to `who`, so that a restarted process is not mistaken for its predecessor.
pub fn unique_identity(who: &str) -> String {
    format!("{who}_{:08x}", rand::random::<u32>())
}
