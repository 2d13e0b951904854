//! Several daemons, one that acts: whoever holds a lease, which ends when it isn't renewed.
//!
//! Neither Kubernetes nor a cloud refuses what a deposed leader still sends. So a leader knows how long it leads without hearing
//! of the others ([`LeaderStatus::leadership_deadline`]), begins nothing that takes longer, and cancels what runs when it is over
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

/// A candidacy that waits to be run.
pub struct PendingElection(ElectionBackend);

enum ElectionBackend {
    Kubernetes(kubernetes::LeaseCandidate),
    Etcd(etcd::EtcdCandidate),
    Local(file_lock::FileLockCandidate),
}

impl PendingElection {
    /// By a Lease of Kubernetes. `who` is for people: `heal@controller1`.
    pub fn kubernetes(store: Arc<dyn LeaseStore>, who: &str, timing: LeaseTiming) -> Self {
        let status_sender = LeaderStatusSender::new(monotonic_clock::since_boot());
        let candidate =
            kubernetes::LeaseCandidate::new(store, unique_identity(who), timing, status_sender);
        Self(ElectionBackend::Kubernetes(candidate))
    }

    /// The same by another clock: one of virtual time.
    #[cfg(test)]
    pub fn by_clock(
        store: Arc<dyn LeaseStore>,
        who: &str,
        clock: monotonic_clock::MonotonicClock,
    ) -> Self {
        let (timing, status_sender) = (LeaseTiming::default(), LeaderStatusSender::new(clock));
        let candidate =
            kubernetes::LeaseCandidate::new(store, unique_identity(who), timing, status_sender);
        Self(ElectionBackend::Kubernetes(candidate))
    }

    /// By a key of etcd, such as `/kopsrun/heal/leader`.
    pub fn etcd(open: Arc<OpenEtcd>, key: &str, who: &str, timing: LeaseTiming) -> Self {
        Self(ElectionBackend::Etcd(etcd::EtcdCandidate {
            open,
            key: key.to_owned(),
            who: unique_identity(who),
            timing,
            status_sender: LeaderStatusSender::new(monotonic_clock::since_boot()),
        }))
    }

    /// By the lock file of `name` in `dir`: nobody heals from another machine.
    pub fn local(dir: PathBuf, name: String, holder: LockHolder) -> Self {
        Self(ElectionBackend::Local(file_lock::FileLockCandidate {
            status_sender: LeaderStatusSender::new(monotonic_clock::since_boot()),
            dir,
            name,
            holder,
        }))
    }

    /// Tells whether we lead, also while the election runs elsewhere.
    pub fn leader_status(&self) -> LeaderStatus {
        match &self.0 {
            ElectionBackend::Kubernetes(candidate) => candidate.status_sender.leader_status(),
            ElectionBackend::Etcd(candidate) => candidate.status_sender.leader_status(),
            ElectionBackend::Local(candidate) => candidate.status_sender.leader_status(),
        }
    }

    /// Stand for leader until cancelled, then give the lease back, so that the next leader begins at once. By then nothing may
    /// run any more that only a leader does.
    pub async fn run(self, cancel: CancellationToken) {
        match self.0 {
            ElectionBackend::Kubernetes(candidate) => candidate.run(cancel).await,
            ElectionBackend::Etcd(candidate) => candidate.run(cancel).await,
            ElectionBackend::Local(candidate) => candidate.run(cancel).await,
        }
    }
}

/// A process that was started again isn't the one that died.
pub fn unique_identity(who: &str) -> String {
    format!("{who}_{:08x}", rand::random::<u32>())
}
