//! Connects to an address through any of several hosts, and fails over to the next.

use crate::host_access::HostAccess;
use kopsrun_connection::HostTunnel;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use tokio::sync::OnceCell;
use tokio::time::timeout;

const CONNECT_LIMIT: Duration = Duration::from_secs(4);
/// The timeout for reading where a host's API server listens. A whole request may take 15 s.
const READ_LIMIT: Duration = Duration::from_secs(8);

type ListenAddress = (String, u16);

/// Opens connections to one address, as the hosts see it, and remembers the host that worked last.
/// Clones share the current host.
#[derive(Clone)]
pub struct FailoverDialer {
    accesses: Arc<[Arc<dyn HostAccess>]>,
    address: Arc<str>,
    port: u16,
    now: Arc<AtomicUsize>,
    /// The listen address of each host's own API server, read at the first connection. Empty if the
    /// target is not the API server.
    api_servers: Arc<[OnceCell<Option<ListenAddress>>]>,
}

impl FailoverDialer {
    pub fn new(accesses: Vec<Arc<dyn HostAccess>>, address: &str, port: u16) -> Self {
        Self {
            accesses: accesses.into(),
            address: address.into(),
            port,
            now: Arc::default(),
            api_servers: Arc::default(),
        }
    }

    /// Returns a dialer that connects to each host's own API server, at its listen address.
    /// `default_port` is used for a host whose API server isn't recognised.
    pub fn to_api_servers(accesses: Vec<Arc<dyn HostAccess>>, default_port: u16) -> Self {
        Self {
            api_servers: accesses.iter().map(|_| OnceCell::new()).collect(),
            ..Self::new(accesses, "127.0.0.1", default_port)
        }
    }

    /// Returns the port to which the current host connects.
    pub async fn port(&self) -> u16 {
        self.find_target(self.turn_number() % self.len().max(1))
            .await
            .1
    }

    async fn find_target(&self, index: usize) -> (&str, u16) {
        if let Some(cell) = self.api_servers.get(index)
            && let read = cell.get_or_try_init(|| self.accesses[index].api_server_address())
            && let Ok(Ok(Some((address, port)))) = timeout(READ_LIMIT, read).await
        {
            return (address, *port);
        }
        (&self.address, self.port)
    }

    pub(crate) fn len(&self) -> usize {
        self.accesses.len()
    }

    /// Returns the name of the current host.
    pub fn host(&self) -> String {
        let now = self.now.load(Ordering::Relaxed) % self.len().max(1);
        let host_access = self.accesses.get(now);
        host_access.map_or_else(String::new, |host_access| host_access.host().to_owned())
    }

    /// Returns a number that changes with every failover.
    pub(crate) fn turn_number(&self) -> usize {
        self.now.load(Ordering::Relaxed)
    }

    /// Makes the next connection begin with the next host.
    pub(crate) fn advance(&self) {
        self.now.fetch_add(1, Ordering::Relaxed);
    }

    /// Connects through the first host that works, starting with the current one.
    ///
    /// # Errors
    /// No host can connect. The message has each host's reason.
    pub async fn dial(&self) -> io::Result<HostTunnel> {
        let first = self.now.load(Ordering::Relaxed);
        let mut errors = Vec::new();
        for index in first..first + self.len() {
            let host_access = &self.accesses[index % self.len()];
            let (address, port) = self.find_target(index % self.len()).await;
            match timeout(CONNECT_LIMIT, host_access.connect_port(address, port)).await {
                Ok(Ok(stream)) => {
                    self.now.store(index, Ordering::Relaxed);
                    return Ok(stream);
                }
                Ok(Err(why)) => errors.push(why.to_string()),
                Err(_) => errors.push(format!("{}: no connection in time", host_access.host())),
            }
        }
        Err(io::Error::other(errors.join("; ")))
    }
}
