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
    /// Returns the host's name in the inventory.
    fn host(&self) -> &str;

    /// Selects the etcd cluster that is read, since a host may run members of several.
    fn etcd_cluster(&self) -> EtcdClusterKind {
        EtcdClusterKind::Main
    }

    /// Reads a whole file into memory, as root. Returns `None` if it doesn't exist.
    fn read<'a>(&'a self, path: &'a str) -> BoxFuture<'a, io::Result<Option<Secret<Vec<u8>>>>>;

    /// Runs the module `_inspect` with these arguments. Returns `None` if only files are available,
    /// as in an archive.
    fn inspect(&self, _args: Value) -> BoxFuture<'_, io::Result<Option<ModuleOutcome>>> {
        Box::pin(async { Ok(None) })
    }

    /// Returns the cache for the machine model, if a report should read it only once.
    fn model_cache(&self) -> Option<&OnceCell<MachineModel>> {
        None
    }

    /// Returns the address and port of the host's own API server, or `None` if the machine model
    /// finds no API server.
    fn api_server_address(&self) -> BoxFuture<'_, io::Result<Option<(String, u16)>>> {
        Box::pin(async { Ok(None) })
    }

    /// Lists the files of an archive that are known to configure a component. Empty for a live host.
    fn list_configuration(&self) -> Vec<String> {
        Vec::new()
    }

    /// Opens a stream to `address:port`, as the host sees that address.
    fn connect_port<'a>(
        &'a self,
        address: &'a str,
        port: u16,
    ) -> BoxFuture<'a, io::Result<HostTunnel>>;
}
