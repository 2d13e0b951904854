//! Finds the files that the API servers need, and reports those that a new set lacks.

use super::api_server_files::ApiServerFiles;
use super::manifest::{EntryKind, NamedFileEntry, SetGap, SetManifest};
use super::node_files::NodeFiles;
use super::plain_data::PlainFile;
use super::secrets_at_rest::{self, keys_in_archive};
use super::snapshot::objects::count_encrypted;
use crate::RolesOfHosts;
use futures::future::join_all;
use kopsrun_cluster::{RemoteHost, RemoteHostError};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::Path;

/// The files that the settings of one node's API server refer to.
pub(crate) struct NamedFiles {
    pub(crate) entries: Vec<NamedFileEntry>,
    problems: Vec<String>,
}

/// Returns the files that each control-plane node's API server names. A path is read only from the
/// node that named it. A file outside `paths`, which are always archived, is marked as `extra`.
pub(crate) async fn list_named_files(
    nodes: &[(String, Result<RemoteHost, RemoteHostError>)],
    roles: &RolesOfHosts<'_>,
    paths: &[String],
) -> BTreeMap<String, NamedFiles> {
    let control_plane_nodes = nodes.iter().filter(|(node, _)| roles(node).control_plane);
    let found = control_plane_nodes.map(|(node, remote)| async move {
        let found = ApiServerFiles::read(&NodeFiles::Live(remote.as_ref().ok()?)).await?;
        let entries = found.files.into_iter().map(|file| NamedFileEntry {
            extra: !paths
                .iter()
                .any(|path| Path::new(&*file.archive_path).starts_with(path)),
            flag: file.flag.chars().take(100).collect(),
            path: file.host_path,
            file: file.archive_path,
        });
        let entries = entries.collect();
        let problems = found.problems;
        Some((node.clone(), NamedFiles { entries, problems }))
    });
    join_all(found).await.into_iter().flatten().collect()
}

/// Returns a gap for each key that encrypts Secrets in the snapshot but is in none of `tars`, the
/// archives of the control-plane nodes, and for each KMS provider.
pub(crate) fn find_key_gaps<'a>(
    snapshot: &PlainFile,
    tars: impl Iterator<Item = &'a PlainFile>,
) -> io::Result<Vec<SetGap>> {
    let used = count_encrypted(snapshot.path()).map_err(|why| io::Error::other(why.to_string()))?;
    let mut held = BTreeSet::new();
    for tar in tars {
        held.extend(keys_in_archive(tar.path())?);
    }
    Ok(secrets_at_rest::find_gaps(&used, &held))
}

/// Returns a gap for each file that an API server names and the set lacks, and one if the set has
/// Kubernetes objects but no API server.
pub(crate) fn find_file_gaps(
    manifest: &SetManifest,
    api_servers: &BTreeMap<String, NamedFiles>,
) -> Vec<SetGap> {
    let mut gaps = Vec::new();
    let has_api_server = manifest
        .nodes
        .iter()
        .any(|archive| api_servers.contains_key(&archive.node));
    if manifest.has_kubernetes() && !has_api_server {
        gaps.push(SetGap::ControlPlane);
    }

    for archive in &manifest.nodes {
        let Some(named) = api_servers.get(&archive.node) else {
            continue;
        };

        let is_there = |path: &str| {
            archive
                .file(path)
                .is_some_and(|file| file.kind == EntryKind::File)
        };
        let gone = named.entries.iter().filter(|named| !is_there(&named.file));
        let gone = gone.map(|named| {
            format!(
                "{} is not in the backup set: it was removed during the backup",
                named.path
            )
        });
        let problems = named.problems.iter().cloned().chain(gone);
        gaps.extend(problems.map(|problem| SetGap::File {
            node: archive.node.clone(),
            problem,
        }));
    }
    gaps
}
