//! Access to etcd: members, health, locks and leases, quorum arithmetic, and etcd's files.

mod client_route;
pub(crate) mod cluster_lock;
pub(crate) mod compare_and_swap;
pub(crate) mod compare_data;
pub(crate) mod etcd_client;
pub(crate) mod etcd_endpoint;
pub mod etcd_flags;
pub mod etcd_instance;
pub mod etcd_settings;
pub mod fact_store;
pub(crate) mod foreign_cluster;
pub mod hex_id;
pub mod ids;
pub mod kube_object;
pub(crate) mod leader_key;
pub(crate) mod maintenance;
pub(crate) mod member;
pub(crate) mod membership;
pub mod protobuf;
pub mod quorum;
pub mod shard_barrier;
pub(crate) mod snapshot_stream;
pub(crate) mod split_cluster;
pub mod temporary_etcd;
pub mod wal;
