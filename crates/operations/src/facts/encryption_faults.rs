//! Checks of a cluster's encryption that `apply`, `secrets status` and `secrets rotate` share.

use crate::engine::StepFailure;
use crate::facts::encryption::{
    EncryptionFile, EncryptionKey, NodeEncryption, REGISTRY, SECRETS, is_rotation_begun,
};
use kopsrun_backup::key_of_value;
use kopsrun_cluster::EtcdCluster;

/// Returns the newest of the keys that kopsrun has generated, or `None` if there is none.
pub(crate) fn find_newest<'a>(files: &[&'a EncryptionFile]) -> Option<&'a EncryptionKey> {
    let keys = files.iter().flat_map(|file| file.keys());
    keys.filter(|key| key.number().is_some())
        .max_by_key(|key| (key.number(), &key.name))
}

/// Checks that the encryption configurations of all hosts are compatible.
///
/// # Errors
/// An API server couldn't read what another one writes, or they encrypt different resources.
pub(crate) fn check_agreement(files: &[(&str, &EncryptionFile)]) -> Result<(), StepFailure> {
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
                return Err(StepFailure::new(format!("the API server on {other_host} can't read all that the one on {host} writes"))
                    .hint("give all of them the same encryption configuration, with all keys, and restart them"));
            }
        }
    }
    Ok(())
}

/// Runs [`check_agreement`] for the nodes that have an encryption configuration.
pub(crate) fn check_nodes(nodes: &[NodeEncryption]) -> Result<(), StepFailure> {
    let files = nodes
        .iter()
        .filter_map(|node| Some((&*node.remote.name, &node.file.as_ref()?.content)));
    check_agreement(&files.collect::<Vec<_>>())
}

/// Returns the faults that a comparison of the keys doesn't show, as pairs of a host and a
/// sentence.
pub(crate) fn list_file_faults(nodes: &[NodeEncryption]) -> Vec<(String, String)> {
    let mut faults = Vec::new();
    for node in nodes {
        let Some(file) = &node.file else { continue };
        let host = &node.remote.name;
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
                format!("every user may read the keys; run there: chmod o-r {path}"),
            ));
        }
    }
    faults
}

/// Returns whether a key rotation has begun and is not finished.
///
/// Before etcd has the rotation's mark, the only sign is a new key in a file that doesn't encrypt
/// with it yet.
pub(crate) async fn is_rotation_unfinished(
    nodes: &[NodeEncryption],
    etcd: &EtcdCluster,
) -> Result<bool, StepFailure> {
    let files: Vec<_> = nodes
        .iter()
        .flat_map(|node| &node.file)
        .map(|file| &file.content)
        .collect();
    let mut entries = files.iter().flat_map(|file| file.meant_entries());
    let is_waiting =
        find_newest(&files).is_some_and(|key| entries.any(|entry| entry.keys.first() != Some(key)));
    Ok(is_waiting || is_rotation_begun(etcd).await?)
}

/// Returns why a rotation is needed before the Secrets count as encrypted, or `None` if none is.
/// May read all Secrets from etcd.
pub(crate) async fn find_gap(
    nodes: &[NodeEncryption],
    etcd: &EtcdCluster,
) -> Result<Option<&'static str>, StepFailure> {
    if !nodes.iter().all(NodeEncryption::encrypts_secrets) {
        return Ok(Some("Secrets are not encrypted"));
    }
    if is_rotation_unfinished(nodes, etcd).await? {
        return Ok(Some("the rotation of the Secrets' key is not finished"));
    }

    let mut has_plain = false;
    let visit = |_: &[u8], value: &[u8]| has_plain |= key_of_value(value).is_none();
    etcd.scan(&format!("{REGISTRY}{SECRETS}/"), visit).await?;
    Ok(has_plain.then_some("etcd has Secrets in plain text"))
}
