//! The protobuf messages that etcd and Kubernetes write to disk, with only the fields that kopsrun
//! reads. Strings are declared as bytes, so that a damaged name doesn't hide the rest of an object.

pub use prost::Message;

/// mvccpb.KeyValue without its value, which is then not copied.
#[derive(Message)]
pub struct StoredKey {
    #[prost(bytes = "vec", tag = "1")]
    pub key: Vec<u8>,
}

/// mvccpb.KeyValue without its key.
#[derive(Message)]
pub struct StoredValue {
    #[prost(int64, tag = "2")]
    pub create_revision: i64,
    #[prost(int64, tag = "4")]
    pub version: i64,
    #[prost(bytes = "vec", tag = "5")]
    pub value: Vec<u8>,
}

/// walpb.Record
#[derive(Message)]
pub(super) struct WalRecord {
    #[prost(uint64, tag = "1")]
    pub kind: u64,
    /// CRC-32C of the data of all records up to this one.
    #[prost(uint32, tag = "2")]
    pub crc: u32,
    #[prost(bytes = "vec", tag = "3")]
    pub data: Vec<u8>,
}

/// etcdserverpb.Metadata
#[derive(Message)]
pub(super) struct WalMetadata {
    #[prost(uint64, optional, tag = "1")]
    pub member: Option<u64>,
    #[prost(uint64, optional, tag = "2")]
    pub cluster: Option<u64>,
}

/// raftpb.Entry
#[derive(Message)]
pub(super) struct RaftEntry {
    #[prost(uint64, tag = "2")]
    pub term: u64,
    #[prost(uint64, tag = "3")]
    pub index: u64,
}

/// raftpb.HardState
#[derive(Message)]
pub(super) struct RaftHardState {
    #[prost(uint64, tag = "1")]
    pub term: u64,
    #[prost(uint64, tag = "2")]
    pub vote: u64,
    #[prost(uint64, tag = "3")]
    pub commit: u64,
}

/// runtime.Unknown
#[derive(Message)]
pub(super) struct ObjectEnvelope {
    #[prost(message, optional, tag = "1")]
    pub type_meta: Option<StoredTypeMeta>,
    #[prost(bytes = "vec", tag = "2")]
    pub raw: Vec<u8>,
}

/// runtime.TypeMeta
#[derive(Message)]
pub(super) struct StoredTypeMeta {
    #[prost(bytes = "vec", tag = "1")]
    pub api_version: Vec<u8>,
    #[prost(bytes = "vec", tag = "2")]
    pub kind: Vec<u8>,
}

/// The first field, which all Kubernetes objects have in common.
#[derive(Message)]
pub(super) struct StoredKubeObject {
    #[prost(message, optional, tag = "1")]
    pub metadata: Option<StoredObjectMeta>,
}

/// metav1.ObjectMeta
#[derive(Message)]
pub(super) struct StoredObjectMeta {
    #[prost(bytes = "vec", tag = "1")]
    pub name: Vec<u8>,
    #[prost(bytes = "vec", tag = "3")]
    pub namespace: Vec<u8>,
    #[prost(bytes = "vec", tag = "5")]
    pub uid: Vec<u8>,
    #[prost(bytes = "vec", optional, tag = "9")]
    pub deletion_timestamp: Option<Vec<u8>>,
    #[prost(message, repeated, tag = "11")]
    pub labels: Vec<MapEntry>,
    #[prost(message, repeated, tag = "12")]
    pub annotations: Vec<MapEntry>,
    #[prost(bytes = "vec", repeated, tag = "13")]
    pub owner_references: Vec<Vec<u8>>,
}

/// corev1.ConfigMap
#[derive(Message)]
pub(super) struct StoredConfigMap {
    #[prost(message, repeated, tag = "2")]
    pub data: Vec<MapEntry>,
    #[prost(message, repeated, tag = "3")]
    pub binary_data: Vec<MapEntry>,
}

/// corev1.Secret
#[derive(Message)]
pub(super) struct StoredSecret {
    #[prost(message, repeated, tag = "2")]
    pub data: Vec<MapEntry>,
}

/// corev1.Node
#[derive(Message)]
pub(super) struct StoredNode {
    #[prost(message, optional, tag = "2")]
    pub spec: Option<StoredNodeSpec>,
}

/// corev1.NodeSpec
#[derive(Message)]
pub(super) struct StoredNodeSpec {
    #[prost(message, repeated, tag = "5")]
    pub taints: Vec<StoredTaint>,
}

/// corev1.Taint
#[derive(Message)]
pub(super) struct StoredTaint {
    #[prost(bytes = "vec", tag = "1")]
    pub key: Vec<u8>,
    #[prost(bytes = "vec", tag = "2")]
    pub value: Vec<u8>,
    #[prost(bytes = "vec", tag = "3")]
    pub effect: Vec<u8>,
}

/// An entry of any map.
#[derive(Message)]
pub(super) struct MapEntry {
    #[prost(bytes = "vec", tag = "1")]
    pub key: Vec<u8>,
    #[prost(bytes = "vec", tag = "2")]
    pub value: Vec<u8>,
}
