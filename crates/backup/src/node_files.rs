//! Small files of one node, from the node itself or from its archive.

use super::api_server_references::clean_path;
use super::archive;
use super::manifest::{EntryKind, NodeArchive};
use kopsrun_cluster::host_access::HostAccess;
use kopsrun_cluster::{RemoteHost, quote};
use kopsrun_safe_types::foreign::HostPath;
use kopsrun_safe_types::secret::Secret;
use std::path::Path;

/// Settings and bundles of certificates are far smaller.
pub(crate) const LARGEST_FILE: u64 = 2 << 20;

pub(crate) enum NodeFiles<'a> {
    Live(&'a RemoteHost),
    Archived(&'a Path, &'a NodeArchive),
}

/// A regular file, and where it is after all links were followed.
pub(crate) struct ResolvedFile {
    pub(crate) path: HostPath,
    pub(crate) content: Secret<Vec<u8>>,
}

impl NodeFiles<'_> {
    /// Paths of files, among which are all that match `patterns`: the shell's, from our source.
    pub(crate) async fn list(&self, patterns: &[String]) -> Result<Vec<String>, String> {
        match self {
            Self::Live(remote) => {
                let patterns = patterns.join(" ");
                let script =
                    format!("for f in {patterns}; do [ -f \"$f\" ] && echo \"$f\"; done; exit 0");
                let found = remote.script(&script).await.map_err(|why| why.message)?;
                Ok(found.lines().take(256).map(str::to_owned).collect())
            }
            Self::Archived(_, archive) => {
                let files = archive
                    .files
                    .iter()
                    .filter(|file| file.kind == EntryKind::File);
                let named = archive.named_files.iter().map(|named| &named.path);
                Ok(files
                    .map(|file| &file.path)
                    .chain(named)
                    .map(ToString::to_string)
                    .collect())
            }
        }
    }

    /// None: there is no such file. An error says why it can't be read.
    pub(crate) async fn read(&self, path: &HostPath) -> Result<Option<ResolvedFile>, String> {
        match self {
            Self::Live(remote) => read_live(remote, path).await,
            Self::Archived(tar, archive) => {
                let named = archive.named_files.iter().find(|named| named.path == *path);
                let path = named.map_or(path, |named| &named.file).clone();
                match archive
                    .file(&path)
                    .filter(|file| file.kind == EntryKind::File)
                {
                    None => Ok(None),
                    Some(file) if file.size > LARGEST_FILE => Err(too_large()),
                    Some(_) => {
                        let content =
                            archive::content(tar, &path).map_err(|why| why.to_string())?;
                        Ok(Some(ResolvedFile { path, content }))
                    }
                }
            }
        }
    }
}

fn too_large() -> String {
    format!("it is larger than {} MiB", LARGEST_FILE >> 20)
}

/// An archive holds a link and not its target, so the link is followed here.
async fn read_live(remote: &RemoteHost, path: &HostPath) -> Result<Option<ResolvedFile>, String> {
    let script = format!(
        "p=$(readlink -f {}) && [ -e \"$p\" ] || exit 0; [ -f \"$p\" ] && echo $(wc -c <\"$p\") \"$p\" || echo special",
        quote(path)
    );
    let answer = remote.script(&script).await.map_err(|why| why.message)?;
    if answer.is_empty() {
        return Ok(None);
    }
    let (size, target) = answer.split_once(' ').ok_or("it is not a regular file")?;
    if size.parse::<u64>().map_err(|_| "its size is unknown")? > LARGEST_FILE {
        return Err(too_large());
    }
    let path = clean_path("/", target).and_then(|target| HostPath::new(&target));
    let path = path.ok_or("it is a link to a path that is not valid in a backup")?;
    match remote.read(&path).await.map_err(|why| why.to_string())? {
        Some(content) if content.expose().len() as u64 > LARGEST_FILE => Err(too_large()),
        content => Ok(content.map(|content| ResolvedFile { path, content })),
    }
}
