//! Takes etcd snapshots through a tunnel, and reads and checks them without etcd.

mod bbolt;
mod check;
pub mod history;
mod import;
mod keyspace;
pub mod objects;
mod pages;
mod save;

pub use bbolt::BoltError;
pub use check::{CheckedSnapshot, StoredDatabase, check, read_database};
pub use import::import;
pub use keyspace::{SnapshotSummary, StoredCluster, StoredMember, resource};
pub(super) use save::receive_snapshot;
pub use save::{FILE, SnapshotMember, member_entry, take, take_with_encryption};
