//! One host: its connection and its agent, made when they are needed and made again after a loss.

use super::agent::{AgentStreams, FirstTask, RemoteAgent};
use super::bootstrap::{self, BootFault};
use super::error::LinkError;
use super::file_content::BlobSource;
use super::pool::SharedPool;
use super::process;
use super::ssh::{ChannelExit, ChannelPipe, SilenceFlag, SshSession};
use super::ssh_program::ProgramSession;
use super::target::{ConnectionMethod, ConnectionTarget, SshHop};
use futures::future::{FutureExt, OptionFuture};
use host::{ModuleOutcome, ModuleTask};
use std::any::Any;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::Semaphore;
use tokio::time::timeout;

/// How often another folder is tried after the agent couldn't be executed in one that looked right, and once more for a
/// closer look.
const BOOT_TRIES: usize = 7;

pub(super) struct HostConnection {
    pub(super) target: ConnectionTarget,
    pool: Arc<SharedPool>,
    state: tokio::sync::Mutex<ConnectionState>,
    /// How many attempts to connect have ended.
    attempts: AtomicU64,
    /// sshd has refused a tunnel. It isn't asked again, because it logs each refusal.
    pub(super) forwarding_refused: AtomicBool,
    pub(super) silence: SilenceFlag,
}

#[derive(Default)]
struct ConnectionState {
    carrier: Option<TransportKind>,
    agent: Option<Arc<RemoteAgent>>,
    /// Why the last attempt failed: for those who waited for it.
    failed: Option<LinkError>,
}

/// What streams to a host are made of.
#[derive(Clone)]
pub(super) enum TransportKind {
    Local,
    Ssh(Arc<SshSession>),
    Program(Arc<ProgramSession>),
}

impl TransportKind {
    fn is_closed(&self) -> bool {
        match self {
            Self::Local => false,
            Self::Ssh(ssh) => ssh.is_closed(),
            Self::Program(program) => program.is_closed(),
        }
    }
}

impl HostConnection {
    pub(super) fn new(target: ConnectionTarget, pool: Arc<SharedPool>) -> Self {
        Self {
            target,
            pool,
            state: tokio::sync::Mutex::default(),
            attempts: AtomicU64::new(0),
            forwarding_refused: AtomicBool::new(false),
            silence: SilenceFlag::default(),
        }
    }

    pub(super) fn name(&self) -> &str {
        &self.target.name
    }

    /// The host's own hop, unless an option or ssh_config sets its timeout.
    pub(super) fn find_hop_with_default_timeout(&self) -> Option<&SshHop> {
        let (ConnectionMethod::Ssh(hops), settings) =
            (&self.target.connection, &self.pool.settings)
        else {
            return None;
        };
        let is_default = |hop: &&SshHop| hop.connect_timeout == settings.connect_timeout;
        (hops.last().filter(is_default)).filter(|_| !settings.is_timeout_chosen)
    }

    pub(super) async fn carrier(&self) -> Result<TransportKind, LinkError> {
        let seen = self.attempts.load(Ordering::SeqCst);
        let mut state = self.state.lock().await;
        self.ensure_carrier(&mut state, seen).await
    }

    /// Runs a task in the agent; `sent` is dropped when it is on its way.
    pub(super) async fn run(
        &self,
        task: ModuleTask,
        blobs: Arc<dyn BlobSource>,
        sent: impl Send,
    ) -> Result<ModuleOutcome, LinkError> {
        let mut reply = None;
        let first = || {
            let (first, waits) = FirstTask::new(&task, &blobs)?;
            reply = Some(waits);
            Some(first)
        };
        let agent = self.agent_with(first).await?;
        match reply {
            Some(reply) => {
                drop(sent);
                agent.first(reply).await
            }
            None => agent.run(task, blobs, sent).await,
        }
    }

    pub(super) async fn agent(&self) -> Result<Arc<RemoteAgent>, LinkError> {
        self.agent_with(|| None).await
    }

    /// The agent. One that has to be started gets its `first` task with the command that starts it, which saves a round
    /// trip.
    async fn agent_with(
        &self,
        first: impl FnOnce() -> Option<FirstTask> + Send,
    ) -> Result<Arc<RemoteAgent>, LinkError> {
        let seen = self.attempts.load(Ordering::SeqCst);
        let mut state = self.state.lock().await;
        if let Some(agent) = state.agent.as_ref().filter(|agent| !agent.is_ended()) {
            return Ok(Arc::clone(agent));
        }
        let carrier = self.ensure_carrier(&mut state, seen).await?;
        let started = Box::pin(self.start_agent(&carrier, first)).await;
        self.attempts.fetch_add(1, Ordering::SeqCst);
        match started {
            Ok(agent) => {
                let agent = Arc::new(agent);
                state.agent = Some(Arc::clone(&agent));
                Ok(agent)
            }
            Err(error) => {
                state.failed = Some(error.clone());
                Err(error)
            }
        }
    }

    /// Ends connection and agent.
    pub(super) async fn close(&self) {
        let mut state = self.state.lock().await;
        if let Some(agent) = state.agent.take() {
            agent.end();
        }
        state.failed = None;
        if let Some(TransportKind::Ssh(ssh)) = state.carrier.take() {
            ssh.close().await;
        }
    }

    /// `seen`: how many attempts had ended when the caller began to wait. One that failed since then fails the caller
    /// too: fifty tasks that wait for a dead host wait once.
    async fn ensure_carrier(
        &self,
        state: &mut ConnectionState,
        seen: u64,
    ) -> Result<TransportKind, LinkError> {
        // The ssh program has no other connection than the agent's. After its end, the machine may be dead or another one.
        if matches!(state.carrier, Some(TransportKind::Program(_)))
            && state.agent.as_ref().is_some_and(|agent| agent.is_ended())
        {
            state.carrier = None;
        }
        if let Some(carrier) = state
            .carrier
            .as_ref()
            .filter(|carrier| !carrier.is_closed())
        {
            if let (Some(error), true) =
                (&state.failed, self.attempts.load(Ordering::SeqCst) != seen)
            {
                return Err(error.clone());
            }
            return Ok(carrier.clone());
        }
        if let (Some(error), true) = (&state.failed, self.attempts.load(Ordering::SeqCst) != seen) {
            return Err(error.clone());
        }
        state.agent = None;
        // Boxed, or the future of each call to each host would have room for a login.
        let result = self.pool.connect(&self.target, &self.silence).boxed().await;
        self.attempts.fetch_add(1, Ordering::SeqCst);
        state.failed = result.as_ref().err().cloned();
        state.carrier = result.as_ref().ok().cloned();
        result
    }

    fn config(&self, message: &str) -> LinkError {
        LinkError::Config {
            host: self.name().to_owned(),
            message: message.to_owned(),
            hints: Vec::new(),
        }
    }

    fn no_agent(&self, reason: String) -> LinkError {
        LinkError::Agent {
            host: self.name().to_owned(),
            reason,
            stderr: String::new(),
        }
    }

    async fn start_agent(
        &self,
        carrier: &TransportKind,
        first: impl FnOnce() -> Option<FirstTask> + Send,
    ) -> Result<RemoteAgent, LinkError> {
        let limit = self.pool.settings.bootstrap_timeout;
        if let TransportKind::Local = carrier {
            let Some(agent) = &self.pool.settings.local_agent else {
                return Err(self
                    .no_agent("no agent program is configured for connection: local".to_owned()));
            };
            let mut streams = RawStreams::from_process(process::local(self.name(), agent)?);
            return match bootstrap::boot(&mut streams.reader, &mut streams.writer, None, limit)
                .await
            {
                Ok(hello) => Ok(streams.start(self.name(), hello, None)),
                Err(fault) => Err(self.boot_error(fault, &streams, carrier)),
            };
        }
        let programs = self
            .pool
            .programs()
            .await
            .map_err(|reason| self.no_agent(reason))?;
        let handshakes = match carrier {
            TransportKind::Program(program) => {
                Some(self.pool.handshakes(program.handshake_queue()))
            }
            _ => None,
        };
        let _handshake = OptionFuture::from(handshakes.as_deref().map(Semaphore::acquire)).await;
        // Uploads to thousands of hosts at once would share one link, and all miss their time limit.
        let _turn = self.pool.logins.acquire().await;
        let first = first();
        let frame = first.as_ref().map_or(&[][..], FirstTask::frame);
        let (mut careful, mut skip) = (false, Vec::new());
        for _ in 0..BOOT_TRIES {
            let mut streams = self
                .open(
                    carrier,
                    &programs.command(careful, &skip, frame, self.target.remote_tmp.as_deref()),
                )
                .await?;
            let booted = bootstrap::boot(
                &mut streams.reader,
                &mut streams.writer,
                Some(&programs),
                limit,
            );
            match booted.await {
                Ok(hello) => return Ok(streams.start(self.name(), hello, first)),
                // What was there isn't what was sent once (a torn write, somebody's file): look closely.
                Err(
                    BootFault::Ended {
                        ran_in: Some(_), ..
                    }
                    | BootFault::Broken(_),
                ) if !careful => careful = true,
                // It looked executable and wasn't (SELinux, fapolicyd): try the next folder.
                Err(BootFault::Ended {
                    ran_in: Some(folder),
                    ..
                }) if matches!(streams.settled_status().await, Some(126 | 127))
                    && bootstrap::is_plain(&folder)
                    && !skip.contains(&folder) =>
                {
                    skip.push(folder);
                }
                Err(fault) => {
                    streams.settled_status().await;
                    return Err(self.boot_error(fault, &streams, carrier));
                }
            }
        }
        let tried = skip
            .into_iter()
            .map(|folder| (folder, "cannot execute here".to_owned()))
            .collect();
        Err(LinkError::NoExec {
            host: self.name().to_owned(),
            tried,
        })
    }

    async fn open(&self, carrier: &TransportKind, command: &str) -> Result<RawStreams, LinkError> {
        match carrier {
            TransportKind::Ssh(ssh) => Ok(RawStreams::of_pipe(
                ssh.start(command).await?,
                Arc::clone(ssh),
            )),
            TransportKind::Program(program) => {
                Ok(RawStreams::from_process(program.start(&[], command)?))
            }
            TransportKind::Local => Err(self.config("no connection method is configured")),
        }
    }

    fn boot_error(
        &self,
        fault: BootFault,
        streams: &RawStreams,
        carrier: &TransportKind,
    ) -> LinkError {
        let host = self.name().to_owned();
        let stderr = streams.exit.stderr();
        match fault {
            BootFault::UnsupportedArch(arch) => {
                let known = self
                    .pool
                    .settings
                    .agents
                    .architectures()
                    .map(str::to_owned)
                    .collect();
                LinkError::UnsupportedArch { host, arch, known }
            }
            BootFault::NoFolder(tried) => {
                let full = |(_, reason): &(String, String)| {
                    reason.contains("No space left") || reason.contains("quota exceeded")
                };
                if tried.iter().any(full) {
                    LinkError::NoSpace { host, tried }
                } else {
                    LinkError::NoExec { host, tried }
                }
            }
            BootFault::Ended {
                ran_in: Some(folder),
                said,
            } => {
                let status = streams
                    .exit
                    .status()
                    .map_or(String::new(), |s| format!(" with status {s}"));
                LinkError::Agent {
                    host,
                    reason: format!("it exited immediately{status} in {folder} {said}"),
                    stderr,
                }
            }
            BootFault::Ended { said, .. } => match carrier {
                TransportKind::Program(program) if streams.exit.status() == Some(255) => {
                    program.note_failure(&stderr)
                }
                TransportKind::Ssh(ssh) if ssh.is_closed() => LinkError::Lost {
                    host,
                    doing: "starting the agent".to_owned(),
                    reason: ssh.reason(),
                },
                TransportKind::Local => LinkError::Agent {
                    host,
                    reason: format!("it exited before the handshake {said}"),
                    stderr,
                },
                _ => LinkError::NotShell {
                    host,
                    output: [said, stderr].join(" ").trim().to_owned(),
                },
            },
            BootFault::Silent { said } => {
                let limit = self.pool.settings.bootstrap_timeout.as_secs_f64();
                LinkError::Agent {
                    host,
                    reason: format!("the host sent nothing for {limit} s {said}"),
                    stderr,
                }
            }
            BootFault::Broken(reason) => LinkError::Agent {
                host,
                reason,
                stderr,
            },
        }
    }
}

/// The streams of a command that should become an agent.
struct RawStreams {
    reader: Box<dyn AsyncRead + Send + Unpin>,
    writer: Box<dyn AsyncWrite + Send + Unpin>,
    exit: ChannelExit,
    child: Option<process::KeepAlive>,
    ssh: Option<Arc<SshSession>>,
}

impl RawStreams {
    fn from_process(process: process::ChildProcess) -> Self {
        Self {
            reader: Box::new(process.reader),
            writer: Box::new(process.writer),
            exit: process.exit,
            child: Some(process.child),
            ssh: None,
        }
    }

    fn of_pipe(pipe: ChannelPipe, ssh: Arc<SshSession>) -> Self {
        Self {
            reader: Box::new(pipe.reader),
            writer: pipe.writer,
            exit: pipe.exit,
            child: None,
            ssh: Some(ssh),
        }
    }

    /// The exit status, which comes a moment after the end of the stream, as the last words on standard error do.
    async fn settled_status(&mut self) -> Option<u32> {
        let exit = self.exit.clone();
        let child = &mut self.child;
        let settle = async {
            if let Some(child) = child
                && let Ok(status) = child.wait().await
            {
                exit.set_status(u32::try_from(status.code().unwrap_or(1)).unwrap_or(1));
                child.wait_stderr().await;
            }
            while exit.status().is_none() {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        };
        // A connection that broke gives none.
        drop(timeout(Duration::from_millis(500), settle).await);
        self.exit.status()
    }

    fn start(
        mut self,
        host: &str,
        (decoder, hello): (host::wire::FrameDecoder, host::wire::AgentHello),
        first: Option<FirstTask>,
    ) -> RemoteAgent {
        if let Some(child) = &mut self.child {
            child.remove_login_files();
        }
        let keep: Box<dyn Any + Send> = Box::new(self.child);
        RemoteAgent::start(
            host,
            AgentStreams {
                reader: self.reader,
                writer: self.writer,
                decoder,
                hello,
                exit: self.exit,
                keep,
                ssh: self.ssh,
            },
            first,
        )
    }
}
