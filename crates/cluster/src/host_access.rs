//! Access to a host's files, and to the ports that it can reach. Production uses SSH connections, and tests use local files and plain TCP.

use crate::etcd::etcd_instance::EtcdClusterKind;
use crate::machine::MachineModel;
use futures::future::BoxFuture;
use host::ModuleOutcome;
use kopsrun_connection::HostTunnel;
use kopsrun_safe_types::secret::Secret;
use serde_json::Value;
use std::io;
use tokio::sync::OnceCell;

/// A host whose files and ports can be accessed.
pub trait HostAccess: Send + Sync {
    /// Name in the inventory.
    fn host(&self) -> &str;

    /// Selects which of the host's etcds is read.
    fn etcd_cluster(&self) -> EtcdClusterKind {
        EtcdClusterKind::Main
    }

    /// The whole of a file, read as root into memory; `None` when it doesn't exist.
    fn read<'a>(&'a self, path: &'a str) -> BoxFuture<'a, io::Result<Option<Secret<Vec<u8>>>>>;

    /// Runs the module `_inspect` with these arguments. `None` where there are only files, as in an archive.
    fn inspect(&self, _args: Value) -> BoxFuture<'_, io::Result<Option<ModuleOutcome>>> {
        Box::pin(async { Ok(None) })
    }

    /// Returns the cache for the machine model, if a report should read it only once.
    fn model_cache(&self) -> Option<&OnceCell<MachineModel>> {
        None
    }

    /// Returns the address and port of the host's own API server. `None`: it has none that the model of a machine knows.
    fn api_server_address(&self) -> BoxFuture<'_, io::Result<Option<(String, u16)>>> {
        Box::pin(async { Ok(None) })
    }

    /// For an archive, lists the files that are known to configure a component.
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
