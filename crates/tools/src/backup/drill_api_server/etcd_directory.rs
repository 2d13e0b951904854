//! The private directory of a temporary etcd, on the controller or on a node. The API server runs
//! in it too: etcd's socket is there, and the cleanup after a killed drill ends all processes in
//! that directory.

use super::ApiDrillError;
use kopsrun_cluster::etcd::temporary_etcd::NodeEtcd;
use kopsrun_cluster::host_access::HostAccess;
use kopsrun_cluster::{RemoteHost, RemoteHostError, quote};
use kopsrun_connection::HostTunnel;
use kopsrun_safe_types::foreign::JoinName;
use std::io;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use tokio::net::TcpStream;
use tokio::process::Command;

const LOOPBACK: &str = "127.0.0.1";

#[derive(Clone)]
pub(super) enum EtcdDirectory {
    Controller(PathBuf),
    Node(RemoteHost, String),
}

impl From<RemoteHostError> for ApiDrillError {
    fn from(error: RemoteHostError) -> Self {
        Self::Unavailable(error.message)
    }
}

impl EtcdDirectory {
    pub(super) fn on_controller(path: &Path) -> Self {
        Self::Controller(path.to_owned())
    }

    pub(super) fn on_node(etcd: &NodeEtcd) -> Self {
        Self::Node(etcd.remote.clone(), etcd.dir.clone())
    }

    pub(super) fn host_name(&self) -> &str {
        match self {
            Self::Controller(_) => "the controller",
            Self::Node(remote, _) => &remote.name,
        }
    }

    /// Runs a shell script in the directory, and returns its output.
    pub(super) async fn run_script(&self, script: &str) -> Result<String, RemoteHostError> {
        let script = format!("umask 077; {script}");
        let path = match self {
            Self::Controller(path) => path,
            Self::Node(remote, path) => {
                let script = format!("cd {} || exit 1; {script}", quote(path));
                return remote.script(&script).await;
            }
        };

        let mut shell = Command::new("/bin/sh");
        shell.args(["-c", &script]).current_dir(path);
        shell.env_clear().env("PATH", "/usr/bin:/bin");
        let output = shell.stdin(Stdio::null()).output().await?;
        if output.status.success() {
            Ok(String::from_utf8_lossy(&output.stdout).into_owned())
        } else {
            Err(RemoteHostError::new(
                String::from_utf8_lossy(&output.stderr).trim(),
            ))
        }
    }

    pub(super) async fn write_private(
        &self,
        name: &str,
        content: &[u8],
    ) -> Result<(), RemoteHostError> {
        match self {
            Self::Controller(path) => Ok(host::files::put(&path.entry(name), content, 0o600)?),
            Self::Node(remote, path) => {
                let path = format!("{path}/{name}");
                let written = remote.write(&path, content, ["0600", "0", "0"]);
                written.await.map(drop)
            }
        }
    }

    pub(super) async fn connect_loopback(&self, port: u16) -> io::Result<HostTunnel> {
        match self {
            Self::Controller(_) => Ok(Box::new(TcpStream::connect((LOOPBACK, port)).await?)),
            Self::Node(remote, _) => remote.connect_port(LOOPBACK, port).await,
        }
    }
}
