//! The API servers can read the restored Secrets: a snapshot from before a rotation has values with keys that they have forgotten.

use crate::engine::cluster_site::ClusterSite;
use crate::engine::step::StepDefinition;
use crate::engine::{StepCheck, StepFailure, groups};
use crate::facts::encryption::{
    EncryptionFile, EncryptionKey, NodeEncryption, SECRETS, describe_key,
};
use crate::ops::restore_etcd::restore_context::RestoreContext;
use crate::tools::backup::read_set_encryption;
use futures::future::join_all;
use kopsrun_backup::BackupSet;
use kopsrun_backup::snapshot::objects::count_encrypted;
use kopsrun_cluster::RemoteHost;
use std::path::Path;

/// The encryption configuration of one node, with the keys that it lacks.
pub(in crate::ops::restore_etcd) struct KeyAddition {
    remote: RemoteHost,
    path: String,
    rights: [String; 3],
    content: EncryptionFile,
}

/// Also returns notes for the plan. A node that can't be read is named and left out: nothing here may keep a restore from running.
pub(in crate::ops::restore_etcd) async fn find_additions(
    site: &ClusterSite,
    (set, snapshot): (&BackupSet, &Path),
    remotes: Vec<RemoteHost>,
) -> (Vec<KeyAddition>, Vec<String>) {
    let planes = groups::control_plane_hosts(site);
    let reads = remotes
        .into_iter()
        .filter(|remote| planes.contains(&remote.name))
        .map(async |remote| (remote.name.clone(), NodeEncryption::read(remote).await));
    let (mut nodes, mut notes) = (Vec::new(), Vec::new());
    for (host, found) in join_all(reads).await {
        match found {
            Ok(node) => nodes.extend(node.file.is_some().then_some(node)),
            Err(why) => notes.push(format!(
                "the API server on {host} gets no encryption keys that it may lack: {why}"
            )),
        }
    }
    let Some(used) = (!nodes.is_empty())
        .then(|| count_encrypted(snapshot).ok())
        .flatten()
    else {
        return (Vec::new(), notes);
    };
    let of_set = read_set_encryption(site, set).await.ok().flatten();
    let of_set = of_set
        .and_then(|text| EncryptionFile::parse(text.expose()))
        .filter(|file| !file.has_kms());
    let installed = nodes
        .iter()
        .flat_map(|node| node.file.iter().chain(&node.retired));
    let known = of_set
        .iter()
        .chain(installed.map(|file| &file.content))
        .flat_map(EncryptionFile::keys);
    let mut needed = Vec::from_iter(known.filter(|key| used.contains_key(&key.id())).cloned());
    let lost = used
        .keys()
        .filter(|id| needed.iter().all(|key| key.id() != **id));
    notes.extend(lost.map(|id| {
        format!("neither the set nor a node has the key {}: objects that are encrypted with it can't be read after the restore", describe_key(Some(id)))
    }));
    let secrets = set
        .manifest
        .snapshot
        .as_ref()
        .and_then(|one| one.summary.resources.get(SECRETS));
    if secrets.is_some_and(|count| *count > used.values().sum()) {
        needed.push(EncryptionKey::identity());
    }
    let mut additions = Vec::new();
    for NodeEncryption { remote, file, .. } in nodes {
        let Some(file) = file else { continue };
        let content = file.content.with_readers(needed.iter());
        if content != file.content && !content.has_kms() {
            additions.push(KeyAddition {
                remote,
                path: file.path,
                rights: file.found.rights(),
                content,
            });
        }
    }
    if !additions.is_empty() {
        notes.push("the API servers get the older encryption keys of this set; to remove them afterwards: kopsrun secrets rotate".to_owned());
    }
    (additions, notes)
}

pub(super) fn step() -> StepDefinition<RestoreContext> {
    StepDefinition::new("add-keys", check, run)
        .title("Give the API servers the set's encryption keys")
        .sentence("add the older keys after the current ones, for reading only")
}

async fn write_files(restore: &RestoreContext, is_check: bool) -> Result<bool, StepFailure> {
    let mut is_changed = false;
    for KeyAddition {
        remote,
        path,
        rights: [mode, owner, group],
        content,
    } in &restore.keys
    {
        is_changed |= remote
            .write(path, &content.to_bytes(), [mode, owner, group], is_check)
            .await?;
    }
    Ok(is_changed)
}

async fn check(restore: &RestoreContext) -> Result<StepCheck, StepFailure> {
    Ok(StepCheck::done_if(
        !write_files(restore, true).await?,
        "all have them",
    ))
}

async fn run(restore: &RestoreContext) -> Result<(), StepFailure> {
    write_files(restore, false).await.map(drop)
}
