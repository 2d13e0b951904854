//! The etcd client. It tunnels every call through a host, and uses that host's certificates.

use crate::RemoteHostError;
use crate::error::EtcdError;
use crate::etcd::client_route::ClientRoute;
use crate::etcd::etcd_host::{EtcdHost, NO_CLIENT_CERTIFICATE, connect, read_etcd_host};
use crate::etcd::member::EtcdMember;
use crate::host_access::HostAccess;
use etcd_client::Client;
use futures::future::{join_all, select_ok};
use kopsrun_connection::SILENCE;
use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use tokio::sync::{Mutex, OnceCell};
use tokio::time::timeout;

/// A member's own host gets this head start before other hosts try to connect to the member.
const HEAD_START: Duration = Duration::from_millis(400);
/// The timeout for reading a host's settings and certificates.
const READ_LIMIT: Duration = Duration::from_secs(20);
/// A member is unhealthy if a read takes longer. A healthy member answers in milliseconds. With
/// kubespray's timings, an election takes 5 to 10 s.
pub const HEALTH_LIMIT: Duration = Duration::from_secs(3);
/// The timeout of a write. etcd itself gives up after 7 s, or 15 s with kubespray's timings.
pub(crate) const CALL_LIMIT: Duration = Duration::from_secs(20);
/// The slowest accepted rate for a database, in bytes a second: less than half of 100 Mbit/s.
const SLOWEST_TRANSFER: u64 = 5 << 20;

/// Returns the extra time for work on a whole database, during which etcd reports no progress.
pub fn time_for_database(bytes: u64) -> Duration {
    Duration::from_secs(bytes / SLOWEST_TRANSFER)
}

/// An etcd cluster as seen through its hosts.
///
/// The default has no host, so every call fails. It is for plans that are tested without a cluster.
#[derive(Default)]
pub struct EtcdCluster {
    pub(crate) gates: Vec<Arc<EtcdHost>>,
    /// The hosts through which the cluster can't be reached, each with the reason.
    pub closed: Vec<(String, RemoteHostError)>,
    /// Wait only [`SILENCE`] for a member whose host is not in `gates`. Use this only for reports:
    /// no decision may depend on the result.
    pub skips_silent_members: bool,
    /// Open connections.
    pub(crate) clients: Mutex<HashMap<ClientRoute, Client>>,
    /// The index of the host that answered last. The next call starts there.
    last_good: AtomicUsize,
    /// The indexes of hosts whose etcd belongs to another cluster. They are never asked.
    pub(crate) foreign_hosts: OnceCell<Vec<usize>>,
}

impl EtcdCluster {
    /// Reads the settings and certificates of all hosts concurrently. One usable host is enough.
    ///
    /// # Errors
    /// [`EtcdError::NoWayIn`]: no host has usable settings and certificates.
    pub async fn open(accesses: Vec<Arc<dyn HostAccess>>) -> Result<Self, EtcdError> {
        let read = join_all(accesses.into_iter().map(|host_access| async move {
            let name = host_access.host().to_owned();
            match timeout(READ_LIMIT, read_etcd_host(host_access)).await {
                Ok(Ok(gate)) => Ok(Arc::new(gate)),
                Ok(Err(reason)) => Err((name, reason)),
                Err(_) => {
                    let reason = format!("no answer within {} s", READ_LIMIT.as_secs());
                    Err((name, RemoteHostError::new(reason)))
                }
            }
        }))
        .await;

        let mut gates = Vec::new();
        let mut closed = Vec::new();
        for result in read {
            match result {
                Ok(gate) => gates.push(gate),
                Err(reason) => closed.push(reason),
            }
        }
        if gates.is_empty() {
            return Err(EtcdError::NoWayIn { closed });
        }
        Ok(Self {
            gates,
            closed,
            skips_silent_members: false,
            clients: Mutex::default(),
            last_good: AtomicUsize::new(0),
            foreign_hosts: OnceCell::new(),
        })
    }

    /// Returns true if the host gives no access because it has no client certificate.
    pub fn lacks_certificate(&self, host: &str) -> bool {
        let mut closed = self.closed.iter();
        closed.any(|(name, why)| name == host && why.message == NO_CLIENT_CERTIFICATE)
    }

    /// Returns the hosts through which the cluster can be reached.
    pub fn gates(&self) -> impl Iterator<Item = &EtcdHost> {
        self.gates.iter().map(AsRef::as_ref)
    }

    /// Returns a client for a member, through its own host or, if that is unreachable, another.
    pub(crate) async fn client(&self, member: &EtcdMember) -> Result<Client, EtcdError> {
        self.connect_route(self.route_to(member)?).await
    }

    /// Returns a client for the etcd of a host.
    pub(crate) async fn host_client(&self, gate: &EtcdHost) -> Result<Client, EtcdError> {
        self.connect_route(ClientRoute::to_host(gate)?).await
    }

    pub(crate) fn route_to(&self, member: &EtcdMember) -> Result<ClientRoute, EtcdError> {
        let own = self.gates().find(|gate| gate.is_host_of(member));
        ClientRoute::new(&member.client_urls, own)
    }

    async fn connect_route(&self, route: ClientRoute) -> Result<Client, EtcdError> {
        if let Some(client) = self.clients.lock().await.get(&route) {
            return Ok(client.clone());
        }
        let client = self.dial(&route).await?;
        self.clients.lock().await.insert(route, client.clone());
        Ok(client)
    }

    async fn dial(&self, route: &ClientRoute) -> Result<Client, EtcdError> {
        let url = route.url.as_str();
        let own = |gate: &EtcdHost| gate.settings.client_urls().iter().any(|u| u == url);
        let mut order: Vec<&Arc<EtcdHost>> = self.gates.iter().collect();
        if let Some(only) = &route.only_through {
            order.retain(|gate| gate.host_access.host() == only);
        }
        order.sort_by_key(|gate| !own(gate));
        let tries = order.into_iter().take(3).enumerate().map(|(rank, gate)| {
            let wait = HEAD_START * u32::from(rank > 0);
            Box::pin(async move {
                tokio::time::sleep(wait).await;
                connect(gate, url).await
            })
        });
        let first = select_ok(tries);
        let connected = if self.skips_silent_members && !self.gates().any(own) {
            let why = format!("{url}: no connection within {} s", SILENCE.as_secs_f32());
            timeout(SILENCE, first)
                .await
                .map_err(|_| EtcdError::Unreachable(why))?
        } else {
            first.await
        };
        connected.map(|(client, _)| client)
    }

    /// Forgets a connection that failed, so that the next call makes a new one.
    pub(crate) async fn forget(&self, route: Result<ClientRoute, EtcdError>) {
        if let Ok(route) = route {
            self.clients.lock().await.remove(&route);
        }
    }

    /// Asks the members in turn until one answers. Use it only for calls that may be repeated.
    pub(crate) async fn call_any_member<T, F>(
        &self,
        what: &str,
        limit: Duration,
        call: impl Fn(Client) -> F,
    ) -> Result<T, EtcdError>
    where
        F: Future<Output = Result<T, etcd_client::Error>>,
    {
        let mut last = None;
        let first = self.last_good.load(Ordering::Relaxed);
        let foreign_hosts = self.hosts_of_other_clusters().await;
        let order = (0..self.gates.len()).map(|i| (first + i) % self.gates.len());
        let order = order.filter(|index| !foreign_hosts.contains(index));
        for (index, gate) in order.map(|i| (i, &self.gates[i])) {
            let result = match self.host_client(gate).await {
                Ok(client) => match timeout(limit, call(client)).await {
                    Ok(result) => result.map_err(|e| EtcdError::call(what, e)),
                    Err(_) => Err(EtcdError::timeout(what, limit)),
                },
                Err(error) => Err(error),
            };
            match result {
                Ok(value) => {
                    self.last_good.store(index, Ordering::Relaxed);
                    return Ok(value);
                }
                Err(error) if error.is_denied() => return Err(gate.explain_denial(&error)),
                Err(error) if error.is_final() => return Err(error),
                Err(error) => {
                    self.forget(ClientRoute::to_host(gate)).await;
                    last = Some(error);
                }
            }
        }
        Err(last.unwrap_or_else(|| EtcdError::NoWayIn {
            closed: self.closed.clone(),
        }))
    }
}
