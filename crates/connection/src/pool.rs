//! Links to hosts: one connection a host, shared by everybody who works on it.

mod clients;

use super::agent_binaries::AgentPrograms;
use super::error::LinkError;
use super::file_content::BlobSource;
use super::host_connection::{HostConnection, TransportKind};
use super::host_key::{HostKey, HostKeyInspector};
use super::host_key_questions::HostKeyQuestions;
use super::keys::KeyRing;
use super::known_hosts::KnownHostsCache;
use super::process;
use super::settings::{ConnectionSettings, HostKeyPolicy, HostKeyQuestion};
use super::ssh::{self, ConnectContext, SilenceFlag, SshSession, lock};
use super::target::{ConnectionTarget, SshHop};
use futures::FutureExt;
use russh::ChannelOpenFailure;
use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::{OnceCell, Semaphore, watch};

/// How many hosts share one connection to a bastion: one host that takes its bytes slowly slows these down and no
/// others.
const HOSTS_PER_BASTION: usize = 16;

/// All connections of one run. Clones share them.
#[derive(Clone)]
pub struct ConnectionPool(Arc<SharedPool>);

pub(super) struct SharedPool {
    pub(super) settings: ConnectionSettings,
    keys: Arc<KeyRing>,
    questions: Arc<HostKeyQuestions>,
    known_hosts: KnownHostsCache,
    /// Fingerprints, by [`pin_name`].
    pinned_keys: Mutex<HashMap<String, String>>,
    /// Fingerprints, by [`pin_name`].
    admitted_keys: Mutex<HashMap<String, String>>,
    /// Hosts that are being connected to.
    sockets: Semaphore,
    pub(super) logins: Semaphore,
    /// By address or bastion.
    handshakes: Mutex<HashMap<String, Arc<Semaphore>>>,
    /// By the way to them and the share of hosts.
    bastions: Mutex<HashMap<String, BastionSlot>>,
    /// By the way to them.
    bastion_states: Mutex<HashMap<String, Arc<BastionState>>>,
    /// Hosts behind each bastion, in the order in which they came.
    behind: Mutex<HashMap<String, Vec<String>>>,
    /// Our failed logins that the ssh program may do better, by [`login_name`]. They aren't repeated, or sshd would block the controller.
    left_to_program: Mutex<HashMap<String, LinkError>>,
    links: Mutex<HashMap<String, HostLink>>,
    programs: OnceCell<Result<Arc<AgentPrograms>, String>>,
}

/// A bastion's connection, or the place where it is being made.
type BastionSlot = Arc<tokio::sync::Mutex<Option<Arc<SshSession>>>>;

/// What all connections to one bastion have in common.
#[derive(Default)]
struct BastionState {
    has_answered: AtomicBool,
    /// The last failure before its first answer. All hosts that wait behind it get this one, and don't try in turn.
    outage: watch::Sender<Option<LinkError>>,
}

/// One host. Clones share the connection; after a loss the next use makes a new one.
#[derive(Clone)]
pub struct HostLink(Arc<HostConnection>);

/// What a command gave.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ExecOutput {
    /// Exit status; 128 + number when a signal ended it.
    pub rc: i32,
    pub stdout: Vec<u8>,
    pub stderr: Vec<u8>,
}

impl ExecOutput {
    /// Bytes that a command may print: as many as a module may return.
    pub(crate) const MOST: usize = host::wire::MAX_FRAME;

    pub(crate) fn check_size(printed: usize) -> std::io::Result<()> {
        if printed > Self::MOST {
            Err(std::io::Error::other(format!(
                "the output is larger than {} MiB",
                Self::MOST >> 20
            )))
        } else {
            Ok(())
        }
    }
}

/// A byte stream through a host.
pub trait HostStream: AsyncRead + AsyncWrite + Send + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin> HostStream for T {}
pub type HostTunnel = Box<dyn HostStream>;

impl ConnectionPool {
    pub fn new(settings: ConnectionSettings) -> Self {
        Self(Arc::new(SharedPool {
            sockets: Semaphore::new(settings.parallel_sockets.max(settings.parallel).max(1)),
            logins: Semaphore::new(settings.parallel.max(1)),
            questions: Arc::new(HostKeyQuestions::new(Arc::clone(&settings.prompt))),
            settings,
            keys: Arc::default(),
            known_hosts: KnownHostsCache::default(),
            pinned_keys: Mutex::default(),
            admitted_keys: Mutex::default(),
            handshakes: Mutex::default(),
            bastions: Mutex::default(),
            bastion_states: Mutex::default(),
            behind: Mutex::default(),
            left_to_program: Mutex::default(),
            links: Mutex::default(),
            programs: OnceCell::new(),
        }))
    }

    pub fn settings(&self) -> &ConnectionSettings {
        &self.0.settings
    }

    /// The link to a host, connected and logged in; the agent starts with the first task.
    pub async fn link(&self, target: &ConnectionTarget) -> Result<HostLink, LinkError> {
        let link = self.lazy_link(target);
        link.connect().await?;
        Ok(link)
    }

    /// None: `work` takes longer than `limit`. The time in which a person checks host keys doesn't count.
    pub async fn limit_time<T>(
        &self,
        limit: Duration,
        future: impl Future<Output = T>,
    ) -> Option<T> {
        self.0.questions.limit_time(limit, future).await
    }

    /// The link to a host that connects with its first use.
    pub fn lazy_link(&self, target: &ConnectionTarget) -> HostLink {
        // Secrets don't show in Debug; a host whose password changes within a run isn't another host.
        let key = format!("{target:?}");
        let mut links = lock(&self.0.links);
        let new = || {
            HostLink(Arc::new(HostConnection::new(
                target.clone(),
                Arc::clone(&self.0),
            )))
        };
        links.entry(key).or_insert_with(new).clone()
    }

    /// From now on the host may present only the key with this fingerprint, also where host keys aren't checked.
    pub async fn pin_host_key(&self, target: &ConnectionTarget, fingerprint: &str) {
        if let Some(last) = target.connection.last_hop() {
            lock(&self.0.pinned_keys).insert(pin_name(&target.name, last), fingerprint.to_owned());
        }
        // An earlier connection may lead to another machine.
        let links: Vec<HostLink> = lock(&self.0.links).values().cloned().collect();
        for link in links {
            if link.name() == target.name {
                link.close().await;
            }
        }
    }

    /// Accepts the key with this fingerprint from now on, unless it is revoked, or a person has rejected it. Returns false if it was
    /// admitted before.
    pub fn admit_host_key(&self, target: &ConnectionTarget, fingerprint: &str) -> bool {
        let Some(last) = target.connection.last_hop() else {
            return false;
        };
        let mut keys = lock(&self.0.admitted_keys);
        let before = keys.insert(pin_name(&target.name, last), fingerprint.to_owned());
        before.as_deref() != Some(fingerprint)
    }

    pub(super) async fn scan_key(&self, target: &ConnectionTarget) -> Result<HostKey, LinkError> {
        self.0.scan(target).boxed().await
    }
}

/// A bastion may have the name of a host in the inventory, and another key.
fn pin_name(host: &str, hop: &SshHop) -> String {
    format!("{host} {} {}", hop.address, hop.port)
}

fn login_name(hop: &SshHop) -> String {
    format!("{}@{} {:?}", hop.user, ssh::address(hop), hop.auth)
}

impl SharedPool {
    /// Returns the permits for handshakes with one sshd.
    pub(super) fn handshakes(&self, queue: &str) -> Arc<Semaphore> {
        let most = self.settings.parallel_per_address.max(1);
        Arc::clone(
            lock(&self.handshakes)
                .entry(queue.to_owned())
                .or_insert_with(|| Arc::new(Semaphore::new(most))),
        )
    }

    /// The connection to the last of these bastions; None when there are none.
    async fn bastion(
        &self,
        host: &str,
        hops: &[SshHop],
    ) -> Result<Option<Arc<SshSession>>, LinkError> {
        let mut via: Option<Arc<SshSession>> = None;
        let mut way = String::new();
        for (index, hop) in hops.iter().enumerate() {
            way.push_str(&format!("{hop:?} "));
            // Connections to the last bastion are shared by some hosts, those before by all.
            let share = if index + 1 == hops.len() {
                self.share(&way, host)
            } else {
                0
            };
            let place = Arc::clone(
                lock(&self.bastions)
                    .entry(format!("{way}#{share}"))
                    .or_default(),
            );
            let state = Arc::clone(lock(&self.bastion_states).entry(way.clone()).or_default());
            let ssh = self.share_bastion(hop, via, &place, &state).await;
            via = Some(ssh.map_err(|error| LinkError::Jump {
                host: host.to_owned(),
                via: format!("{}@{}", hop.user, hop.alias),
                source: Box::new(error),
            })?);
        }
        Ok(via)
    }

    /// The connection in `place`, or a new one.
    async fn share_bastion(
        &self,
        hop: &SshHop,
        via: Option<Arc<SshSession>>,
        place: &BastionSlot,
        state: &BastionState,
    ) -> Result<Arc<SshSession>, LinkError> {
        let mut outage = state.outage.subscribe();
        let connect = async {
            let mut place = place.lock().await;
            if let Some(ssh) = place.as_ref().filter(|ssh| !ssh.is_closed()) {
                return Ok(Arc::clone(ssh));
            }
            let result = self.hop(&hop.alias, "(bastion)", hop, via, None).await;
            match &result {
                Ok(_) => state.has_answered.store(true, Ordering::Relaxed),
                Err(error) if error.is_down() && !state.has_answered.load(Ordering::Relaxed) => {
                    state.outage.send_replace(Some(error.clone()));
                }
                Err(_) => {}
            }
            Ok(Arc::clone(place.insert(Arc::new(result?))))
        };
        let others_failure = async {
            outage.changed().await.ok()?;
            outage.borrow().clone()
        };
        tokio::select! {
            biased;
            Some(error) = others_failure => Err(error),
            result = connect => result,
        }
    }

    /// Which of several connections to the same bastion this host takes.
    fn share(&self, way: &str, host: &str) -> usize {
        let mut behind = lock(&self.behind);
        let hosts = behind.entry(way.to_owned()).or_default();
        let position = hosts
            .iter()
            .position(|known| known == host)
            .unwrap_or_else(|| {
                hosts.push(host.to_owned());
                hosts.len() - 1
            });
        position / HOSTS_PER_BASTION
    }

    fn inspector(&self, host: &str, hop: &SshHop) -> Result<HostKeyInspector, LinkError> {
        let mut inspector = HostKeyInspector::new(host, hop, &self.questions, &self.known_hosts)?;
        inspector.pinned = lock(&self.pinned_keys).get(&pin_name(host, hop)).cloned();
        inspector.admitted = lock(&self.admitted_keys).get(&pin_name(host, hop)).cloned();
        Ok(inspector)
    }

    /// Connects and logs in. `label` names the server in the question about its unknown key.
    async fn hop(
        &self,
        host: &str,
        label: &str,
        hop: &SshHop,
        via: Option<Arc<SshSession>>,
        silence: Option<&SilenceFlag>,
    ) -> Result<SshSession, LinkError> {
        let login = login_name(hop);
        if let Some(refusal) = lock(&self.left_to_program).get(&login) {
            return Err(refusal.clone());
        }
        let attempt = || self.try_hop(host, hop, via.clone(), silence);
        let result = self.ask_about_unknown_key(label, hop, attempt).await;
        if let Err(refusal @ LinkError::AuthFailed { offered, .. }) = &result
            && hop.auth.can_program_do_more(offered, &self.keys)
        {
            lock(&self.left_to_program).insert(login, refusal.clone());
        }
        result
    }

    /// Makes the attempt. If it meets an unknown host key that a person then trusts, makes it again.
    async fn ask_about_unknown_key<T, F: Future<Output = Result<T, LinkError>>>(
        &self,
        label: &str,
        hop: &SshHop,
        attempt: impl Fn() -> F,
    ) -> Result<T, LinkError> {
        let first = attempt().await;
        let key = match &first {
            Err(LinkError::UnknownHostKey {
                name,
                algorithm,
                fingerprint,
                ..
            }) if hop.host_key.policy == HostKeyPolicy::Ask && !fingerprint.is_empty() => {
                HostKeyQuestion {
                    host: label.to_owned(),
                    name: name.clone(),
                    algorithm: algorithm.to_string(),
                    fingerprint: fingerprint.clone(),
                }
            }
            _ => return first,
        };
        if self.questions.ask(key).await {
            attempt().await
        } else {
            first
        }
    }

    async fn try_hop(
        &self,
        host: &str,
        hop: &SshHop,
        via: Option<Arc<SshSession>>,
        silence: Option<&SilenceFlag>,
    ) -> Result<SshSession, LinkError> {
        let _attempt = self.questions.begin_attempt();
        let _permit = self.sockets.acquire().await;
        let inspector = self.inspector(host, hop)?;
        let handshakes = self.handshakes(&hop.handshake_queue());
        let around = ConnectContext {
            host,
            settings: &self.settings,
            keys: &self.keys,
            handshakes: &handshakes,
            logins: &self.logins,
            silence,
        };
        ssh::connect(hop, via, inspector, &around).await
    }

    pub(super) async fn programs(&self) -> Result<Arc<AgentPrograms>, String> {
        let agents = self.settings.agents.clone();
        self.programs
            .get_or_init(|| async move {
                tokio::task::spawn_blocking(move || AgentPrograms::load(&agents).map(Arc::new))
                    .await
                    .unwrap_or_else(|error| Err(error.to_string()))
            })
            .await
            .clone()
    }
}

impl std::fmt::Debug for HostLink {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Link({})", self.name())
    }
}

impl HostLink {
    /// Name in the inventory.
    pub fn name(&self) -> &str {
        self.0.name()
    }

    /// Connects and logs in, unless that has happened.
    pub async fn connect(&self) -> Result<(), LinkError> {
        self.0.carrier().await.map(drop)
    }

    /// Ends when an attempt to connect is under way, and the host has not answered as one that runs would have. Returns the error for
    /// who won't wait any longer. Never ends where somebody has chosen a timeout, behind a bastion, or with the ssh program.
    pub async fn wait_for_silence(&self) -> LinkError {
        if let Some(hop) = self.0.find_hop_with_default_timeout()
            && self
                .0
                .silence
                .subscribe()
                .wait_for(|is_silent| *is_silent)
                .await
                .is_ok()
        {
            return LinkError::Timeout {
                host: self.name().to_owned(),
                address: ssh::address(hop),
                limit: ssh::SILENCE,
            };
        }
        std::future::pending().await
    }

    /// Runs one task in the agent; many may run at the same time. Dropping the future cancels the task on the host.
    ///
    /// `Lost` means that nobody knows how far the task got. The next call makes a new connection.
    pub async fn run(
        &self,
        task: host::ModuleTask,
        blobs: impl BlobSource,
    ) -> Result<host::ModuleOutcome, LinkError> {
        self.send(task, blobs, ()).await
    }

    /// The same; `sent` is dropped when the task is on its way.
    pub async fn send(
        &self,
        task: host::ModuleTask,
        blobs: impl BlobSource,
        sent: impl Send,
    ) -> Result<host::ModuleOutcome, LinkError> {
        self.0.run(task, Arc::new(blobs), sent).await
    }

    /// Runs a task that streams a file back into `into`.
    pub async fn fetch(
        &self,
        task: host::ModuleTask,
        into: &mut (dyn AsyncWrite + Send + Unpin),
    ) -> Result<host::ModuleOutcome, LinkError> {
        self.0.agent().await?.fetch(task, into).await
    }

    /// Runs a task that reads `input` to its end.
    pub async fn feed_task(
        &self,
        task: host::ModuleTask,
        input: tokio::io::DuplexStream,
    ) -> Result<host::ModuleOutcome, LinkError> {
        self.0.agent().await?.feed_task(task, input).await
    }

    /// The agent's name of itself: who the login user is, and on what machine. Starts the agent.
    pub async fn agent_info(&self) -> Result<host::wire::AgentHello, LinkError> {
        Ok(self.0.agent().await?.hello.clone())
    }

    /// Runs a command line by the login shell, without the agent.
    pub async fn exec(&self, command: &str, stdin: Option<&[u8]>) -> Result<ExecOutput, LinkError> {
        match self.0.carrier().await? {
            TransportKind::Ssh(ssh) => ssh.exec(command, stdin).await,
            TransportKind::Program(program) => program.exec(command, stdin).await,
            TransportKind::Local => process::exec_local(self.name(), command, stdin).await,
        }
    }

    /// A TCP connection made by the host: by its sshd where that forwards, else by the agent.
    pub async fn tunnel(&self, address: &str, port: u16) -> Result<HostTunnel, LinkError> {
        let to = format!("{address}:{port}");
        let failed = |reason: String| LinkError::Tunnel {
            host: self.name().to_owned(),
            address: to.clone(),
            reason,
        };
        let refused = &self.0.forwarding_refused;
        match self.0.carrier().await? {
            TransportKind::Ssh(ssh) if !refused.load(Ordering::Relaxed) => {
                match ssh.tunnel(address, port).await {
                    Ok(tunnel) => Ok(tunnel),
                    Err(_) if ssh.is_closed() => Err(LinkError::Lost {
                        host: self.name().to_owned(),
                        doing: format!("opening a tunnel to {to}"),
                        reason: ssh.reason(),
                    }),
                    Err(russh::Error::ChannelOpenFailure(ChannelOpenFailure::ConnectFailed)) => {
                        Err(failed("no connection".to_owned()))
                    }
                    Err(russh::Error::ChannelOpenFailure(_)) => {
                        refused.store(true, Ordering::Relaxed);
                        self.0.agent().await?.open_tunnel(address, port).await
                    }
                    Err(other) => Err(failed(format!("failed to open a tunnel ({other})"))),
                }
            }
            // `ssh -W` would show a refusal only as a stream that ends.
            TransportKind::Ssh(_) | TransportKind::Program(_) => {
                self.0.agent().await?.open_tunnel(address, port).await
            }
            TransportKind::Local => {
                let socket = tokio::net::TcpStream::connect((address, port));
                let socket = socket
                    .await
                    .map_err(|error| failed(format!("no connection ({error})")))?;
                socket
                    .set_nodelay(true)
                    .map_err(|error| failed(format!("no connection ({error})")))?;
                Ok(Box::new(socket))
            }
        }
    }

    /// A connection to a Unix socket of the host, made by `user` or else by the login user.
    pub async fn connect_socket(
        &self,
        path: &str,
        user: Option<host::BecomeUser>,
    ) -> Result<HostTunnel, LinkError> {
        self.0.agent().await?.open_socket(path, user).await
    }

    /// A subsystem of the host's sshd, as `sftp`.
    pub async fn subsystem(&self, name: &str) -> Result<HostTunnel, LinkError> {
        let none = |message: String, hint: &str| LinkError::Config {
            host: self.name().to_owned(),
            message,
            hints: vec![hint.to_owned()],
        };
        match self.0.carrier().await? {
            TransportKind::Ssh(ssh) => ssh.subsystem(name).await?.ok_or_else(|| {
                none(
                    format!("its sshd has no subsystem '{name}'"),
                    "add it to sshd_config, for example: Subsystem sftp internal-sftp",
                )
            }),
            TransportKind::Program(program) => Ok(process::tunnel(program.start(&["-s"], name)?)),
            TransportKind::Local => Err(none(
                "this host has a local connection, not SSH".to_owned(),
                "use a local directory instead",
            )),
        }
    }

    /// Ends the connection; the next use makes a new one. Tasks that are under way are lost.
    pub async fn close(&self) {
        self.0.close().await;
    }
}
