//! Finds the revisions at which each Kubernetes object in a snapshot existed. Every five minutes,
//! the API server compacts etcd up to the revision that it saw five minutes earlier. So a snapshot
//! also has the objects that were deleted in the five to ten minutes before it.

use super::bbolt::{BoltError, BoltVisitor};
use super::keyspace::{KEYS, META, read, resource};
use kopsrun_cluster::etcd::kube_object::read_marks;
use serde::Serialize;
use std::collections::BTreeMap;
use std::fmt;
use std::path::Path;

/// The identity of a Kubernetes object, parsed from its key in etcd.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct ObjectKey {
    pub namespace: Option<String>,
    /// The resource name, as [`resource`] returns it.
    pub resource: String,
    pub name: String,
}

impl ObjectKey {
    /// Parses an etcd key. Returns `None` if it is not the key of a Kubernetes object.
    pub fn parse(key: &[u8]) -> Option<Self> {
        let path = str::from_utf8(key).ok()?.strip_prefix("/registry/")?;
        let parts: Vec<_> = path.split('/').collect();
        let depth = if parts[0].contains('.') || parts[0] == "services" {
            2
        } else {
            1
        };
        match *parts.get(depth..)? {
            [name] => Some(Self::new(None, &resource(key), name)),
            [namespace, name] => Some(Self::new(Some(namespace), &resource(key), name)),
            _ => None,
        }
    }

    pub fn new(namespace: Option<&str>, resource: &str, name: &str) -> Self {
        Self {
            namespace: namespace.map(str::to_owned),
            resource: resource.to_owned(),
            name: name.to_owned(),
        }
    }
}

/// Formats the key as arguments for kubectl: `RESOURCE/NAME -n NAMESPACE`.
impl fmt::Display for ObjectKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.resource, self.name)?;
        self.namespace
            .iter()
            .try_for_each(|namespace| write!(f, " -n {namespace}"))
    }
}

/// The range of revisions in which one object existed. A key that was deleted and created again has
/// several lifetimes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ObjectLifetime {
    pub created: i64,
    /// The revision at which the deletion began. Finalizers may have kept the object longer.
    pub deleted: Option<i64>,
    /// True if the object has or had an owner reference, or `None` if the object is encrypted.
    pub has_owner: Option<bool>,
}

impl ObjectLifetime {
    pub fn includes_revision(&self, revision: i64) -> bool {
        self.created <= revision && self.deleted.is_none_or(|end| revision < end)
    }
}

/// The lifetimes of each object, oldest first. The last revision of each lifetime is not compacted,
/// so the object can be read there.
pub type ObjectHistory = BTreeMap<ObjectKey, Vec<ObjectLifetime>>;

/// Reads the history of all objects in a snapshot. Memory use grows with the keys, not the values.
///
/// # Errors
/// The file can't be read as a snapshot.
pub fn read_history(path: &Path) -> Result<ObjectHistory, BoltError> {
    let mut reader = HistoryReader::default();
    super::objects::walk(path, &mut reader)?;
    reader.history.retain(|_, lifetimes| {
        lifetimes.retain(|lifetime| lifetime.deleted.is_none_or(|end| end > reader.compacted));
        !lifetimes.is_empty()
    });
    Ok(reader.history)
}

#[derive(Default)]
struct HistoryReader {
    bucket: Vec<u8>,
    compacted: i64,
    history: ObjectHistory,
}

impl BoltVisitor for HistoryReader {
    fn bucket(&mut self, name: &[u8]) {
        name.clone_into(&mut self.bucket);
    }

    fn pair(&mut self, key: &[u8], value: &[u8]) -> Result<(), BoltError> {
        // An etcd that starts from this file finishes a compaction that was only scheduled.
        if self.bucket == META
            && key.ends_with(b"CompactRev")
            && let Some(main) = value.first_chunk()
        {
            self.compacted = self.compacted.max(i64::from_be_bytes(*main));
        }

        if self.bucket == KEYS
            && let Some(change) = read(key, value)?
            && let Some(object) = ObjectKey::parse(&change.key)
        {
            let stored = change.value()?;
            let marks = read_marks(&stored.value);
            let lifetimes = self.history.entry(object).or_default();
            let current = lifetimes.pop_if(|last| last.deleted.is_none());

            if change.deleted || marks.is_some_and(|marks| marks.is_terminating) {
                if let Some(last) = current {
                    lifetimes.push(ObjectLifetime {
                        deleted: Some(change.revision),
                        ..last
                    });
                }
            } else {
                // Remember an earlier owner: deleting it with `--cascade=orphan` removes the owner
                // reference from its dependents.
                let has_owner = marks.map(|marks| {
                    marks.has_owner || current.is_some_and(|last| last.has_owner != Some(false))
                });
                lifetimes.push(ObjectLifetime {
                    created: stored.create_revision,
                    deleted: None,
                    has_owner,
                });
            }
        }
        Ok(())
    }
}
