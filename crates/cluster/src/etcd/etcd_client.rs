//! The etcd client. It tunnels every call through a host, and uses that host's certificates.

use crate::RemoteHostError;
use crate::error::EtcdError;
use crate::etcd::client_route::{ClientRoute, first, is_loopback};
use crate::etcd::etcd_settings::{self, EtcdCredentials, EtcdSettings};
use crate::etcd::member::{ClusterView, EtcdMember, MemberHealth, MemberStatus, ObservedMember};
use crate::host_access::HostAccess;
use crate::pki::pinned_tls;
use crate::pki::reissue::IssuedCertificate;
use etcd_client::{Channel, Client};
use futures::future::{join_all, select_ok};
use hyper_util::rt::TokioIo;
use kopsrun_connection::SILENCE;
use std::collections::{BTreeMap, HashMap};
use std::error::Error;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};
use tokio::sync::{Mutex, OnceCell};
use tokio::time::timeout;
use tonic::transport::{Certificate, ClientTlsConfig, Endpoint, Identity, Uri};

/// The timeout for connecting to a member.
const CONNECT_LIMIT: Duration = Duration::from_secs(4);
/// A member's own host gets this head start before other hosts try to connect to the member.
const HEAD_START: Duration = Duration::from_millis(400);
/// The timeout for reading a host's settings and certificates.
const READ_LIMIT: Duration = Duration::from_secs(20);
/// A member is unhealthy if a read takes longer. A healthy member answers in milliseconds. With
/// kubespray's timings, an election takes 5 to 10 s.
pub const HEALTH_LIMIT: Duration = Duration::from_secs(3);
/// The timeout of a write. etcd itself gives up after 7 s, or 15 s with kubespray's timings.
pub(crate) const CALL_LIMIT: Duration = Duration::from_secs(20);
/// The timeout for a member to hash a small database.
const HASH_LIMIT: Duration = Duration::from_secs(120);
/// The slowest accepted rate for a database, in bytes a second: less than half of 100 Mbit/s.
const SLOWEST_TRANSFER: u64 = 5 << 20;

/// Returns the extra time for work on a whole database, during which etcd reports no progress.
pub fn time_for_database(bytes: u64) -> Duration {
    Duration::from_secs(bytes / SLOWEST_TRANSFER)
}

/// A host through which the cluster can be reached.
pub struct EtcdHost {
    pub host_access: Arc<dyn HostAccess>,
    pub settings: EtcdSettings,
    tls: ClientTls,
}

/// The TLS settings for a host's etcd at an `https` URL.
enum ClientTls {
    Mutual(EtcdCredentials),
    /// The pinned server certificate of an etcd that needs no client certificate and names no CA.
    Pinned(Vec<u8>),
    Absent,
}

impl EtcdHost {
    /// Returns true if this host's settings describe the member. Ignores loopback client URLs,
    /// because all members may advertise the same one.
    pub(crate) fn is_host_of(&self, member: &EtcdMember) -> bool {
        let peer_urls = self.settings.peer_urls();
        let client_urls = self.settings.client_urls();
        let is_own_client_url = |url: &String| !is_loopback(url) && client_urls.contains(url);

        member.peer_urls.iter().any(|url| peer_urls.contains(url))
            || member.client_urls.iter().any(is_own_client_url)
    }

    fn explain_denial(&self, error: &EtcdError) -> EtcdError {
        let certificate = match &self.tls {
            ClientTls::Mutual(credentials) if !error.message_contains("user name is empty") => {
                IssuedCertificate::read(credentials.certificate.expose())
            }
            _ => None,
        };
        EtcdError::Denied(match certificate {
            Some(IssuedCertificate { subject, .. }) => {
                let name = subject.split(", ").find(|part| part.starts_with("CN="));
                format!(
                    "{:.200} is no user with the role root",
                    name.unwrap_or(&subject)
                )
            }
            None => "takes no user from a client certificate: that needs TLS with client-cert-auth"
                .to_owned(),
        })
    }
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
            match timeout(READ_LIMIT, gate(host_access)).await {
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

    fn route_to(&self, member: &EtcdMember) -> Result<ClientRoute, EtcdError> {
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
    async fn forget(&self, route: Result<ClientRoute, EtcdError>) {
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

    /// Returns the member list that a quorum agrees on.
    ///
    /// etcd 3.4 serves the list from what the member has applied. So a linearizable read on that
    /// member comes first: after it, the member has applied everything that is committed.
    ///
    /// # Errors
    /// etcd is unreachable, has no quorum, or refuses the request.
    pub async fn members(&self) -> Result<Vec<EtcdMember>, EtcdError> {
        Ok(self.members_and_cluster().await?.1)
    }

    async fn members_and_cluster(&self) -> Result<(u64, Vec<EtcdMember>), EtcdError> {
        self.call_any_member(
            "read the member list",
            HEALTH_LIMIT,
            |mut client| async move {
                client.get("health", None).await?;
                list(&mut client).await
            },
        )
        .await
    }

    /// Returns the member list of any member that answers, for a cluster that has lost its quorum.
    pub(crate) async fn members_unconfirmed(&self) -> Result<(u64, Vec<EtcdMember>), EtcdError> {
        self.call_any_member(
            "read the member list",
            HEALTH_LIMIT,
            |mut client| async move { list(&mut client).await },
        )
        .await
    }

    /// Reads the member list, and the health and status of all members concurrently.
    ///
    /// # Errors
    /// No member answers, etcd denies access, or the alarms can't be read. A lost quorum is no
    /// error: see [`ClusterView::stale`].
    pub async fn cluster_view(&self) -> Result<ClusterView, EtcdError> {
        // Without a quorum, the confirmed list fails only at its timeout. Read the rest meanwhile.
        let unconfirmed = async {
            let (cluster_id, list) = self.members_unconfirmed().await?;
            let seen = join_all(list.into_iter().map(|m| self.member_health(m))).await;
            Ok::<_, EtcdError>((cluster_id, seen))
        };
        let (confirmed, seen) = tokio::join!(self.members_and_cluster(), unconfirmed);

        let stale = confirmed.is_err();
        let (cluster_id, members) = match (confirmed, seen) {
            (Ok((id, list)), Ok((_, seen))) if list.iter().eq(seen.iter().map(|s| &s.member)) => {
                (id, seen)
            }
            // The member that gave the unconfirmed list had not yet applied the latest change.
            (Ok((id, list)), _) => (
                id,
                join_all(list.into_iter().map(|m| self.member_health(m))).await,
            ),
            // Denied access says nothing about the quorum.
            (Err(error @ EtcdError::Denied(_)), _) => return Err(error),
            (Err(_), seen) => seen?,
        };

        let alarms = if stale {
            Vec::new()
        } else {
            self.alarms(&members).await?
        };
        Ok(ClusterView {
            cluster_id,
            leader: agreed_leader(&members),
            configured_on: self.match_hosts(&members),
            members,
            alarms,
            stale,
        })
    }

    fn match_hosts(&self, members: &[ObservedMember]) -> BTreeMap<String, u64> {
        let matches = self.gates().filter_map(|gate| {
            let own = members.iter().find(|seen| gate.is_host_of(&seen.member))?;
            Some((gate.host_access.host().to_owned(), own.member.id))
        });
        matches.collect()
    }

    /// Reads one member's health and status.
    pub async fn member_health(&self, member: EtcdMember) -> ObservedMember {
        if !member.has_started() {
            return ObservedMember {
                member,
                health: MemberHealth::Unstarted,
                status: None,
            };
        }

        let (health, status) = match self.probe_member(&member).await {
            Ok((_, status)) if member.learner => (MemberHealth::Learning, Some(status)),
            Ok((Some(took), status)) => (MemberHealth::Healthy { took }, Some(status)),
            Ok((None, status)) => (
                MemberHealth::Sick {
                    reason: format!(
                        "etcd is running but did not answer a linearizable read within {} s",
                        HEALTH_LIMIT.as_secs()
                    ),
                },
                Some(status),
            ),
            Err(error) => {
                self.forget(self.route_to(&member)).await;
                let reason = error.to_string();
                (MemberHealth::Sick { reason }, None)
            }
        };
        ObservedMember {
            member,
            health,
            status,
        }
    }

    /// Returns the duration of a linearizable read (`None` if it failed), and the member's status.
    async fn probe_member(
        &self,
        member: &EtcdMember,
    ) -> Result<(Option<Duration>, MemberStatus), EtcdError> {
        let mut reader = self.client(member).await?;
        let mut asker = reader.clone();
        let begin = Instant::now();
        let read = async {
            if member.learner {
                return None;
            }
            match timeout(HEALTH_LIMIT, reader.get("health", None)).await {
                // A refusal by etcd's access control also proves a quorum.
                Ok(Err(e)) => EtcdError::call("read", e)
                    .is_denied()
                    .then(|| begin.elapsed()),
                Ok(Ok(_)) => Some(begin.elapsed()),
                _ => None,
            }
        };
        let (took, status) = tokio::join!(read, timeout(HEALTH_LIMIT, asker.status()));

        let status = status
            .map_err(|_| EtcdError::timeout("read the member status", HEALTH_LIMIT))?
            .map_err(|e| EtcdError::call("read the member status", e))?;
        let answering = status.header().map(etcd_client::ResponseHeader::member_id);
        if answering.is_some_and(|id| id != member.id) {
            return Err(EtcdError::Unreachable(format!(
                "the etcd at its address belongs to another cluster (ID {:x})",
                status
                    .header()
                    .map_or(0, etcd_client::ResponseHeader::cluster_id)
            )));
        }
        Ok((took, read_status(&status)))
    }

    async fn alarms(&self, members: &[ObservedMember]) -> Result<Vec<String>, EtcdError> {
        use etcd_client::{AlarmAction, AlarmType};
        let response = self
            .call_any_member("read the alarms", HEALTH_LIMIT, |mut client| async move {
                client.alarm(AlarmAction::Get, AlarmType::None, None).await
            })
            .await?;
        let label = |id: u64| {
            members
                .iter()
                .find(|s| s.member.id == id)
                .map_or_else(|| format!("{id:x}"), |s| s.member.label().to_owned())
        };
        Ok(response
            .alarms()
            .iter()
            .filter(|a| a.alarm() != AlarmType::None)
            .map(|a| {
                let kind = match a.alarm() {
                    AlarmType::Nospace => "NOSPACE",
                    AlarmType::Corrupt => "CORRUPT",
                    AlarmType::None => "",
                };
                format!("{kind} on {}", label(a.member_id()))
            })
            .collect())
    }

    /// Reads a key linearizably.
    ///
    /// # Errors
    /// etcd is unreachable, has no quorum, or refuses the request.
    pub async fn get(&self, key: &str) -> Result<Option<Vec<u8>>, EtcdError> {
        let response = self
            .call_any_member("read a key", HEALTH_LIMIT, |mut client| async move {
                client.get(key, None).await
            })
            .await?;
        Ok(response.kvs().first().map(|kv| kv.value().to_vec()))
    }

    /// Writes a key. A lost write is retried on another member, since writing twice is harmless.
    ///
    /// # Errors
    /// etcd is unreachable, has no quorum, or refuses the request.
    pub async fn put(&self, key: &str, value: &[u8]) -> Result<(), EtcdError> {
        self.call_any_member("write a key", CALL_LIMIT, |mut client| async move {
            client.put(key, value, None).await
        })
        .await
        .map(drop)
    }

    /// Deletes all keys that begin with `prefix`.
    ///
    /// # Errors
    /// etcd is unreachable, has no quorum, or refuses the request.
    pub async fn delete_prefix(&self, prefix: &str) -> Result<(), EtcdError> {
        self.call_any_member("delete a key", CALL_LIMIT, |mut client| async move {
            client
                .delete(
                    prefix,
                    Some(etcd_client::DeleteOptions::new().with_prefix()),
                )
                .await
        })
        .await
        .map(drop)
    }

    /// Reads a key linearizably from one member, which proves that this member serves the data.
    ///
    /// # Errors
    /// The member is unreachable, refuses the request, or doesn't answer in time.
    pub async fn get_from(
        &self,
        member: &EtcdMember,
        key: &str,
    ) -> Result<Option<Vec<u8>>, EtcdError> {
        let response = self
            .read_range(member, key.as_bytes(), Default::default())
            .await?;
        Ok(response.kvs().first().map(|kv| kv.value().to_vec()))
    }

    /// Returns the revision that a quorum has reached.
    ///
    /// # Errors
    /// etcd is unreachable, has no quorum, or refuses the request.
    pub async fn revision(&self) -> Result<i64, EtcdError> {
        let response = self
            .call_any_member("read the revision", HEALTH_LIMIT, |mut client| async move {
                client.get("health", None).await
            })
            .await?;
        Ok(response
            .header()
            .map_or(0, etcd_client::ResponseHeader::revision))
    }

    /// Returns one member's hash of all keys and their history up to `revision`, and the revision
    /// at which that history begins.
    ///
    /// # Errors
    /// The member is unreachable, refuses the request, or doesn't answer in time. It also fails if
    /// the member has compacted the revision, or has not reached it.
    pub async fn hash_kv(
        &self,
        member: &EtcdMember,
        revision: i64,
    ) -> Result<(u32, i64), EtcdError> {
        let mut client = self.client(member).await?;
        let mut asker = client.clone();
        let limit = async {
            tokio::time::sleep(HASH_LIMIT).await;
            let status = timeout(CALL_LIMIT, asker.status())
                .await
                .ok()
                .and_then(Result::ok);
            let more = time_for_database(status.map_or(0, |s| s.db_size().unsigned_abs()));
            tokio::time::sleep(more).await;
            HASH_LIMIT + more
        };
        let response = tokio::select! {
            response = client.hash_kv(revision) => response.map_err(|e| EtcdError::call("hash the keys", e))?,
            limit = limit => return Err(EtcdError::timeout("hash the keys", limit)),
        };
        Ok((response.hash(), response.compact_version()))
    }
}

async fn gate(host_access: Arc<dyn HostAccess>) -> Result<EtcdHost, RemoteHostError> {
    let settings = etcd_settings::settings(host_access.as_ref())
        .await?
        .ok_or_else(|| RemoteHostError::new("etcd is not configured"))?;
    let tls = read_client_tls(host_access.as_ref(), &settings).await?;
    if settings.client_urls().is_empty() {
        let reason = format!("{} has no advertised client URL", settings.file);
        return Err(RemoteHostError::new(reason));
    }
    Ok(EtcdHost {
        host_access,
        settings,
        tls,
    })
}

async fn read_client_tls(
    host_access: &dyn HostAccess,
    settings: &EtcdSettings,
) -> Result<ClientTls, RemoteHostError> {
    if let Some(credentials) = etcd_settings::credentials(host_access, settings).await? {
        return Ok(ClientTls::Mutual(credentials));
    }
    if first(&settings.client_urls()).is_none_or(|url| !url.starts_with("https:")) {
        return Ok(ClientTls::Absent);
    }
    // With a CA, etcd asks every client for a certificate.
    if settings.get("TRUSTED_CA_FILE").is_none() {
        let generated = settings
            .data_dir()
            .map(|dir| format!("{dir}/fixtures/client/cert.pem"));
        if let Some(path) = settings.get("CERT_FILE").or(generated.as_deref())
            && let Some(pem) = host_access.read(path).await?
            && let Some(certificate) = IssuedCertificate::read(pem.expose())
        {
            return Ok(ClientTls::Pinned(certificate.der));
        }
    }
    Err(RemoteHostError::new("no etcd client certificate found"))
}

pub(crate) async fn connect(gate: &Arc<EtcdHost>, url: &str) -> Result<Client, EtcdError> {
    let fail = |reason: String| EtcdError::Unreachable(format!("{url}: {reason}"));
    let uri: Uri = url.parse().map_err(|e| fail(format!("not a URL: {e}")))?;
    let host = uri
        .host()
        .ok_or_else(|| fail("no host in the URL".to_owned()))?
        .trim_matches(['[', ']'])
        .to_owned();
    let port = uri.port_u16().unwrap_or(2379);
    let address = format!("{host}:{port}");

    let tls = uri.scheme_str() == Some("https");
    let (uri, pinned) = match &gate.tls {
        // The connector below does the TLS handshake, so tonic must see a plain URL.
        ClientTls::Pinned(certificate) if tls => {
            let plain = url.replacen("https:", "http:", 1).parse::<Uri>();
            (
                plain.map_err(|e| fail(format!("not a URL: {e}")))?,
                Some(certificate.clone()),
            )
        }
        ClientTls::Absent if tls => {
            return Err(fail("no etcd client certificate found".to_owned()));
        }
        _ => (uri, None),
    };

    let mut endpoint = Endpoint::from(uri)
        .http2_keep_alive_interval(Duration::from_secs(5))
        .keep_alive_timeout(Duration::from_secs(5));
    if tls && let ClientTls::Mutual(c) = &gate.tls {
        endpoint = endpoint
            .tls_config(
                ClientTlsConfig::new()
                    .ca_certificate(Certificate::from_pem(c.ca.expose()))
                    .identity(Identity::from_pem(c.certificate.expose(), c.key.expose()))
                    .domain_name(host.clone()),
            )
            .map_err(|e| fail(EtcdError::chain(&e)))?;
    }

    let host_access = Arc::clone(&gate.host_access);
    let connector = tower::service_fn(move |_: Uri| {
        let host_access = Arc::clone(&host_access);
        let host = host.clone();
        let pinned = pinned.clone();
        async move {
            let stream = host_access.connect_port(&host, port).await?;
            match pinned {
                Some(certificate) => pinned_tls::connect(stream, &host, certificate).await,
                None => Ok(stream),
            }
            .map(TokioIo::new)
        }
    });

    let channel = timeout(CONNECT_LIMIT, endpoint.connect_with_connector(connector))
        .await
        .map_err(|_| {
            fail(format!(
                "no connection within {} s",
                CONNECT_LIMIT.as_secs()
            ))
        })?
        .map_err(|e| match e.source().map(EtcdError::chain) {
            // The tunnel's error already names the address.
            Some(reason) if reason.contains(&address) => EtcdError::Unreachable(reason),
            Some(reason) => fail(reason),
            None => fail(e.to_string()),
        })?;
    Client::from_channel(Channel::Tonic(channel), None)
        .await
        .map_err(|e| fail(e.to_string()))
}

pub(crate) async fn list(
    client: &mut Client,
) -> Result<(u64, Vec<EtcdMember>), etcd_client::Error> {
    let response = client.member_list().await?;
    let cluster = response
        .header()
        .map_or(0, etcd_client::ResponseHeader::cluster_id);
    let members = response.members().iter().map(read_member).collect();
    Ok((cluster, members))
}

pub(crate) fn read_member(m: &etcd_client::Member) -> EtcdMember {
    EtcdMember {
        id: m.id(),
        name: m.name().to_owned(),
        peer_urls: m.peer_urls().to_vec(),
        client_urls: m.client_urls().to_vec(),
        learner: m.is_learner(),
    }
}

fn read_status(s: &etcd_client::StatusResponse) -> MemberStatus {
    MemberStatus {
        version: s.version().to_owned(),
        leader: s.leader(),
        raft_term: s.raft_term(),
        raft_index: s.raft_index(),
        applied_index: s.raft_applied_index(),
        revision: s.header().map_or(0, etcd_client::ResponseHeader::revision),
        db_size: s.db_size(),
        db_in_use: s.raft_used_db_size(),
        learner: s.is_learner(),
        errors: s.errors().to_vec(),
    }
}

/// Returns the leader that all healthy members name, or `None` if they don't agree on one.
fn agreed_leader(members: &[ObservedMember]) -> Option<u64> {
    let mut named = members
        .iter()
        .filter(|s| s.healthy())
        .filter_map(|s| s.status.as_ref())
        .map(|s| s.leader);
    let first = named.next().filter(|id| *id != 0)?;
    named.all(|id| id == first).then_some(first)
}
