//! The marks by which a host remembers that programs have not read their changed files yet.
//! `steps::reconfigure::replace_files` sets and removes them.
//!
//! A mark is on the host, so a run from any controller finds it. It is in `/run`, because a reboot
//! restarts all programs and so makes the mark obsolete.

use crate::host::has_path;
use kopsrun_cluster::RemoteHost;
use kopsrun_cluster::host_access::HostAccess;
use kopsrun_step_engine::OperationError;

/// The mark of one kind of change. Each kind has its own file, so that no operation waits for the
/// restarts of another one, or removes its mark.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RestartMark {
    /// Any phase of a CA rotation. A phase takes over the restarts that another phase has left,
    /// because its files may be their repair.
    Rotation,
    /// The move of a node's clients to the inventory's API endpoint.
    NewEndpoint,
    /// The move of a node's clients off a control-plane node that leaves.
    LeavingEndpoint,
    /// The move of the only control-plane node to its new address.
    NewAddress,
    /// A new list of etcd members for an API server.
    EtcdServers,
    /// A new list of peers for keepalived.
    KeepalivedPeers,
    /// keepalived is stopped while the API server restarts. The mark has the addresses that it gave up.
    KeepalivedStop,
}

impl RestartMark {
    pub fn path(self) -> &'static str {
        match self {
            Self::Rotation => "/run/kopsrun-restarts.rotation",
            Self::NewEndpoint => "/run/kopsrun-restarts.new-endpoint",
            Self::LeavingEndpoint => "/run/kopsrun-restarts.leaving-endpoint",
            Self::NewAddress => "/run/kopsrun-restarts.new-address",
            Self::EtcdServers => "/run/kopsrun-restarts.etcd-servers",
            Self::KeepalivedPeers => "/run/kopsrun-restarts.keepalived-peers",
            Self::KeepalivedStop => "/run/kopsrun-restarts.keepalived-stop",
        }
    }

    /// Returns true if a change of this kind was begun on the host, and is not finished.
    pub async fn is_set(self, remote: &RemoteHost) -> Result<bool, OperationError> {
        has_path(remote, self.path()).await
    }

    /// Returns the words of the mark: the phase, if the change has phases, and then the programs
    /// that are due. Returns an empty list if the mark is not set.
    pub async fn read(self, remote: &RemoteHost) -> Result<Vec<String>, OperationError> {
        let content = remote
            .read(self.path())
            .await
            .map_err(|error| OperationError::from_host_io(&remote.name, error))?;
        let text = content.map(|content| String::from_utf8_lossy(content.expose()).into_owned());
        Ok(text
            .unwrap_or_default()
            .split_whitespace()
            .map(str::to_owned)
            .collect())
    }
}
