//! Finds single objects in a snapshot and compares snapshots, without a running etcd.

use super::bbolt::{BoltError, BoltFile, BoltVisitor};
use super::check::CHECKSUM_BYTES;
use super::keyspace::{KEYS, KeyChange, read, resource};
use crate::secrets_at_rest::{ProviderKey, key_of_value};
use serde::Serialize;
use sha2::{Digest, Sha256};
use std::collections::BTreeMap;
use std::fs::File;
use std::path::Path;

/// The maximum number of similar keys that are suggested when a key is not found.
const MAX_SUGGESTIONS: usize = 8;

/// A key at the latest revision of a snapshot.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LatestEntry {
    pub key: Vec<u8>,
    /// The revision of the last write. `created` is that of the first.
    pub revision: i64,
    pub created: i64,
    /// The number of writes since the key was created.
    pub version: i64,
    pub value: Vec<u8>,
}

/// The result of looking for a key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ObjectLookup {
    Found(Box<LatestEntry>),
    /// The key doesn't exist, but these keys contain its text.
    Near(Vec<String>),
}

/// Returns the first of the `wanted` keys that exists in the snapshot.
///
/// # Errors
/// The file can't be read as a snapshot.
pub fn find(path: &Path, wanted: &[Vec<u8>]) -> Result<ObjectLookup, BoltError> {
    let mut finder = ObjectFinder {
        keys: false,
        wanted,
        found: vec![None; wanted.len()],
        near: BTreeMap::new(),
    };
    walk(path, &mut finder)?;
    Ok(match finder.found.into_iter().flatten().next() {
        Some(entry) => ObjectLookup::Found(Box::new(entry)),
        None => ObjectLookup::Near(finder.near.into_keys().take(MAX_SUGGESTIONS).collect()),
    })
}

/// Passes every pair of the snapshot at `path` to `visit`. The checksum is not verified.
pub(super) fn walk(path: &Path, visit: &mut dyn BoltVisitor) -> Result<(), BoltError> {
    let reading = |e: std::io::Error| BoltError::Reading(e.to_string());
    let file = File::open(path).map_err(reading)?;
    let size = file.metadata().map_err(reading)?.len();
    BoltFile::open(file, size.saturating_sub(CHECKSUM_BYTES))?.walk(visit)
}

struct ObjectFinder<'a> {
    /// True while the bucket `key` is being read.
    keys: bool,
    wanted: &'a [Vec<u8>],
    found: Vec<Option<LatestEntry>>,
    near: BTreeMap<String, ()>,
}

impl BoltVisitor for ObjectFinder<'_> {
    fn bucket(&mut self, name: &[u8]) {
        self.keys = name == KEYS;
    }

    fn pair(&mut self, key: &[u8], value: &[u8]) -> Result<(), BoltError> {
        let Some(change) = (if self.keys { read(key, value)? } else { None }) else {
            return Ok(());
        };

        if let Some(index) = self.wanted.iter().position(|wanted| *wanted == change.key) {
            let stored = change.value()?;
            self.found[index] = (!change.deleted).then_some(LatestEntry {
                key: change.key,
                revision: change.revision,
                created: stored.create_revision,
                version: stored.version,
                value: stored.value,
            });
            return Ok(());
        }

        let text = String::from_utf8_lossy(&change.key);
        let part = self.wanted.first().map(|w| String::from_utf8_lossy(w));
        if part.is_some_and(|part| text.contains(part.trim_matches('/'))) {
            if change.deleted {
                self.near.remove(text.as_ref());
            } else {
                self.near.insert(text.into_owned(), ());
            }
        }
        Ok(())
    }
}

/// Returns the latest value of each key that begins with `prefix`, by the rest of its key.
///
/// # Errors
/// The file can't be read as a snapshot.
pub fn read_prefix(path: &Path, prefix: &str) -> Result<BTreeMap<String, Vec<u8>>, BoltError> {
    let values = latest(path, prefix, |change| Ok(change.value()?.value))?;
    let named = values.into_iter().map(|(key, value)| {
        let name = String::from_utf8_lossy(&key[prefix.len()..]).into_owned();
        (name, value)
    });
    Ok(named.collect())
}

/// Returns each key that begins with `prefix`, and the API servers' key with which its latest value
/// is encrypted. That is `None` for plain text.
///
/// # Errors
/// The file can't be read as a snapshot.
pub fn list_value_keys(
    path: &Path,
    prefix: &str,
) -> Result<BTreeMap<Vec<u8>, Option<ProviderKey>>, BoltError> {
    latest(path, prefix, |change| {
        Ok(key_of_value(&change.value()?.value))
    })
}

/// The differences between two snapshots in one Kubernetes resource.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct ResourceDifference {
    /// Keys that only the first snapshot has.
    pub removed: Vec<String>,
    /// Keys that only the second snapshot has.
    pub added: Vec<String>,
    /// Keys whose values differ.
    pub changed: Vec<String>,
}

/// Compares two snapshots, resource by resource, and leaves out equal keys. Memory use grows with the keys, not with the values.
///
/// # Errors
/// A file can't be read as a snapshot.
pub fn diff(
    first: &Path,
    second: &Path,
) -> Result<BTreeMap<String, ResourceDifference>, BoltError> {
    let hash = |change: &KeyChange<'_>| {
        Ok(Sha256::digest(change.value()?.value)
            .first_chunk::<16>()
            .copied())
    };
    Ok(compare_keys(
        latest(first, "", hash)?,
        latest(second, "", hash)?,
    ))
}

/// Compares a snapshot with a later state of the same etcd. `now` maps each key of that state to
/// the revision of its last write.
///
/// # Errors
/// The file can't be read as a snapshot.
pub fn diff_revisions(
    path: &Path,
    now: BTreeMap<Vec<u8>, i64>,
) -> Result<BTreeMap<String, ResourceDifference>, BoltError> {
    Ok(compare_keys(
        latest(path, "", |change| Ok(change.revision))?,
        now,
    ))
}

fn compare_keys<T: PartialEq>(
    then: BTreeMap<Vec<u8>, T>,
    mut now: BTreeMap<Vec<u8>, T>,
) -> BTreeMap<String, ResourceDifference> {
    let mut found: BTreeMap<String, ResourceDifference> = BTreeMap::new();
    for (key, value) in then {
        let text = String::from_utf8_lossy(&key).into_owned();
        match now.remove(&key) {
            Some(other) if other == value => {}
            Some(_) => found.entry(resource(&key)).or_default().changed.push(text),
            None => found.entry(resource(&key)).or_default().removed.push(text),
        }
    }
    for key in now.into_keys() {
        let text = String::from_utf8_lossy(&key).into_owned();
        found.entry(resource(&key)).or_default().added.push(text);
    }
    found
}

/// A function that returns what is compared in place of a key's value, such as a hash.
type ValueDigest<T> = fn(&KeyChange<'_>) -> Result<T, BoltError>;

/// Returns the keys with this `prefix` that exist at the latest revision, each with its digest.
fn latest<T>(
    path: &Path,
    prefix: &str,
    digest: ValueDigest<T>,
) -> Result<BTreeMap<Vec<u8>, T>, BoltError> {
    let mut all = LatestKeys {
        keys: false,
        prefix,
        digest,
        values: BTreeMap::new(),
    };
    walk(path, &mut all)?;
    Ok(all.values)
}

struct LatestKeys<'a, T> {
    /// True while the bucket `key` is being read.
    keys: bool,
    prefix: &'a str,
    digest: ValueDigest<T>,
    values: BTreeMap<Vec<u8>, T>,
}

impl<T> BoltVisitor for LatestKeys<'_, T> {
    fn bucket(&mut self, name: &[u8]) {
        self.keys = name == KEYS;
    }

    fn pair(&mut self, key: &[u8], value: &[u8]) -> Result<(), BoltError> {
        let Some(change) = (if self.keys { read(key, value)? } else { None }) else {
            return Ok(());
        };
        if !change.key.starts_with(self.prefix.as_bytes()) {
            return Ok(());
        }
        if change.deleted {
            self.values.remove(&change.key);
            return Ok(());
        }
        let digest = (self.digest)(&change)?;
        self.values.insert(change.key, digest);
        Ok(())
    }
}

/// Counts the objects at the latest revision that are encrypted with each of the API servers' keys.
///
/// # Errors
/// The file is not an etcd database.
pub fn count_encrypted(path: &Path) -> Result<BTreeMap<ProviderKey, u64>, BoltError> {
    let mut all = EncryptedObjects::default();
    walk(path, &mut all)?;
    let mut counts = BTreeMap::new();
    for key in all.objects.into_values() {
        *counts.entry(key).or_default() += 1;
    }
    Ok(counts)
}

#[derive(Default)]
struct EncryptedObjects {
    /// True while the bucket `key` is being read.
    keys: bool,
    objects: BTreeMap<Vec<u8>, ProviderKey>,
}

impl BoltVisitor for EncryptedObjects {
    fn bucket(&mut self, name: &[u8]) {
        self.keys = name == KEYS;
    }

    fn pair(&mut self, key: &[u8], value: &[u8]) -> Result<(), BoltError> {
        let Some(change) = (if self.keys { read(key, value)? } else { None }) else {
            return Ok(());
        };
        // A deletion has no value, so it also removes the key from `objects`.
        match key_of_value(&change.value()?.value) {
            Some(provider) => self.objects.insert(change.key, provider),
            None => self.objects.remove(&change.key),
        };
        Ok(())
    }
}
