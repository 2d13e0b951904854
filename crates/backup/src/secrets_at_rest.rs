//! Checks that a backup set has the keys with which the API servers encrypted the objects in its
//! etcd snapshot.

use super::manifest::SetGap;
use super::node_files::MAX_FILE_BYTES;
use kopsrun_cluster::machine::config::{items, parse_yaml, text};
use kopsrun_safe_types::secret::Secret;
use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

const KMS: &str = "kms";

/// A provider such as `aescbc`, and the name of one of its keys.
pub type ProviderKey = (String, String);

/// Returns the key with which an etcd value is encrypted, or `None` if it is not encrypted. An
/// encrypted value begins with `k8s:enc:PROVIDER:VERSION:NAME:`.
pub fn key_of_value(value: &[u8]) -> Option<ProviderKey> {
    let rest = value.strip_prefix(b"k8s:enc:")?;
    // 300 bytes hold the longest provider and name that `keys_in_file` keeps.
    let mut parts = rest[..rest.len().min(300)].split(|byte| *byte == b':');
    let provider = parts.next()?;
    let name = parts.nth(1)?;
    let text = |bytes| String::from_utf8_lossy(bytes).into_owned();
    Some((text(provider), text(name)))
}

/// Returns the keys of every encryption configuration in a node's archive, at any path.
pub(crate) fn keys_in_archive(tar: &Path) -> io::Result<BTreeSet<ProviderKey>> {
    let mut keys = BTreeSet::new();
    for entry in tar::Archive::new(File::open(tar)?).entries()? {
        let mut entry = entry?;
        if entry.size() <= MAX_FILE_BYTES {
            let mut bytes = Vec::new();
            entry.read_to_end(&mut bytes)?;
            let bytes = Secret::new(bytes);
            keys.extend(keys_in_file(
                std::str::from_utf8(bytes.expose()).unwrap_or_default(),
            ));
        }
    }
    Ok(keys)
}

/// Returns the keys in an `EncryptionConfiguration`. The result is empty for any other content.
pub(crate) fn keys_in_file(content: &str) -> BTreeSet<ProviderKey> {
    let mut keys = BTreeSet::new();
    if !content.contains("EncryptionConfig") {
        return keys;
    }
    let Some(settings) = parse_yaml(content) else {
        return keys;
    };

    let providers = items(&settings, "resources")
        .iter()
        .flat_map(|resource| items(resource, "providers"));
    // The file comes from a host, so the number of providers and the lengths of names are limited.
    for (provider, options) in providers
        .flat_map(|provider| provider.as_map().unwrap_or_default())
        .take(512)
    {
        let provider = provider.as_str().unwrap_or_default();
        // A KMS provider has one name. The other providers have a name for each key.
        let names = items(options, "keys").iter().chain([options]);
        for name in names.filter_map(|key| text(key, "name")) {
            // Cut the name at a colon, as `key_of_value` does.
            let name = name.chars().take_while(|c| *c != ':').take(253).collect();
            keys.insert((provider.chars().take(32).collect(), name));
        }
    }
    keys
}

/// Returns a gap for each key that the set lacks and for each KMS provider, at most 16 of each.
/// A KMS provider is always a gap, because its keys are outside the cluster and so in no set.
/// `used` counts the objects in the snapshot by their key, and `held` are the keys in the set.
pub(crate) fn find_gaps(
    used: &BTreeMap<ProviderKey, u64>,
    held: &BTreeSet<ProviderKey>,
) -> Vec<SetGap> {
    let missing = used.iter().filter(|(key, _)| !held.contains(*key));
    let missing = missing.map(|((provider, name), objects)| SetGap::Key {
        key: format!("{provider}:{name}"),
        objects: *objects,
    });
    let external: BTreeSet<_> = used
        .keys()
        .chain(held)
        .filter(|(provider, _)| provider == KMS)
        .collect();
    let external = external.into_iter().map(|(_, name)| SetGap::Kms {
        provider: name.clone(),
    });
    missing.take(16).chain(external.take(16)).collect()
}
