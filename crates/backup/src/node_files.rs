//! Reads small files of one node, from the node itself or from its archive.

use super::api_server_references::clean_path;
use super::archive;
use super::manifest::{EntryKind, NodeArchive};
use futures::future::BoxFuture;
use kopsrun_cluster::host_access::HostAccess;
use kopsrun_cluster::machine::MachineModel;
use kopsrun_cluster::{RemoteHost, quote};
use kopsrun_connection::HostTunnel;
use kopsrun_safe_types::foreign::HostPath;
use kopsrun_safe_types::secret::Secret;
use std::io;
use std::path::Path;

/// The size limit in bytes. Settings and certificate bundles are far smaller.
pub(crate) const MAX_FILE_BYTES: u64 = 2 << 20;

/// The source from which a node's files are read.
pub(crate) enum NodeFiles<'a> {
    Live(&'a RemoteHost),
    /// The path of the node's tar file, and its entry in the manifest.
    Archived(&'a Path, &'a NodeArchive),
}

/// A regular file, with its path after all links were resolved.
pub(crate) struct ResolvedFile {
    pub(crate) path: HostPath,
    pub(crate) content: Secret<Vec<u8>>,
}

impl NodeFiles<'_> {
    /// Reads the machine model. A model that is read from an archive has only the API server.
    pub(crate) async fn read_model(&self) -> io::Result<MachineModel> {
        match self {
            Self::Live(remote) => MachineModel::read(*remote).await,
            Self::Archived(tar, archive) => {
                MachineModel::read(&ArchivedApiServer(tar, archive)).await
            }
        }
    }

    /// Reads a file. Returns `None` if it doesn't exist, and the reason as an error if it can't be
    /// read.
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
                    Some(file) if file.size > MAX_FILE_BYTES => Err(too_large()),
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

/// Presents a node's archive as a host whose only configuration is that of the API server.
struct ArchivedApiServer<'a>(&'a Path, &'a NodeArchive);

impl HostAccess for ArchivedApiServer<'_> {
    fn host(&self) -> &str {
        &self.1.node
    }

    fn read<'a>(&'a self, path: &'a str) -> BoxFuture<'a, io::Result<Option<Secret<Vec<u8>>>>> {
        Box::pin(async move {
            let Some(path) = HostPath::new(path) else {
                return Ok(None);
            };
            let file = NodeFiles::Archived(self.0, self.1).read(&path).await;
            Ok(file.map_err(io::Error::other)?.map(|file| file.content))
        })
    }

    fn list_configuration(&self) -> Vec<String> {
        let settings = self
            .1
            .named_files
            .iter()
            .filter(|named| named.flag.is_empty());
        let listed: Vec<_> = settings.map(|named| named.path.to_string()).collect();
        if !listed.is_empty() {
            return listed;
        }

        // Older sets don't list the named files, so search by file name.
        let paths = self.1.files.iter().map(|file| file.path.to_string());
        paths
            .filter(|path| path.contains("/kube-apiserver."))
            .collect()
    }

    fn connect_port<'a>(&'a self, _: &'a str, _: u16) -> BoxFuture<'a, io::Result<HostTunnel>> {
        Box::pin(async { Err(io::ErrorKind::Unsupported.into()) })
    }
}

fn too_large() -> String {
    format!("it is larger than {} MiB", MAX_FILE_BYTES >> 20)
}

/// Reads a file from the node. Returns `None` if it doesn't exist. Links are resolved first,
/// because an archive would hold only the link and not its target.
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
    if size.parse::<u64>().map_err(|_| "its size is unknown")? > MAX_FILE_BYTES {
        return Err(too_large());
    }

    let path = clean_path("/", target).and_then(|target| HostPath::new(&target));
    let path = path.ok_or("it is a link to a path that is not valid in a backup")?;
    match remote.read(&path).await.map_err(|why| why.to_string())? {
        Some(content) if content.expose().len() as u64 > MAX_FILE_BYTES => Err(too_large()),
        content => Ok(content.map(|content| ResolvedFile { path, content })),
    }
}
