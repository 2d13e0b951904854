//! Restores a node's certificates to their original paths, with their modes and owners.

use super::archive;
use super::backup_set::BackupSet;
use super::encryption::DecryptionKeys;
use super::error::BackupError;
use super::manifest::{EntryKind, FileEntry, NodeArchive};
use crate::fingerprint::abbreviate_key;
use indexmap::IndexMap;
use kopsrun_cluster::RemoteHost;
use kopsrun_cluster::machine::layout::{
    KUBEADM_KUBELET_CONFIG, KUBESPRAY_SETTINGS, MACHINE_SETTINGS, MANIFESTS,
};
use kopsrun_journal::{EventSink, MessageLevel, RunEvent};
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

/// Options for restoring a node's files.
#[derive(Debug, Clone, Default)]
pub struct RestoreOptions {
    /// Report what would change and change nothing.
    pub check: bool,
    /// Restores only files at or below these paths. An empty list means all files.
    pub only: Vec<String>,
    /// Lets `only` also select the files that are in the set only because the node's API server
    /// names them. It is set if the operator typed the paths.
    pub api_server_files: bool,
    /// Restores even if the backup's CA differs from the cluster's.
    pub force_ca: bool,
    /// The keys that decrypt the set.
    pub keys: DecryptionKeys,
}

/// Checks that an archive has the CAs that the cluster uses now.
///
/// `live` maps paths to the SHA-256 of public keys, as read from other nodes. A CA that no live node has is not compared.
///
/// # Errors
/// [`BackupError::Refused`]: the archive has another CA at one of these paths.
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
                    "to restore this CA on purpose: --skip-check=ca".to_owned(),
                ],
            });
        }
    }
    Ok(())
}

/// Returns true for settings that are archived only for a node's replacement. An operator who
/// restores certificates doesn't expect the old settings of the container runtime to return.
fn is_for_successor(path: &str) -> bool {
    let is_below = |known: &&str| Path::new(path).starts_with(known);
    MACHINE_SETTINGS
        .iter()
        .chain(KUBESPRAY_SETTINGS)
        .any(is_below)
        && ![MANIFESTS, KUBEADM_KUBELET_CONFIG].iter().any(is_below)
}

/// Returns the entries that a restore would write, in the order in which they have to be written.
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

/// Returns the files at or below `only` that are archived only because the node's API server names
/// them. A host can name any path, so these files are never selected by default.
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

/// The error that stopped a restore, and the paths that were written until then. Every file is
/// either unchanged or the same as in the backup.
#[derive(Debug, thiserror::Error)]
#[error("{error}")]
pub struct PartialRestore {
    pub error: BackupError,
    pub written: Vec<String>,
}

/// Restores the selected files of `set` on the node. Returns the paths that changed.
///
/// # Errors
/// The archive is damaged, has another CA or an unsafe path, or the host fails. The error lists the files that were already written.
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

/// Checks the archive and writes the selected entries. Adds each changed path to `changed`, so that
/// the caller knows them even after an error.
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

    // Don't trust the archive: the host may have sent files that were not requested.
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
            let verb = if options.check {
                "would write"
            } else {
                "wrote"
            };
            sink.emit(RunEvent::Note {
                level: MessageLevel::Info,
                text: format!(
                    "{verb} {} ({} {}:{})",
                    entry.path, entry.mode, entry.owner, entry.group
                ),
                host: Some(remote.name.clone()),
            });
            changed.push(entry.path.to_string());
        }
    }
    Ok(())
}

/// Finds an entry below a link of the same archive, and returns the paths of both. Such an entry
/// could be written anywhere. A host that is not compromised follows no link while it archives.
fn below_a_link<'a>(chosen: &[&'a FileEntry]) -> Option<(&'a str, &'a str)> {
    let mut links = chosen.iter().filter(|entry| entry.kind == EntryKind::Link);
    links.find_map(|link| {
        let mut others = chosen.iter().filter(|entry| !std::ptr::eq(**entry, *link));
        let below = others.find(|entry| Path::new(&*entry.path).starts_with(&link.path))?;
        Some((below.path.as_str(), link.path.as_str()))
    })
}

/// Returns the parent directories that are not among `chosen`. They may not exist on a new machine.
fn parents<'a>(chosen: &[&'a FileEntry]) -> BTreeSet<&'a Path> {
    let held: BTreeSet<&Path> = chosen.iter().map(|entry| Path::new(&*entry.path)).collect();
    chosen
        .iter()
        .filter_map(|entry| Path::new(&*entry.path).parent())
        .filter(|parent| !held.contains(parent))
        .collect()
}

/// Creates a missing directory with mode 0755, which is usual for the parents of certificate
/// directories. An existing directory is not changed.
async fn ensure_parent_directory(
    remote: &RemoteHost,
    path: &Path,
    check: bool,
) -> Result<(), BackupError> {
    let mut check_task = remote.task("file", json!({ "path": path, "state": "directory" }));
    check_task.check = true;
    if remote.run(check_task, IndexMap::new()).await?.changed && !check {
        let args = json!({ "path": path, "state": "directory", "mode": "0755" });
        remote
            .run(remote.task("file", args), IndexMap::new())
            .await?;
    }
    Ok(())
}

/// Restores one file, directory or link. Returns true if it changed, or would change with `check`.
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
            let content = bytes.expose();
            let rights = [&entry.mode, &entry.owner, &entry.group].map(String::as_str);
            let changed = if check {
                remote
                    .would_change_file(&entry.path, content, rights)
                    .await?
            } else {
                remote.write(&entry.path, content, rights).await?
            };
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

    /// Proves docs/security.md: "A host's archives deliver only the requested files".
    #[test]
    fn entry_below_a_link_is_detected() {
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
