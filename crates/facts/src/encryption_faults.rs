//! Checks of a cluster's encryption that `apply`, `secrets status` and `secrets rotate` share.

use crate::encryption::{EncryptionFile, EncryptionKey, NodeEncryption};
use kopsrun_step_engine::OperationError;

/// Returns the newest of the keys that kopsrun has generated, or `None` if there is none.
pub fn find_newest<'a>(files: &[&'a EncryptionFile]) -> Option<&'a EncryptionKey> {
    let keys = files.iter().flat_map(|file| file.keys());
    keys.filter(|key| key.number().is_some())
        .max_by_key(|key| (key.number(), &key.name))
}

/// Checks that the encryption configurations of all hosts are compatible.
///
/// # Errors
/// An API server couldn't read what another one writes, or they encrypt different resources.
pub fn check_agreement(files: &[(&str, &EncryptionFile)]) -> Result<(), OperationError> {
    for (host, file) in files {
        for (other_host, other) in files {
            let agrees = file.0.len() == other.0.len()
                && file.0.iter().zip(&other.0).all(|(own, theirs)| {
                    own.resources == theirs.resources
                        && own
                            .keys
                            .first()
                            .is_some_and(|key| theirs.keys.contains(key))
                });
            if !agrees {
                return Err(OperationError::new(format!("the API server on {other_host} can't read all that the one on {host} writes"))
                    .hint("give all of them the same encryption configuration, with all keys, and restart them"));
            }
        }
    }
    Ok(())
}

/// Runs [`check_agreement`] for the nodes that have an encryption configuration.
pub fn check_nodes(nodes: &[&NodeEncryption]) -> Result<(), OperationError> {
    let files = nodes
        .iter()
        .filter_map(|node| Some((&*node.host, &node.file.as_ref()?.content)));
    check_agreement(&files.collect::<Vec<_>>())
}

/// Returns the faults that a comparison of the keys doesn't show, as pairs of a host and a
/// sentence.
pub fn list_file_faults(nodes: &[&NodeEncryption]) -> Vec<(String, String)> {
    let mut faults = Vec::new();
    for node in nodes {
        let Some(file) = &node.file else { continue };
        let host = &node.host;
        let path = &file.path;

        if !node.is_loaded {
            let text = format!(
                "kube-apiserver was started before {path} last changed, and may use other keys; to restart it and write all Secrets again: kopsrun secrets rotate"
            );
            faults.push((host.clone(), text));
        }
        if file.found.mode & 0o004 != 0 && !file.content.has_kms() {
            faults.push((
                host.clone(),
                format!(
                    "every user may read the keys; run there: chmod o-r {}",
                    ::host::words::quote(path)
                ),
            ));
        }
    }
    faults
}

/// Returns true if a file has a new key, but doesn't encrypt with it yet. Before etcd has the mark
/// of a rotation, this is the only sign that one has begun.
pub fn has_waiting_key(nodes: &[&NodeEncryption]) -> bool {
    let files: Vec<_> = nodes
        .iter()
        .flat_map(|node| &node.file)
        .map(|file| &file.content)
        .collect();
    let mut entries = files.iter().flat_map(|file| file.meant_entries());
    find_newest(&files).is_some_and(|key| entries.any(|entry| entry.keys.first() != Some(key)))
}
