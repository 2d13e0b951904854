//! When each Kubernetes object in a snapshot existed. The API server compacts etcd every five minutes, up to the revision of the round
//! before, so a snapshot also has what was deleted five to ten minutes before it.

use super::bbolt::{BoltError, BoltVisitor};
use super::keyspace::{KEYS, META, read, resource};
use kopsrun_cluster::etcd::kube_object::read_marks;
use serde::Serialize;
use std::collections::BTreeMap;
use std::fmt;
use std::path::Path;

/// An object, as its key in etcd names it.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct ObjectKey {
    pub namespace: Option<String>,
    /// See [`resource`].
    pub resource: String,
    pub name: String,
}

impl ObjectKey {
    /// None: it is no key of Kubernetes.
    pub fn parse(key: &[u8]) -> Option<Self> {
        let parts = Vec::from_iter(
            str::from_utf8(key)
                .ok()?
                .strip_prefix("/registry/")?
                .split('/'),
        );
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

/// As it is typed for kubectl.
impl fmt::Display for ObjectKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.resource, self.name)?;
        self.namespace
            .iter()
            .try_for_each(|namespace| write!(f, " -n {namespace}"))
    }
}

/// The revisions of one object. A key that was deleted and created again has several.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ObjectLifetime {
    pub created: i64,
    /// When its deletion began: finalizers may have kept it longer.
    pub deleted: Option<i64>,
    /// None: it is encrypted.
    pub has_owner: Option<bool>,
}

impl ObjectLifetime {
    pub fn includes_revision(&self, revision: i64) -> bool {
        self.created <= revision && self.deleted.is_none_or(|end| revision < end)
    }
}

/// The oldest lifetime first. Each can be read at its last revision.
pub type ObjectHistory = BTreeMap<ObjectKey, Vec<ObjectLifetime>>;

/// Memory use grows with the keys, not with the values.
///
/// # Errors
/// The file can't be read as a snapshot.
pub fn read_history(path: &Path) -> Result<ObjectHistory, BoltError> {
    let mut reader = HistoryReader::default();
    super::objects::walk(path, &mut reader)?;
    reader.history.retain(|_, lifetimes| {
        lifetimes.retain(|one| one.deleted.is_none_or(|end| end > reader.compacted));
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
            lifetimes.extend(
                if change.deleted || marks.is_some_and(|marks| marks.is_terminating) {
                    current.map(|last| ObjectLifetime {
                        deleted: Some(change.revision),
                        ..last
                    })
                } else {
                    // An owner that was deleted with `--cascade=orphan` is taken out of its children.
                    let has_owner = marks.map(|marks| {
                        marks.has_owner || current.is_some_and(|last| last.has_owner != Some(false))
                    });
                    Some(ObjectLifetime {
                        created: stored.create_revision,
                        deleted: None,
                        has_owner,
                    })
                },
            );
        }
        Ok(())
    }
}
