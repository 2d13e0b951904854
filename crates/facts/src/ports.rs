//! Tries TCP connections between machines, and finds their firewalls.

use futures::future::{join_all, select_all};
use kopsrun_cluster::RemoteHost;
use kopsrun_cluster::host_access::HostAccess;
use kopsrun_step_engine::OperationError;
use kopsrun_step_engine::cluster_site::ClusterSite;
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::io::AsyncReadExt;

/// The time limit for one of many connections, after which its port counts as closed.
pub const PROBE_LIMIT: Duration = Duration::from_secs(5);
/// The time limit for a connection to a server that must answer.
const SERVER_LIMIT: Duration = Duration::from_secs(10);

const FIND_FIREWALL: &str = "if systemctl -q is-active firewalld; then echo firewalld; elif LC_ALL=C ufw status 2>/dev/null | grep -q ': active'; then echo ufw; fi";

/// A script that prints the listening ports in hexadecimal. An empty machine may lack `ss`.
const LIST_LISTENERS: &str = r#"cat /proc/net/tcp /proc/net/tcp6 2>/dev/null | awk '$4 == "0A" {sub(/.*:/, "", $2); print $2}'"#;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum HostFirewall {
    Firewalld,
    Ufw,
}

/// A TCP connection to try, from the host `from`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct PortProbe {
    pub from: String,
    pub address: String,
    pub port: u16,
}

impl PortProbe {
    pub fn new(from: &str, address: &str, port: u16) -> Self {
        Self {
            from: from.to_owned(),
            address: address.to_owned(),
            port,
        }
    }

    async fn is_open(&self, site: &ClusterSite) -> Result<bool, OperationError> {
        let remote = site.host(&self.from).await?;
        let connection = remote.connect_port(&self.address, self.port);
        let result = tokio::time::timeout(PROBE_LIMIT, connection).await;
        Ok(matches!(result, Ok(Ok(_))))
    }
}

/// A host that listens on these ports while connections are tried.
#[derive(Debug, Clone)]
pub struct PortListener {
    pub host: String,
    pub ports: Vec<u16>,
}

/// Returns the firewall that is on, or `None` if it is neither firewalld nor ufw.
pub async fn find_firewall(remote: &RemoteHost) -> Result<Option<HostFirewall>, OperationError> {
    Ok(match remote.script(FIND_FIREWALL).await?.as_str() {
        "firewalld" => Some(HostFirewall::Firewalld),
        "ufw" => Some(HostFirewall::Ufw),
        _ => None,
    })
}

/// Returns the TCP ports on which a program listens.
pub async fn list_listening(remote: &RemoteHost) -> Result<BTreeSet<u16>, OperationError> {
    let text = remote.script(LIST_LISTENERS).await?;
    let ports = text.lines().map(|line| u16::from_str_radix(line, 16));
    Ok(ports.flatten().collect())
}

/// Opens a connection from the machine to a server, and closes it again.
pub async fn connect_to_server(
    remote: &RemoteHost,
    address: &str,
    port: u16,
) -> Result<(), OperationError> {
    match tokio::time::timeout(SERVER_LIMIT, remote.connect_port(address, port)).await {
        Ok(Ok(_)) => Ok(()),
        Ok(Err(why)) => Err(OperationError::new(why.to_string())),
        Err(_) => Err(OperationError::new("timed out (check the firewall)")),
    }
}

/// Tries all `probes` at once while the `listeners` listen. Returns those that get no connection.
pub async fn list_failing_probes(
    site: &ClusterSite,
    listeners: &[PortListener],
    probes: &[PortProbe],
) -> Result<BTreeSet<PortProbe>, OperationError> {
    let mut machines = Vec::new();
    for listener in listeners {
        machines.push((site.host(&listener.host).await?, listener.ports.as_slice()));
    }

    let attempts: Vec<_> = probes.iter().map(|probe| probe.is_open(site)).collect();
    let results = while_listening(&machines, join_all(attempts)).await?;

    let mut failing = BTreeSet::new();
    for (probe, is_open) in probes.iter().zip(results) {
        if !is_open? {
            failing.insert(probe.clone());
        }
    }
    Ok(failing)
}

/// Runs `probe` while each machine listens on its ports. Without a listener, an open port can't be
/// distinguished from one that a firewall rejects.
///
/// # Errors
/// A machine can't listen, or the probe takes longer than a minute.
async fn while_listening<T>(
    machines: &[(RemoteHost, &[u16])],
    probe: impl Future<Output = T>,
) -> Result<T, OperationError> {
    let mut readers = Vec::new();
    let mut listeners = Vec::new();
    for (remote, ports) in machines {
        let (mut writer, reader) = tokio::io::duplex(1);
        readers.push(reader);
        listeners.push(Box::pin(async move {
            let task = remote.task("_listen", json!({ "ports": ports }));
            match remote.link.fetch(task, &mut writer).await {
                Ok(ended) => {
                    OperationError::from(remote.module_error("the check of the ports", &ended))
                }
                Err(error) => error.into(),
            }
        }));
    }
    if listeners.is_empty() {
        return Ok(probe.await);
    }

    let probe = async {
        for reader in &mut readers {
            reader.read_u8().await.ok();
        }
        probe.await
    };
    tokio::select! {
        found = probe => Ok(found),
        (why, ..) = select_all(listeners) => Err(why),
    }
}
