//! Put certificates of a backup back where they were, with the mode and owner that they had.

use super::archive;
use super::backup_set::BackupSet;
use super::encryption::DecryptionKeys;
use super::error::BackupError;
use super::manifest::{EntryKind, FileEntry, NodeArchive};
use crate::fingerprint::abbreviate_key;
use indexmap::IndexMap;
use kopsrun_cluster::RemoteHost;
use kopsrun_cluster::machine::layout::{KUBEADM_KUBELET_CONFIG, MACHINE_SETTINGS, MANIFESTS};
use kopsrun_journal::{EventSink, MessageLevel, RunEvent};
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

/// What a restore is asked to do.
#[derive(Debug, Clone, Default)]
pub struct RestoreOptions {
    /// Report what would change and change nothing.
    pub check: bool,
    /// Only what is at or below these paths; empty: everything.
    pub only: Vec<String>,
    /// The operator typed `only`: it also selects files that the set has because the node's API server names them.
    pub api_server_files: bool,
    /// Go on although the certificate authority isn't the live one.
    pub force_ca: bool,
    /// What opens the set when it is encrypted.
    pub keys: DecryptionKeys,
}

/// Refuse an archive whose certificate authorities aren't those that the cluster uses now.
///
/// `live` are SHA-256 of public keys by path, as read from other nodes. An authority that isn't live anywhere says
/// nothing; one that differs at the same path does.
pub fn same_authorities(
    archive: &NodeArchive,
    live: &BTreeMap<String, String>,
) -> Result<(), BackupError> {
    for (path, backed_up) in archive.authorities() {
        if let Some(now) = live.get(path)
            && now != backed_up
        {
            return Err(BackupError::Refused {
                message: format!(
                    "the backup of {} has a different CA: {path} has the key {} in the backup and {} in the cluster",
                    archive.node,
                    abbreviate_key(backed_up),
                    abbreviate_key(now)
                ),
                hints: vec![
                    "these certificates would cut the node off from the cluster; find the right set for --set: kopsrun backup list".to_owned(),
                    "to restore this CA on purpose: --force-ca".to_owned(),
                ],
            });
        }
    }
    Ok(())
}

/// Who asks for certificates doesn't expect the runtime's old settings back.
fn is_for_successor(path: &str) -> bool {
    let is_below = |known: &&str| Path::new(path).starts_with(known);
    MACHINE_SETTINGS.iter().any(is_below)
        && ![MANIFESTS, KUBEADM_KUBELET_CONFIG].iter().any(is_below)
}

/// The entries that a restore would write, in the order in which they have to be written.
pub fn select_entries<'a>(archive: &'a NodeArchive, only: &[String]) -> Vec<&'a FileEntry> {
    let mut chosen: Vec<&FileEntry> = archive
        .files
        .iter()
        .filter(|f| only.is_empty() || only.iter().any(|o| Path::new(&*f.path).starts_with(o)))
        .filter(|f| !archive.is_extra(&f.path))
        .filter(|f| !only.is_empty() || !is_for_successor(&f.path))
        .collect();
    chosen.sort_by(|a, b| a.path.cmp(&b.path));
    chosen
}

/// Files that the archive has only because the node's API server names them. A host can name any path, so these are chosen only
/// by `only`, never by default.
pub(crate) fn select_extra_files<'a>(
    archive: &'a NodeArchive,
    only: &[String],
) -> Vec<&'a FileEntry> {
    let files = archive
        .files
        .iter()
        .filter(|f| f.kind == EntryKind::File && archive.is_extra(&f.path));
    files
        .filter(|f| only.iter().any(|o| Path::new(&*f.path).starts_with(o)))
        .collect()
}

/// Why a restore ended early, and what it had written by then. Every file is either as it was or as in the backup.
#[derive(Debug, thiserror::Error)]
#[error("{error}")]
pub struct PartialRestore {
    pub error: BackupError,
    pub written: Vec<String>,
}

/// Put the chosen files of `set` back on the node. Returns the paths that changed.
pub async fn restore(
    set: &BackupSet,
    remote: &RemoteHost,
    live: &BTreeMap<String, String>,
    options: &RestoreOptions,
    sink: &dyn EventSink,
) -> Result<Vec<String>, PartialRestore> {
    let mut changed = Vec::new();
    match write(set, remote, live, options, sink, &mut changed).await {
        Ok(()) => Ok(changed),
        Err(error) => Err(PartialRestore {
            error,
            written: if options.check { Vec::new() } else { changed },
        }),
    }
}

async fn write(
    set: &BackupSet,
    remote: &RemoteHost,
    live: &BTreeMap<String, String>,
    options: &RestoreOptions,
    sink: &dyn EventSink,
    changed: &mut Vec<String>,
) -> Result<(), BackupError> {
    let (opened, archive) = set.read_verified_archive(&remote.name, &options.keys)?;
    let path = opened.path();
    if !options.force_ca {
        same_authorities(archive, live)?;
    }
    let mut chosen = select_entries(archive, &options.only);
    if options.api_server_files {
        chosen.extend(select_extra_files(archive, &options.only));
    }
    // A host that was asked for its certificates may have sent anything.
    let asked = |path: &str| {
        let asked = &set.manifest.paths;
        archive.is_extra(path)
            || archive.etcd_files.contains(path)
            || asked.iter().any(|asked| Path::new(path).starts_with(asked))
    };
    if let Some(entry) = chosen.iter().find(|entry| !asked(&entry.path)) {
        return Err(BackupError::Refused {
            message: format!(
                "{} is in the backup of {}, but outside the requested paths: nothing was written",
                entry.path, remote.name
            ),
            hints: vec!["check that host, because it sent files that were not requested; to restore only selected files: --only PATH".to_owned()],
        });
    }
    if let Some((entry, link)) = below_a_link(&chosen) {
        return Err(BackupError::Refused {
            message: format!("the backup of {} would write {entry} through the link {link}: nothing was written", remote.name),
            hints: vec!["that host may have been tampered with; use an older backup set, or restore only selected files: --only PATH".to_owned()],
        });
    }
    for parent in parents(&chosen) {
        ensure_parent_directory(remote, parent, options.check).await?;
    }
    for entry in chosen {
        if put(remote, path, entry, options.check).await? {
            let did = if options.check {
                "would write"
            } else {
                "wrote"
            };
            sink.emit(RunEvent::Note {
                level: MessageLevel::Info,
                text: format!(
                    "{did} {} ({} {}:{})",
                    entry.path, entry.mode, entry.owner, entry.group
                ),
                host: Some(remote.name.clone()),
            });
            changed.push(entry.path.to_string());
        }
    }
    Ok(())
}

/// An entry, and a link of the same archive that would lead it anywhere. An honest host follows no link while it packs.
fn below_a_link<'a>(chosen: &[&'a FileEntry]) -> Option<(&'a str, &'a str)> {
    let mut links = chosen.iter().filter(|entry| entry.kind == EntryKind::Link);
    links.find_map(|link| {
        let mut others = chosen.iter().filter(|entry| !std::ptr::eq(**entry, *link));
        let below = others.find(|entry| Path::new(&*entry.path).starts_with(&link.path))?;
        Some((below.path.as_str(), link.path.as_str()))
    })
}

/// Directories above the entries that the archive itself doesn't hold: a new machine has none of them.
fn parents<'a>(chosen: &[&'a FileEntry]) -> BTreeSet<&'a Path> {
    let held: BTreeSet<&Path> = chosen.iter().map(|entry| Path::new(&*entry.path)).collect();
    chosen
        .iter()
        .filter_map(|entry| Path::new(&*entry.path).parent())
        .filter(|parent| !held.contains(parent))
        .collect()
}

/// Makes a directory that isn't there, open to all as those above certificates are; one that is there stays as it is.
async fn ensure_parent_directory(
    remote: &RemoteHost,
    path: &Path,
    check: bool,
) -> Result<(), BackupError> {
    let mut look = remote.task("file", json!({ "path": path, "state": "directory" }));
    look.check = true;
    if remote.run(look, IndexMap::new()).await?.changed && !check {
        let args = json!({ "path": path, "state": "directory", "mode": "0755" });
        remote
            .run(remote.task("file", args), IndexMap::new())
            .await?;
    }
    Ok(())
}

async fn put(
    remote: &RemoteHost,
    archive: &Path,
    entry: &FileEntry,
    check: bool,
) -> Result<bool, BackupError> {
    let state = match entry.kind {
        EntryKind::File => {
            let bytes =
                archive::content(archive, &entry.path).map_err(|source| BackupError::Io {
                    path: archive.to_owned(),
                    source,
                })?;
            let changed = remote
                .write(
                    &entry.path,
                    bytes.expose(),
                    [&entry.mode, &entry.owner, &entry.group],
                    check,
                )
                .await?;
            return Ok(changed);
        }
        EntryKind::Directory => json!({
            "path": entry.path, "state": "directory",
            "mode": entry.mode, "owner": entry.owner, "group": entry.group,
        }),
        EntryKind::Link => json!({
            "path": entry.path, "src": entry.target, "state": "link", "force": true,
            "owner": entry.owner, "group": entry.group, "follow": false,
        }),
    };
    let mut task = remote.task("file", state);
    task.check = check;
    let outcome = remote.run(task, IndexMap::new()).await?;
    Ok(outcome.changed)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nothing_is_restored_through_a_link_of_the_backup() {
        let entry = |(path, kind)| -> FileEntry {
            let entry = json!({"path": path, "kind": kind, "size": 0, "mode": "0644", "owner": "root", "group": "root"});
            serde_json::from_value(entry).expect("an entry")
        };
        let [link, beside, below] = [
            ("/pki/x", "link"),
            ("/pki/x.crt", "file"),
            ("/pki/x/job", "file"),
        ]
        .map(entry);
        assert_eq!(below_a_link(&[&link, &beside]), None);
        assert_eq!(
            below_a_link(&[&link, &below]),
            Some(("/pki/x/job", "/pki/x"))
        );
    }
}
