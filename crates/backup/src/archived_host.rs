//! Lets a node's archive be read like a host, to learn the settings that the node had.

use super::archive;
use super::plain_data::PlainFile;
use crate::{BackupError, BackupSet, DecryptionKeys};
use futures::future::BoxFuture;
use kopsrun_cluster::host_access::HostAccess;
use kopsrun_connection::HostTunnel;
use kopsrun_safe_types::foreign::HostPath;
use kopsrun_safe_types::secret::Secret;
use std::io;

/// A node as it was when the set was taken.
pub struct ArchivedHost {
    pub node: String,
    /// The node's unpacked tar archive.
    pub tar: PlainFile,
    /// The files that configured the node's etcd. Empty in older sets.
    configuration: Vec<HostPath>,
}

impl ArchivedHost {
    /// # Errors
    /// The set has no archive of that node, or it is damaged or can't be decrypted.
    pub fn open(set: &BackupSet, node: &str, keys: &DecryptionKeys) -> Result<Self, BackupError> {
        let (tar, archive) = set.read_verified_archive(node, keys)?;
        Ok(Self {
            node: node.to_owned(),
            tar,
            configuration: archive.etcd_files.configuration.clone(),
        })
    }
}

impl HostAccess for ArchivedHost {
    fn host(&self) -> &str {
        &self.node
    }

    fn read<'a>(&'a self, path: &'a str) -> BoxFuture<'a, io::Result<Option<Secret<Vec<u8>>>>> {
        Box::pin(async move {
            match archive::content(self.tar.path(), path) {
                Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(None),
                content => content.map(Some),
            }
        })
    }

    fn list_configuration(&self) -> Vec<String> {
        self.configuration.iter().map(ToString::to_string).collect()
    }

    fn connect_port<'a>(&'a self, _: &'a str, _: u16) -> BoxFuture<'a, io::Result<HostTunnel>> {
        Box::pin(async { Err(io::Error::other("an archive can't be connected to")) })
    }
}
