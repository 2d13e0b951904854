//! The manifest lists a backup set's contents and hashes, so that the set can be checked without unpacking it.

use super::certificate::CertificateInfo;
use super::fingerprint::ClusterFingerprint;
use super::roles::HostRoles;
use super::snapshot::SnapshotSummary;
use jiff::Timestamp;
use kopsrun_cluster::etcd::data_witness::DataWitness;
use kopsrun_safe_types::foreign::{self, FileName, HostPath};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;

/// The content of a backup set's `manifest.json`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetManifest {
    /// The version of the manifest format, which is 1.
    pub version: u32,
    #[serde(deserialize_with = "foreign::plain_name")]
    pub set: String,
    pub taken: Timestamp,
    /// The files and directories that were requested from the nodes.
    pub paths: Vec<String>,
    pub nodes: Vec<NodeArchive>,
    /// The nodes that are missing from the set, with reasons. If there are any, the set is partial.
    #[serde(default)]
    pub missing: Vec<MissingNode>,
    /// The etcd snapshot, if the set has one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub snapshot: Option<SnapshotManifest>,
    /// The identity of the cluster, or `None` in a set with only certificates. An older set with only
    /// a snapshot has none either.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cluster: Option<ClusterFingerprint>,
    /// The version of the API servers, if their static pod manifests have it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub kubernetes_version: Option<String>,
    /// The files that are compressed or encrypted. All other files are stored unchanged.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub stored: Vec<StoredFile>,
    /// The files and keys that the API servers need and the set lacks.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub gaps: Vec<SetGap>,
}

/// Something that the API servers need and a set doesn't have.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub enum SetGap {
    /// The snapshot has Kubernetes objects, but the set has no archive of a control-plane node with
    /// an API server.
    ControlPlane,
    /// A file that the settings of a node's API server or etcd refer to.
    File { node: String, problem: String },
    /// A key with which objects in the snapshot are encrypted, as `PROVIDER:NAME`.
    Key { key: String, objects: u64 },
    /// The keys that an external key management service (KMS) holds.
    Kms { provider: String },
}

impl fmt::Display for SetGap {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::ControlPlane => f.write_str(
                "the backup set has no API server from the inventory group kube_control_plane, so it can't rebuild the cluster",
            ),
            Self::File { node, problem } => write!(f, "{node}: {problem}"),
            Self::Key { key, objects } => write!(
                f,
                "no encryption configuration in the backup set has the key {key}: {objects} of the snapshot's objects (Secrets) can't be read without it"
            ),
            Self::Kms { provider } => write!(
                f,
                "the keys of the KMS provider {provider} are not in the backup set: restored Secrets can be read only while that KMS has them"
            ),
        }
    }
}

/// A file that a node's API server needs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NamedFileEntry {
    /// The flag that names this file. It is empty for the manifest, the unit and its environment files.
    pub flag: String,
    /// The path on the node.
    pub path: HostPath,
    /// The path in the archive, with links resolved.
    pub file: HostPath,
    /// True if the file is outside the set's `paths`, and was archived only because the node's API
    /// server names it.
    pub extra: bool,
}

/// Describes a compressed or encrypted file on disk.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredFile {
    /// The name of the plain file. The manifest has the plain size and hash under that name.
    pub of: FileName,
    /// The name on disk. It ends in `.zst`, or in `.zst.age` if the file is encrypted.
    pub file: FileName,
    /// The size of the file on disk.
    pub size: u64,
    pub sha256: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub encryption: Option<SetRecipients>,
}

/// The kind of key for which a set is encrypted with age (age-encryption.org/v1).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SetRecipients {
    /// The set is encrypted for public keys.
    Recipients,
    /// The set is encrypted for its own key, which is stored beside it in `key.age`, encrypted with a passphrase.
    Passphrase,
}

/// A snapshot of etcd, and where it comes from.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SnapshotManifest {
    /// Name of the file beside the manifest, as `etcdctl snapshot save` writes it.
    pub file: FileName,
    pub size: u64,
    pub sha256: String,
    /// The etcd cluster id in hexadecimal, as etcdctl prints it.
    pub cluster_id: String,
    /// The id of the etcd member that the snapshot was taken from. `member` is its name.
    pub member_id: String,
    pub member: String,
    pub etcd_version: String,
    /// The cluster's revision just before the snapshot. The snapshot contains all writes up to it.
    pub revision_before: i64,
    /// The highest raft index of all members at that time. A restored cluster has to start above it.
    pub raft_index: u64,
    /// True if the cluster had no quorum, so that its last accepted writes may be missing.
    pub without_majority: bool,
    /// The statistics that were read back from the snapshot file.
    pub summary: SnapshotSummary,
    /// The etcd members at the time of the snapshot.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub members: Vec<MemberThen>,
    /// The member's hash of its keys after the snapshot. A restored etcd is compared with it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hash_kv: Option<HashKv>,
    /// The comparison of the members' data, or `None` if the snapshot's member was not compared.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub comparison: Option<MemberComparison>,
    /// Tells the snapshot's data from that of an etcd which has started empty with the same id.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub witness: Option<DataWitness>,
    /// True if the data was not compared with the earlier sets in all stores.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_unchecked: bool,
}

/// The result of comparing the members' data just before a snapshot.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberComparison {
    pub revision: i64,
    /// The members with equal data, which form a quorum. The snapshot is from one of them.
    pub equal: Vec<String>,
    pub different: Vec<String>,
}

impl fmt::Display for MemberComparison {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the same data on {}", self.equal.join(", "))?;
        if !self.different.is_empty() {
            write!(f, ", but DIFFERENT DATA on {}", self.different.join(", "))?;
        }
        Ok(())
    }
}

/// An etcd member at the time of the snapshot.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberThen {
    pub name: String,
    /// The member id in hexadecimal.
    pub id: String,
    pub peer_urls: Vec<String>,
    pub learner: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub version: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub raft_index: Option<u64>,
}

/// etcd's own hash of all keys with their history from one revision to another.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct HashKv {
    pub revision: i64,
    /// The revision at which the history begins.
    pub compact_revision: i64,
    pub hash: u32,
}

/// A node that could not be archived.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MissingNode {
    pub node: String,
    pub reason: String,
}

/// Returns one line for each distinct reason, with the nodes that it applies to.
pub fn describe_missing(missing: &[MissingNode]) -> Vec<String> {
    let failures: Vec<_> = missing
        .iter()
        .map(|node| (node.node.clone(), &node.reason))
        .collect();
    kopsrun_cluster::common_cause::describe_causes(&failures)
}

/// The archive of one node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeArchive {
    pub node: String,
    /// The node's roles, or `None` in an older set, which doesn't record them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub roles: Option<HostRoles>,
    /// Name of the tar file beside the manifest.
    pub archive: FileName,
    pub sha256: String,
    pub size: u64,
    pub files: Vec<FileEntry>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub named_files: Vec<NamedFileEntry>,
    #[serde(default, skip_serializing_if = "EtcdFileList::is_empty")]
    pub etcd_files: EtcdFileList,
}

/// The files and links that etcd's settings name on one node. They may be outside the set's `paths`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct EtcdFileList {
    /// Certificates, keys and revocation lists.
    pub certificates: Vec<HostPath>,
    /// The files that say how etcd is started.
    pub configuration: Vec<HostPath>,
}

impl EtcdFileList {
    pub fn paths(&self) -> impl Iterator<Item = &str> {
        self.certificates
            .iter()
            .chain(&self.configuration)
            .map(HostPath::as_str)
    }

    pub fn contains(&self, path: &str) -> bool {
        self.paths().any(|listed| listed == path)
    }

    fn is_empty(&self) -> bool {
        self.paths().next().is_none()
    }
}

/// One file, directory or link in an archive.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FileEntry {
    /// The absolute path on the node.
    pub path: HostPath,
    pub kind: EntryKind,
    pub size: u64,
    /// The hash of the content. It is empty for a directory or link.
    #[serde(default)]
    pub sha256: String,
    /// The permissions as four octal digits, such as `0600`.
    pub mode: String,
    /// The owner's name, or the numeric id if the node has no name for it.
    pub owner: String,
    pub group: String,
    /// The target, if the entry is a link.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub target: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub certificate: Option<CertificateInfo>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum EntryKind {
    File,
    Directory,
    Link,
}

impl SetManifest {
    /// Returns the manifest of a set that has only this snapshot. It lists no packed files yet.
    pub(crate) fn from_snapshot(
        set: &str,
        taken: Timestamp,
        snapshot: SnapshotManifest,
        cluster: Option<ClusterFingerprint>,
    ) -> Self {
        Self {
            version: 1,
            set: set.to_owned(),
            taken,
            paths: Vec::new(),
            nodes: Vec::new(),
            missing: Vec::new(),
            snapshot: Some(snapshot),
            cluster,
            kubernetes_version: None,
            stored: Vec::new(),
            gaps: Vec::new(),
        }
    }

    pub fn node(&self, name: &str) -> Option<&NodeArchive> {
        self.nodes.iter().find(|n| n.node == name)
    }

    /// Returns how a file is stored, if it is compressed or encrypted.
    pub fn stored_file(&self, name: &str) -> Option<&StoredFile> {
        self.stored.iter().find(|s| *s.of == *name)
    }

    pub fn encryption(&self) -> Option<SetRecipients> {
        self.stored.iter().find_map(|s| s.encryption)
    }

    /// Returns an unencrypted file of an encrypted set, if there is one.
    pub(super) fn open_file(&self) -> Option<&str> {
        self.encryption()?;
        let snapshot = self.snapshot.iter().map(|snapshot| &snapshot.file);
        let mut files = snapshot.chain(self.nodes.iter().map(|node| &node.archive));
        let open = |file: &&FileName| {
            self.stored_file(file)
                .is_none_or(|stored| stored.encryption.is_none())
        };
        files.find(open).map(FileName::as_str)
    }

    /// Returns the revision of the snapshot, or 0 if the set has no snapshot.
    pub fn revision(&self) -> i64 {
        let snapshot = self.snapshot.as_ref();
        snapshot.map_or(0, |snapshot| snapshot.summary.revision)
    }

    /// Returns true if the snapshot may be that of an emptied etcd, and no UID can show it.
    pub fn may_be_emptied(&self) -> bool {
        let has_uid = (self.cluster.iter()).any(|print| print.kube_system_uid.is_some());
        !has_uid && self.snapshot.iter().any(|snapshot| snapshot.is_unchecked)
    }

    /// Returns true if the snapshot has Kubernetes objects under the usual key prefix.
    pub fn has_kubernetes(&self) -> bool {
        let snapshot = self.snapshot.as_ref();
        snapshot.is_some_and(|snapshot| snapshot.summary.resources.contains_key("namespaces"))
    }

    /// Returns true if the snapshot has encrypted objects whose key is not in the set.
    pub fn lacks_keys(&self) -> bool {
        self.gaps
            .iter()
            .any(|gap| matches!(gap, SetGap::Key { .. }))
    }

    /// Returns whether the set has the files and keys that a new control plane needs.
    pub fn is_complete(&self) -> bool {
        !self.nodes.is_empty() && !self.lacks_essentials()
    }

    /// Returns true if the set was taken of the whole cluster, but lacks the control plane's files
    /// or keys. It is then no backup that anything may rely on.
    pub fn lacks_essentials(&self) -> bool {
        self.lacks_keys() || self.gaps.contains(&SetGap::ControlPlane)
    }

    /// Returns true if the set has Kubernetes objects, but not the files of a control-plane node.
    pub fn lacks_control_plane(&self) -> bool {
        self.has_kubernetes()
            && (self.nodes.is_empty() || self.gaps.contains(&SetGap::ControlPlane))
    }

    /// Returns the hosts that the set was taken of, also those whose files are missing.
    pub fn list_hosts(&self) -> impl Iterator<Item = &String> {
        let archived = self.nodes.iter().map(|archive| &archive.node);
        archived.chain(self.missing.iter().map(|missing| &missing.node))
    }

    /// Returns whether any node is missing from the set.
    pub fn partial(&self) -> bool {
        !self.missing.is_empty()
    }
}

impl NodeArchive {
    pub fn file(&self, path: &str) -> Option<&FileEntry> {
        self.files.iter().find(|f| *f.path == *path)
    }

    /// Returns true if the file is in the archive only because the node's API server names it.
    pub fn is_extra(&self, path: &str) -> bool {
        self.named_files
            .iter()
            .any(|named| named.extra && *named.file == *path)
            && !self.etcd_files.contains(path)
    }

    /// Maps the path of each CA certificate in the archive to the hash of its public key.
    pub fn authorities(&self) -> BTreeMap<&str, &str> {
        self.files
            .iter()
            .filter_map(|f| Some((&*f.path, f.certificate.as_ref()?)))
            .filter(|(path, c)| c.ca && !path.starts_with("/usr/"))
            // The CA of a webhook, an identity provider or a registry says nothing about the cluster.
            .filter(|(path, _)| !self.is_extra(path) && !path.starts_with("/etc/containerd/"))
            .map(|(path, c)| (path, c.spki_sha256.as_str()))
            .collect()
    }
}
