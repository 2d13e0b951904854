//! What is wrong with the encryption of a cluster. `apply`, `secrets status` and `secrets rotate` ask the same questions.

use crate::engine::StepFailure;
use crate::facts::encryption::{
    EncryptionFile, EncryptionKey, NodeEncryption, REGISTRY, SECRETS, is_rotation_begun,
};
use kopsrun_backup::key_of_value;
use kopsrun_cluster::EtcdCluster;

/// The newest of kopsrun's keys.
pub(crate) fn find_newest<'a>(files: &[&'a EncryptionFile]) -> Option<&'a EncryptionKey> {
    let keys = files.iter().flat_map(|file| file.keys());
    keys.filter(|key| key.number().is_some())
        .max_by_key(|key| (key.number(), &key.name))
}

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

/// [`check_agreement`] for those of the nodes that have a file.
pub(crate) fn check_nodes(nodes: &[NodeEncryption]) -> Result<(), StepFailure> {
    let files = nodes
        .iter()
        .filter_map(|node| Some((&*node.remote.name, &node.file.as_ref()?.content)));
    check_agreement(&Vec::from_iter(files))
}

/// What no comparison of the keys shows: a host and a sentence each.
pub(crate) fn list_file_faults(nodes: &[NodeEncryption]) -> Vec<(String, String)> {
    let mut faults = Vec::new();
    for node in nodes {
        let Some(file) = &node.file else { continue };
        let (host, path) = (&node.remote.name, &file.path);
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

/// Before etcd has the mark of a rotation, its key is in a file and doesn't write yet.
pub(crate) async fn is_rotation_unfinished(
    nodes: &[NodeEncryption],
    etcd: &EtcdCluster,
) -> Result<bool, StepFailure> {
    let files = Vec::from_iter(
        nodes
            .iter()
            .flat_map(|node| &node.file)
            .map(|file| &file.content),
    );
    let mut entries = files.iter().flat_map(|file| file.meant_entries());
    let is_waiting =
        find_newest(&files).is_some_and(|key| entries.any(|entry| entry.keys.first() != Some(key)));
    Ok(is_waiting || is_rotation_begun(etcd).await?)
}

/// Why a rotation is needed before the Secrets count as encrypted. It reads all of them from etcd.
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
