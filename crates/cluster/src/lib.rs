//! Typed clients for etcd and Kubernetes, the model of a machine, and certificates. This crate has no policy: `operations` decides what may
//! be done.
//!
//! ```
//! use kopsrun_cluster::etcd::quorum::{MembershipChange, VoterCount};
//!
//! // One of three etcd members is dead, so no other may fail. Removing a healthy one would lose the quorum.
//! let voters = VoterCount { total: 3, healthy: 2, learners: 0 };
//! assert_eq!(voters.tolerance(), 0);
//! assert!(voters.apply(MembershipChange::RemoveHealthy).is_ok_and(|after| !after.has_quorum()));
//! ```

#![warn(clippy::too_many_lines)]

pub mod common_cause;
mod error;
pub mod etcd;
pub mod failover_dialer;
pub mod host_access;
pub mod kube;
pub mod machine;
pub mod pki;
mod release_version;
mod remote_host;

pub use error::EtcdError;
pub use etcd::cluster_lock::{ClusterLock, KEY as LOCK_KEY, LeaseError, holder};
pub use etcd::compare_data::DataComparison;
pub use etcd::etcd_client::{EtcdCluster, HEALTH_LIMIT, time_for_database};
pub use etcd::etcd_endpoint::EtcdEndpoint;
pub use etcd::etcd_host::EtcdHost;
pub use etcd::leader_key::{CampaignResult, LeaderKey};
pub use etcd::member::{ClusterView, EtcdMember, MemberHealth, MemberStatus, ObservedMember};
pub use etcd::snapshot_stream::SnapshotError;
pub use release_version::ReleaseVersion;
pub use remote_host::{
    ChangeObserver, FileStatus, ProgramAnswer, RemoteHost, RemoteHostError, quote,
};
