//! Reads the contents of an etcd database: revisions, keys and Kubernetes resources.
//!
//! Every change of a key is a pair in the bucket `key`: its revision (main and sub, big-endian, and a `t` at the end when
//! the key was deleted) and an mvccpb.KeyValue (etcd server/storage/mvcc, `revision.go` and `kvstore.go`).

use super::bbolt::{BoltError, BoltVisitor};
use crc::{CRC_32_ISCSI, Crc, Table};
use kopsrun_cluster::etcd::protobuf::{Message, StoredKey, StoredValue};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, HashMap, HashSet};
use std::hash::{BuildHasher, RandomState};

static CASTAGNOLI: Crc<u32, Table<16>> = Crc::<u32, Table<16>>::new(&CRC_32_ISCSI);

pub(super) const KEYS: &[u8] = b"key";
pub(super) const META: &[u8] = b"meta";
const MEMBERS: &[u8] = b"members";

/// Statistics of an etcd database.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SnapshotSummary {
    /// The latest revision.
    pub revision: i64,
    /// The number of pairs in all buckets, which `etcdutl snapshot status` reports as keys.
    pub pairs: u64,
    /// The number of keys that exist at the latest revision.
    pub keys: u64,
    /// The hash that `etcdutl snapshot status` prints, in hexadecimal.
    pub hash: String,
    /// The raft index up to which entries were applied, if the database records it.
    pub consistent_index: Option<u64>,
    /// The number of keys for each Kubernetes resource, such as `pods`. All other keys are counted as `other`.
    pub resources: BTreeMap<String, u64>,
}

/// The member list in a database. etcd 3.6 reads this list when it starts. Earlier versions read
/// another list, which they keep outside the database.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct StoredCluster {
    /// The version that all members have agreed on, like `3.5.0`.
    pub version: String,
    pub members: Vec<StoredMember>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub struct StoredMember {
    pub id: u64,
    pub name: String,
    #[serde(rename = "peerURLs")]
    pub peer_urls: Vec<String>,
    #[serde(rename = "isLearner")]
    pub learner: bool,
}

/// A visitor that counts and hashes the contents of a database.
pub struct KeyspaceReader {
    summary: SnapshotSummary,
    digest: crc::Digest<'static, u32, Table<16>>,
    bucket: Vec<u8>,
    /// Hashes of the keys that exist at the revision that was read last. Whole keys would need too
    /// much memory.
    alive: HashSet<u64>,
    hashing: RandomState,
    resources: HashMap<String, u64>,
    /// Ids of the members that the file lists, in hexadecimal.
    members: Vec<String>,
    pub(super) cluster: StoredCluster,
    /// The learners in raft's own state, which is stored since etcd 3.5. The member list may
    /// wrongly mark a voter as a learner (etcd#19557).
    pub(super) learners: Vec<u64>,
    pub(super) removed: Vec<u64>,
}

impl Default for KeyspaceReader {
    fn default() -> Self {
        Self {
            summary: SnapshotSummary::default(),
            digest: CASTAGNOLI.digest(),
            bucket: Vec::new(),
            alive: HashSet::new(),
            hashing: RandomState::new(),
            resources: HashMap::new(),
            members: Vec::new(),
            cluster: StoredCluster::default(),
            learners: Vec::new(),
            removed: Vec::new(),
        }
    }
}

impl BoltVisitor for KeyspaceReader {
    fn bucket(&mut self, name: &[u8]) {
        name.clone_into(&mut self.bucket);
        self.digest.update(name);
    }

    fn pair(&mut self, key: &[u8], value: &[u8]) -> Result<(), BoltError> {
        self.digest.update(key);
        self.digest.update(value);
        self.summary.pairs += 1;

        match self.bucket.as_slice() {
            KEYS => self.count_change(key, value),
            META if key == b"consistent_index" => {
                let index = value.try_into().map(u64::from_be_bytes);
                self.summary.consistent_index = index.ok();
                Ok(())
            }
            META if key == b"confState" => {
                let state: serde_json::Value = serde_json::from_slice(value).unwrap_or_default();
                self.learners = Vec::deserialize(&state["learners"]).unwrap_or_default();
                Ok(())
            }
            b"cluster" if key == b"clusterVersion" => {
                self.cluster.version = String::from_utf8_lossy(value).into_owned();
                Ok(())
            }
            b"members_removed" => {
                self.removed
                    .extend(u64::from_str_radix(&String::from_utf8_lossy(key), 16));
                Ok(())
            }
            MEMBERS => {
                self.cluster
                    .members
                    .extend(serde_json::from_slice(value).ok());
                self.members.push(String::from_utf8_lossy(key).into_owned());
                Ok(())
            }
            _ => Ok(()),
        }
    }
}

impl KeyspaceReader {
    /// Returns the hexadecimal ids of the members that were read so far.
    pub fn members(&self) -> &[String] {
        &self.members
    }

    /// Updates the latest revision and the key counts with one pair of the bucket `key`.
    fn count_change(&mut self, revision: &[u8], value: &[u8]) -> Result<(), BoltError> {
        let (main, deleted) = parse(revision)?;
        self.summary.revision = main;
        let Some(found) = change(main, deleted, value)? else {
            return Ok(());
        };

        let key = &found.key;
        let deleted = found.deleted;
        let hash = self.hashing.hash_one(key);
        let changed = if deleted {
            self.alive.remove(&hash)
        } else {
            self.alive.insert(hash)
        };
        if changed {
            let count = self.resources.entry(resource(key)).or_default();
            *count = if deleted { *count - 1 } else { *count + 1 };
        }
        Ok(())
    }

    /// Returns the summary, after the whole database was visited.
    ///
    /// # Errors
    /// The database has no buckets, so it is not etcd's.
    pub fn finish(mut self) -> Result<SnapshotSummary, BoltError> {
        if self.bucket.is_empty() {
            return Err(BoltError::new(
                "it has no buckets, so it is not an etcd database",
            ));
        }
        self.summary.keys = self.alive.len() as u64;
        self.summary.hash = format!("{:x}", self.digest.finalize());
        self.summary.resources = self.resources.into_iter().filter(|(_, n)| *n > 0).collect();
        Ok(self.summary)
    }
}

/// A change of a key.
pub(super) struct KeyChange<'a> {
    pub(super) revision: i64,
    pub(super) deleted: bool,
    pub(super) key: Vec<u8>,
    /// The encoded `mvccpb.KeyValue` message.
    encoded: &'a [u8],
}

impl KeyChange<'_> {
    pub(super) fn value(&self) -> Result<StoredValue, BoltError> {
        StoredValue::decode(self.encoded).map_err(|_| unreadable(self.revision))
    }
}

fn unreadable(revision: i64) -> BoltError {
    BoltError::new(format!("the value at revision {revision} can't be read"))
}

/// Parses a revision. Returns its main part, and true if it marks the deletion of a key.
fn parse(revision: &[u8]) -> Result<(i64, bool), BoltError> {
    let wrong = || {
        BoltError::new(format!(
            "'{}' is not an etcd revision",
            revision.escape_ascii()
        ))
    };
    let (main, rest) = revision.split_at_checked(8).ok_or_else(wrong)?;
    let deleted = match (rest.first(), rest.len(), rest.last()) {
        (Some(b'_'), 9, _) => false,
        (Some(b'_'), 10, Some(b't')) => true,
        _ => return Err(wrong()),
    };
    let main = main.try_into().map(i64::from_be_bytes);
    Ok((main.map_err(|_| wrong())?, deleted))
}

/// Decodes the change of a key. Returns `None` for a revision without a key, which
/// `etcdutl snapshot restore --bump-revision` writes to raise the revision
/// (etcdutl/snapshot/v3_snapshot.go, `unsafeBumpBucketsRevision`).
fn change(revision: i64, deleted: bool, value: &[u8]) -> Result<Option<KeyChange<'_>>, BoltError> {
    if value.is_empty() && !deleted {
        return Ok(None);
    }
    let key = StoredKey::decode(value).unwrap_or_default().key;
    if key.is_empty() {
        return Err(unreadable(revision));
    }
    Ok(Some(KeyChange {
        revision,
        deleted,
        key,
        encoded: value,
    }))
}

/// Decodes one pair of the bucket `key`. Returns `None` for a revision without a key.
pub(super) fn read<'a>(
    revision: &[u8],
    value: &'a [u8],
) -> Result<Option<KeyChange<'a>>, BoltError> {
    let (main, deleted) = parse(revision)?;
    change(main, deleted, value)
}

/// Returns the resource of a key such as /registry/pods/NAMESPACE/NAME or /registry/GROUP/PLURAL/…. Nodes, services and endpoints have
/// historical names (kubernetes pkg/registry, `storage_factory.go`).
pub fn resource(key: &[u8]) -> String {
    let text = String::from_utf8_lossy(key);
    let mut parts = text.split('/').skip(1);
    if parts.next() != Some("registry") {
        return "other".to_owned();
    }
    match (parts.next(), parts.next()) {
        (Some("minions"), _) => "nodes".to_owned(),
        (Some("services"), Some("specs")) => "services".to_owned(),
        (Some("services"), Some("endpoints")) => "endpoints".to_owned(),
        // The group of a custom resource has a dot.
        (Some(group), Some(plural)) if group.contains('.') => format!("{plural}.{group}"),
        (Some(plural), _) => plural.to_owned(),
        (None, _) => "other".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_map_to_their_resources() {
        for (key, what) in [
            ("/registry/pods/kube-system/dns", "pods"),
            ("/registry/minions/node1", "nodes"),
            ("/registry/services/specs/default/kubernetes", "services"),
            (
                "/registry/services/endpoints/default/kubernetes",
                "endpoints",
            ),
            (
                "/registry/cert-manager.io/certificates/a/b",
                "certificates.cert-manager.io",
            ),
            ("/registry/deployments/a/b", "deployments"),
            ("/kopsrun/lock", "other"),
            ("canary", "other"),
            ("", "other"),
        ] {
            assert_eq!(resource(key.as_bytes()), what, "{key}");
        }
    }

    fn value(key: &str) -> Vec<u8> {
        [
            &[0x0a, u8::try_from(key.len()).expect("short")],
            key.as_bytes(),
        ]
        .concat()
    }

    fn revision(main: i64, deleted: bool) -> Vec<u8> {
        let mut bytes = [&main.to_be_bytes()[..], b"_", &0i64.to_be_bytes()].concat();
        if deleted {
            bytes.push(b't');
        }
        bytes
    }

    #[test]
    fn deleted_keys_are_not_counted() {
        let mut reader = KeyspaceReader::default();
        reader.bucket(KEYS);
        for (main, key, deleted) in [
            (2, "/registry/pods/a/one", false),
            (3, "/registry/pods/a/two", false),
            (4, "/registry/pods/a/one", false),
            (5, "/registry/pods/a/one", true),
            (6, "/registry/pods/a/gone", true),
        ] {
            reader
                .pair(&revision(main, deleted), &value(key))
                .expect("well-formed");
        }
        let summary = reader.finish().expect("read");
        assert_eq!((summary.revision, summary.pairs, summary.keys), (6, 5, 1));
        assert_eq!(summary.resources, BTreeMap::from([("pods".to_owned(), 1)]));
    }

    #[test]
    fn raised_revision_adds_no_key() {
        let mut reader = KeyspaceReader::default();
        reader.bucket(KEYS);
        let key = value("/registry/pods/a/one");
        reader.pair(&revision(2, false), &key).expect("well-formed");
        reader.pair(&revision(900, false), b"").expect("raised");
        let summary = reader.finish().expect("read");
        assert_eq!((summary.revision, summary.pairs, summary.keys), (900, 2, 1));
    }

    #[test]
    fn malformed_revision_is_an_error() {
        for bytes in [&b"short"[..], b"12345678-12345678", b"12345678_12345678x"] {
            let mut reader = KeyspaceReader::default();
            reader.bucket(KEYS);
            let found = reader.pair(bytes, &value("a"));
            assert!(found.is_err(), "{}", bytes.escape_ascii());
        }
    }
}
