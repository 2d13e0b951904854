//! Creates, lists, verifies and restores backup sets: archives of the nodes' files, and etcd snapshots.
//!
//! ```
//! use kopsrun_backup::retention::{self, PruneCandidate, RetentionDecision, RetentionPolicy};
//!
//! let sets = ["2026-01-01T03:00:00Z", "2026-01-02T03:00:00Z"].map(|time| PruneCandidate {
//!     taken: time.parse().expect("a time"),
//!     verified: true,
//!     complete: true,
//!     ours: true,
//!     ..PruneCandidate::default()
//! });
//! let policy = RetentionPolicy { last: 1, ..RetentionPolicy::default() };
//! let decisions = retention::plan(&sets, &policy);
//! assert_eq!(decisions, [RetentionDecision::Remove, RetentionDecision::Keep(vec!["last"])]);
//! ```

#![warn(clippy::too_many_lines)]

mod added_files;
mod api_server_files;
mod api_server_references;
#[cfg(test)]
mod api_server_tests;
pub mod archive;
mod archive_certs;
mod archived_host;
mod backup_set;
pub mod certificate;
mod compress;
pub mod encryption;
mod error;
pub mod find_certificates;
pub mod fingerprint;
mod full_backup;
mod growing_file;
mod key_directory;
mod known_clusters;
pub mod manifest;
mod node_files;
mod plain_data;
pub mod progress;
pub mod public_key;
mod read_file;
mod restore;
pub mod retention;
mod roles;
mod seal;
mod secrets_at_rest;
mod set_directory;
mod set_gaps;
mod sign;
pub mod snapshot;
pub mod store;
#[cfg(test)]
mod tests;
mod trusted_signers;
mod verification;

pub use added_files::AddedFiles;
pub use api_server_files::{ApiServerFile, ApiServerFiles};
pub use api_server_references::{clean_path, paths_of_flag};
pub use archive_certs::{EtcdFilesOfNodes, NodeSources, PATHS, take};
pub use archived_host::ArchivedHost;
pub use backup_set::{
    BackupSet, CLUSTER_KIND, HISTORY_KIND, MANIFEST, SetListing, UnpackDirectory, find_stamp,
    is_named_like_set, list, load, newest, newest_of,
};
pub use encryption::{DecryptionKeys, PublicKey, SetEncryption};
pub use error::BackupError;
pub use fingerprint::{ClusterFingerprint, FingerprintMatch};
pub use full_backup::{FullBackup, SnapshotSource, take as take_complete};
pub use key_directory::KeyDirectory;
pub use known_clusters::{KnownCluster, KnownClusters};
pub use kopsrun_cluster::machine::ComponentConfig;
pub use plain_data::{EtcdWorkDirectory, PlainFile};
pub use restore::{PartialRestore, RestoreOptions, restore, same_authorities, select_entries};
pub use roles::{ControlPlaneArchive, HostRoles, RolesOfHosts};
pub use secrets_at_rest::{ProviderKey, key_of_value};
pub use set_directory::SetDirectory;
pub use sign::{IdentityFile, SetSigner, is_fingerprint};
pub use trusted_signers::ListedSigner;
pub use verification::{ApiServerReads, DrillVerification, RecoveryTime};
