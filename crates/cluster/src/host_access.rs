//! How the rest of this room gets to a host: its files and the ports that it can reach. Links in production, plain TCP
//! and local files in tests.

use crate::etcd::etcd_instance::EtcdClusterKind;
use crate::machine::MachineModel;
use futures::future::BoxFuture;
use host::ModuleOutcome;
use kopsrun_connection::HostTunnel;
use kopsrun_safe_types::secret::Secret;
use serde_json::Value;
use std::io;
use tokio::sync::OnceCell;

/// A host that can be entered.
pub trait HostAccess: Send + Sync {
    /// Name in the inventory.
    fn host(&self) -> &str;

    /// Whose member is meant where the host's etcd is read.
    fn etcd_cluster(&self) -> EtcdClusterKind {
        EtcdClusterKind::Main
    }

    /// The whole of a file, read as root into memory; `None` when it doesn't exist.
    fn read<'a>(&'a self, path: &'a str) -> BoxFuture<'a, io::Result<Option<Secret<Vec<u8>>>>>;

    /// Runs the module `_inspect` with these arguments. `None` where there are only files, as in an archive.
    fn inspect(&self, _args: Value) -> BoxFuture<'_, io::Result<Option<ModuleOutcome>>> {
        Box::pin(async { Ok(None) })
    }

    /// Where its model is kept, for a report that reads it only once.
    fn model_cache(&self) -> Option<&OnceCell<MachineModel>> {
        None
    }

    /// Where there are only files: those that are known to configure a component.
    fn list_configuration(&self) -> Vec<String> {
        Vec::new()
    }

    /// A stream to `address:port` as the host sees it.
    fn connect_port<'a>(
        &'a self,
        address: &'a str,
        port: u16,
    ) -> BoxFuture<'a, io::Result<HostTunnel>>;
}
