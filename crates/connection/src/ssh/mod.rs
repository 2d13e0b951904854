//! One SSH connection of our own: made, kept and used.
//!
//! The traps of the crate are dealt with here: Nagle is on by default, one channel that nobody reads stops all others
//! (so each has its own task that always reads), and the reader of known hosts can't be trusted.

mod auth;
mod pipe;
mod socket;

use pipe::ReaderEnd;
pub(super) use pipe::{ChannelExit, ChannelPipe};
pub use socket::SILENCE;
pub(super) use socket::SilenceFlag;

use super::algorithms;
use super::error::LinkError;
use super::host_key::{HostKey, HostKeyInspection, HostKeyInspector};
use super::keys::KeyRing;
use super::pool::{ExecOutput, HostTunnel};
use super::proxy_command::ProxyProcess;
use super::settings::ConnectionSettings;
use super::target::SshHop;
use russh::client::{self, DisconnectReason, Handle};
use russh::keys::PublicKeyOrCertificate;
use russh::{ChannelMsg, Disconnect};
use socket::{ReceivedBytes, WatchedSocket};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::timeout;

/// Enough for 640 Mbit/s at 200 ms.
const WINDOW: u32 = 16 * 1024 * 1024;
/// The most that the crate allows.
const PACKET: u32 = 65_535;

/// sshd drops connections at random above MaxStartups: tried again after a random part of these.
const RETRIES: [Duration; 5] = [
    Duration::from_millis(200),
    Duration::from_millis(500),
    Duration::from_secs(1),
    Duration::from_secs(2),
    Duration::from_secs(3),
];

/// How often a refused connection is tried again: most refusals are final, and people wait for the error.
const REFUSED: usize = 2;

/// A host that has sent no banner by then may be frozen, and leaves its turn to the next one.
const BANNER: Duration = Duration::from_millis(500);

/// A connection that is logged in. Dropping it ends it.
pub(super) struct SshSession {
    host: String,
    handle: Handle<SshHandler>,
    reason: Arc<Mutex<Option<String>>>,
    /// The bastion must live as long as what goes through it.
    _via: Option<Arc<SshSession>>,
    _proxy: Option<ProxyProcess>,
}

/// What a connection needs from its surroundings.
pub(super) struct ConnectContext<'a> {
    /// Name in the inventory, for errors.
    pub host: &'a str,
    pub settings: &'a ConnectionSettings,
    pub keys: &'a Arc<KeyRing>,
    /// Handshakes with this address or bastion.
    pub handshakes: &'a Semaphore,
    /// Key exchanges and logins with all hosts. They cost processor time; waiting for a TCP connection doesn't.
    pub logins: &'a Semaphore,
    pub silence: Option<&'a SilenceFlag>,
}

pub(super) struct SshHandler {
    inspector: Arc<HostKeyInspector>,
    inspected: Arc<Mutex<HostKeyInspection>>,
    reason: Arc<Mutex<Option<String>>>,
}

impl client::Handler for SshHandler {
    type Error = russh::Error;

    async fn check_server_key(
        &mut self,
        shown: &PublicKeyOrCertificate,
    ) -> Result<bool, russh::Error> {
        let inspector = Arc::clone(&self.inspector);
        let shown = match shown {
            PublicKeyOrCertificate::PublicKey { key, hash_alg } => {
                PublicKeyOrCertificate::PublicKey {
                    key: key.clone(),
                    hash_alg: *hash_alg,
                }
            }
            PublicKeyOrCertificate::Certificate(certificate) => {
                PublicKeyOrCertificate::Certificate(certificate.clone())
            }
        };
        let result = tokio::task::spawn_blocking(move || inspector.inspect(&shown))
            .await
            .map_err(std::io::Error::other)?;
        let accepted = result.error.is_none() && result.scanned.is_none();
        *lock(&self.inspected) = result;
        Ok(accepted)
    }

    async fn disconnected(
        &mut self,
        reason: DisconnectReason<russh::Error>,
    ) -> Result<(), russh::Error> {
        let (text, result) = match reason {
            DisconnectReason::ReceivedDisconnect(info) => {
                (format!("the host disconnected: {}", info.message), Ok(()))
            }
            DisconnectReason::Error(error) => (error.to_string(), Err(error)),
        };
        lock(&self.reason).get_or_insert(text);
        result
    }
}

pub(super) fn lock<T>(mutex: &Mutex<T>) -> std::sync::MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Connects and logs in.
pub(super) async fn connect(
    hop: &SshHop,
    via: Option<Arc<SshSession>>,
    inspector: HostKeyInspector,
    around: &ConnectContext<'_>,
) -> Result<SshSession, LinkError> {
    let inspector = Arc::new(inspector);
    let inspected = Arc::default();
    let permit = around.handshakes.acquire().await;
    let (mut transport, reason) = handshake(
        around.host,
        hop,
        via.as_ref(),
        &inspector,
        &inspected,
        Some(around),
    )
    .await?;
    let untrusted = lock(&inspected).untrusted;
    auth::log_in(&mut transport.handle, hop, untrusted, around).await?;
    drop(permit);
    Ok(SshSession {
        host: around.host.to_owned(),
        handle: transport.handle,
        reason,
        _via: via,
        _proxy: transport.proxy,
    })
}

/// The key that a server shows; the connection ends there.
pub(super) async fn scan(
    host: &str,
    hop: &SshHop,
    via: Option<Arc<SshSession>>,
    inspector: HostKeyInspector,
) -> Result<HostKey, LinkError> {
    let inspected = Arc::default();
    match handshake(
        host,
        hop,
        via.as_ref(),
        &Arc::new(inspector),
        &inspected,
        None,
    )
    .await
    {
        Err(error) => lock(&inspected).scanned.take().ok_or(error),
        Ok(_) => Err(LinkError::NotSsh {
            host: host.to_owned(),
            address: address(hop),
            reason: "it presented no host key".to_owned(),
        }),
    }
}

/// A connection whose keys are exchanged.
struct SshTransportLayer<'a> {
    handle: Handle<SshHandler>,
    proxy: Option<ProxyProcess>,
    /// Of [`ConnectContext::logins`].
    _turn: Option<SemaphorePermit<'a>>,
}

type HandshakeResult<'a> = (SshTransportLayer<'a>, Arc<Mutex<Option<String>>>);

/// TCP, banner and key exchange, again when sshd is too busy to answer.
async fn handshake<'a>(
    host: &str,
    hop: &SshHop,
    via: Option<&Arc<SshSession>>,
    inspector: &Arc<HostKeyInspector>,
    inspected: &Arc<Mutex<HostKeyInspection>>,
    around: Option<&ConnectContext<'a>>,
) -> Result<HandshakeResult<'a>, LinkError> {
    let mut retries = RETRIES.iter();
    loop {
        let heard = ReceivedBytes::default();
        let reason = Arc::default();
        let handler = SshHandler {
            inspector: Arc::clone(inspector),
            inspected: Arc::clone(inspected),
            reason: Arc::clone(&reason),
        };
        let attempt = exchange(host, hop, via, handler, &heard, around);
        let error = match attempt.await {
            Ok(transport) => return Ok((transport, reason)),
            Err(error) => error,
        };
        if let Some(error) = lock(inspected).error.take() {
            return Err(error);
        }
        // Dropped before it could say who it is: the sign of a server with too many logins at once.
        let dropped =
            matches!(error.without_bastion(), LinkError::NotSsh { .. }) && !heard.version();
        // Of an sshd that starts, or of a full queue of connections.
        let refused =
            matches!(error, LinkError::Refused { .. }) && retries.len() > RETRIES.len() - REFUSED;
        match retries.next().filter(|_| dropped || refused) {
            Some(pause) => tokio::time::sleep(pause.mul_f64(rand::random_range(0.5..1.5))).await,
            None => return Err(error),
        }
    }
}

async fn exchange<'a>(
    host: &str,
    hop: &SshHop,
    via: Option<&Arc<SshSession>>,
    handler: SshHandler,
    heard: &ReceivedBytes,
    around: Option<&ConnectContext<'a>>,
) -> Result<SshTransportLayer<'a>, LinkError> {
    let inspector = Arc::clone(&handler.inspector);
    let preferred =
        algorithms::preferred_algorithms(&hop.algorithms, &inspector.known, &inspector.names)
            .map_err(|message| LinkError::Config {
                host: host.to_owned(),
                message,
                hints: vec![
                    "choose an algorithm that kopsrun supports, or remove the option".to_owned(),
                ],
            })?;
    let mut config = client::Config::default();
    config.preferred = preferred;
    config.window_size = WINDOW;
    config.maximum_packet_size = PACKET;
    config.channel_buffer_size = 1024;
    config.keepalive_interval = (!hop.alive_interval.is_zero()).then_some(hop.alive_interval);
    config.keepalive_max = hop.alive_count;
    config.nodelay = true;
    let config = Arc::new(config);

    let (mut proxy, socket) = match &hop.proxy {
        Some(command) => {
            ProxyProcess::start(host, command).map(|(proxy, stream)| (Some(proxy), stream))?
        }
        None => {
            let silence = around.and_then(|around| around.silence);
            (None, socket::open(host, hop, via, silence).await?)
        }
    };
    let mut turn = match around {
        Some(around) => around.logins.acquire().await.ok(),
        None => None,
    };
    let stream = WatchedSocket::new(socket, heard.clone());
    let limit = hop.connect_timeout;
    let mut exchanging = std::pin::pin!(timeout(
        limit,
        client::connect_stream(config, stream, handler)
    ));
    let ended = match timeout(BANNER, &mut exchanging).await {
        Ok(ended) => ended,
        Err(_) => {
            turn = turn.filter(|_| heard.anything());
            exchanging.await
        }
    };
    match ended {
        Ok(Ok(handle)) => Ok(SshTransportLayer {
            handle,
            proxy,
            _turn: turn,
        }),
        Ok(Err(error)) => Err(match &mut proxy {
            Some(proxy) if !heard.anything() => proxy.explain_end(host, hop).await,
            _ => exchange_error(host, hop, heard, error),
        }),
        // A ProxyCommand doesn't say whether it has a TCP connection.
        Err(_) if !heard.anything() && proxy.is_none() => Err(LinkError::Frozen {
            host: host.to_owned(),
            address: address(hop),
            limit,
        }),
        Err(_) => Err(LinkError::Timeout {
            host: host.to_owned(),
            address: address(hop),
            limit,
        }),
    }
}

fn exchange_error(
    host: &str,
    hop: &SshHop,
    heard: &ReceivedBytes,
    error: russh::Error,
) -> LinkError {
    let host = host.to_owned();
    match error {
        russh::Error::NoCommonAlgo { kind, ours, theirs } => LinkError::NoCommonAlgorithm {
            host,
            kind: match kind {
                russh::AlgorithmKind::Kex => "key exchange",
                russh::AlgorithmKind::Key => "host key",
                russh::AlgorithmKind::Cipher => "cipher",
                russh::AlgorithmKind::Compression => "compression",
                russh::AlgorithmKind::Mac => "MAC",
            }
            .to_owned(),
            ours,
            theirs,
        },
        error if heard.version() => LinkError::Unreachable {
            host,
            address: address(hop),
            reason: format!("key exchange: {error}"),
        },
        error => LinkError::NotSsh {
            host,
            address: address(hop),
            reason: heard.received_text(&error.to_string()),
        },
    }
}

pub(super) fn address(hop: &SshHop) -> String {
    if hop.address.contains(':') {
        format!("[{}]:{}", hop.address, hop.port)
    } else {
        format!("{}:{}", hop.address, hop.port)
    }
}

impl SshSession {
    pub(super) fn is_closed(&self) -> bool {
        self.handle.is_closed()
    }

    /// Why the connection ended, if anybody said.
    pub(super) fn disconnect_reason(&self) -> Option<String> {
        lock(&self.reason).clone()
    }

    /// Why the connection ended, as far as anybody said.
    pub(super) fn reason(&self) -> String {
        self.disconnect_reason()
            .unwrap_or_else(|| "the connection was closed".to_owned())
    }

    fn lost_error(&self, doing: &str, error: &russh::Error) -> LinkError {
        let reason = if self.is_closed() {
            self.reason()
        } else {
            error.to_string()
        };
        LinkError::Lost {
            host: self.host.clone(),
            doing: doing.to_owned(),
            reason,
        }
    }

    /// Starts a command; its three streams and its exit.
    pub(super) async fn start(&self, command: &str) -> Result<ChannelPipe, LinkError> {
        let lost = |error: russh::Error| self.lost_error("starting a command", &error);
        let channel = self.handle.channel_open_session().await.map_err(lost)?;
        // Not waiting for the answer saves a round trip; a refusal closes the channel.
        channel.exec(false, command).await.map_err(lost)?;
        Ok(ChannelPipe::new(channel, ReaderEnd::AtClose))
    }

    pub(super) async fn exec(
        &self,
        command: &str,
        stdin: Option<&[u8]>,
    ) -> Result<ExecOutput, LinkError> {
        let lost = |error: russh::Error| self.lost_error("running a command", &error);
        let channel = self.handle.channel_open_session().await.map_err(lost)?;
        channel.exec(false, command).await.map_err(lost)?;
        let (mut read, write) = channel.split();
        let send = async {
            // The command may end without reading: that isn't an error.
            if let Some(stdin) = stdin {
                drop(write.data(stdin).await);
            }
            drop(write.eof().await);
        };
        let receive = async {
            let mut output = ExecOutput {
                rc: -1,
                ..ExecOutput::default()
            };
            while let Some(message) = read.wait().await {
                match message {
                    ChannelMsg::Data { data } => output.stdout.extend_from_slice(&data),
                    ChannelMsg::ExtendedData { data, .. } => output.stderr.extend_from_slice(&data),
                    ChannelMsg::ExitStatus { exit_status } => output.rc = exit_status as i32,
                    ChannelMsg::ExitSignal { signal_name, .. } => {
                        output.rc = 128 + signal_number(&signal_name);
                    }
                    _ => {}
                }
                if let Err(error) =
                    ExecOutput::check_size(output.stdout.len() + output.stderr.len())
                {
                    drop(write.close().await);
                    return Err(lost(error.into()));
                }
            }
            Ok(output)
        };
        tokio::pin!(send, receive);
        let output = tokio::select! {
            output = &mut receive => output,
            () = &mut send => receive.await,
        }?;
        if output.rc < 0 {
            return Err(self.lost_error("running a command", &russh::Error::Disconnect));
        }
        Ok(output)
    }

    /// A subsystem of sshd, as `sftp`. None: it has none of this name.
    pub(super) async fn subsystem(&self, name: &str) -> Result<Option<HostTunnel>, LinkError> {
        let lost = |error: russh::Error| self.lost_error("opening a subsystem", &error);
        let mut channel = self.handle.channel_open_session().await.map_err(lost)?;
        channel.request_subsystem(true, name).await.map_err(lost)?;
        while let Some(message) = channel.wait().await {
            match message {
                ChannelMsg::Success => {
                    let pipe = ChannelPipe::new(channel, ReaderEnd::AtClose);
                    return Ok(Some(Box::new(pipe.into_stream())));
                }
                ChannelMsg::Failure => return Ok(None),
                _ => {}
            }
        }
        Err(lost(russh::Error::Disconnect))
    }

    /// A TCP connection made by the host.
    pub(super) async fn tunnel(
        &self,
        address: &str,
        port: u16,
    ) -> Result<HostTunnel, russh::Error> {
        let channel = self
            .handle
            .channel_open_direct_tcpip(address, u32::from(port), "127.0.0.1", 0)
            .await?;
        let pipe = ChannelPipe::new(channel, ReaderEnd::AtEof);
        Ok(Box::new(pipe.into_stream()))
    }

    pub(super) async fn close(&self) {
        // It may be gone already.
        drop(
            self.handle
                .disconnect(Disconnect::ByApplication, "", "")
                .await,
        );
    }
}

fn signal_number(signal: &russh::Sig) -> i32 {
    match signal {
        russh::Sig::HUP => 1,
        russh::Sig::INT => 2,
        russh::Sig::QUIT => 3,
        russh::Sig::ILL => 4,
        russh::Sig::ABRT => 6,
        russh::Sig::FPE => 8,
        russh::Sig::KILL => 9,
        russh::Sig::USR1 => 10,
        russh::Sig::SEGV => 11,
        russh::Sig::PIPE => 13,
        russh::Sig::ALRM => 14,
        russh::Sig::TERM => 15,
        russh::Sig::Custom(_) => 0,
    }
}
