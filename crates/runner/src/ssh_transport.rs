//! Runs tasks on hosts over SSH connections.

use super::connection_words::connection_words;
use super::profile::{HostActivity, RunProfile};
use super::run_state::lock;
use super::transport::{
    BlobsByName, HostTarget, HostTransport, HostTunnel, RawOutput, TransportError,
};
use futures::future::BoxFuture;
use kopsrun_connection::{ConnectionPool, ConnectionTarget, HostLink, LinkError};
use std::collections::HashMap;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

/// The links of a pool. How a host is reached is worked out once for each set of its variables.
pub struct SshTransport {
    pool: ConnectionPool,
    links: Mutex<HashMap<HostTarget, HostLink>>,
    profile: Option<Arc<RunProfile>>,
}

impl SshTransport {
    pub fn new(pool: ConnectionPool) -> Self {
        Self {
            pool,
            links: Mutex::default(),
            profile: None,
        }
    }

    /// Notes there how long hosts took to be reached, to start their agents, and to do what they were told.
    #[must_use]
    pub fn with_profile(self, profile: Option<Arc<RunProfile>>) -> Self {
        Self { profile, ..self }
    }

    /// The link, whether or not it is connected.
    fn link_of(&self, at: &HostTarget) -> Result<HostLink, LinkError> {
        if let Some(link) = lock(&self.links).get(at) {
            return Ok(link.clone());
        }
        let variable = |name: &str| {
            if name == "ansible_connection" {
                return Some(at.connection.clone());
            }
            at.vars
                .iter()
                .find(|(known, _)| known == name)
                .map(|(_, value)| value.clone())
        };
        let target = ConnectionTarget::resolve(&at.name, &variable, self.pool.settings())?;
        let link = self.pool.lazy_link(&target);
        lock(&self.links).insert(at.clone(), link.clone());
        Ok(link)
    }

    async fn link(&self, at: &HostTarget) -> Result<HostLink, LinkError> {
        let link = self.link_of(at)?;
        let begun = Instant::now();
        link.connect().await?;
        if let Some(profile) = &self.profile {
            profile.note(HostActivity::Connect, &at.name, "", begun, Duration::ZERO);
        }
        Ok(link)
    }

    /// The agent's start, on its own; without a profile it happens with the first task.
    async fn start(&self, at: &HostTarget, link: &HostLink) -> Result<(), LinkError> {
        if let Some(profile) = &self.profile {
            let begun = Instant::now();
            link.agent_info().await?;
            profile.note(HostActivity::Agent, &at.name, "", begun, Duration::ZERO);
        }
        Ok(())
    }

    fn remote(&self, at: &HostTarget, begun: Instant, own: Duration) {
        if let Some(profile) = &self.profile {
            profile.note(HostActivity::Remote, &at.name, "", begun, own);
        }
    }
}

#[expect(clippy::needless_pass_by_value, reason = "called by map_err")]
fn transport_error(error: LinkError) -> TransportError {
    TransportError {
        reachable: matches!(
            error,
            LinkError::NoSudo { .. } | LinkError::SudoPassword { .. } | LinkError::Content { .. }
        ),
        words: connection_words(&error),
        hints: error.advice(),
        message: error.to_string(),
    }
}

impl HostTransport for SshTransport {
    fn run<'a>(
        &'a self,
        at: &'a HostTarget,
        task: host::ModuleTask,
        blobs: BlobsByName,
    ) -> BoxFuture<'a, Result<host::ModuleOutcome, TransportError>> {
        self.send(at, task, blobs, Box::new(()))
    }

    fn send<'a>(
        &'a self,
        at: &'a HostTarget,
        task: host::ModuleTask,
        blobs: BlobsByName,
        sent: Box<dyn Send>,
    ) -> BoxFuture<'a, Result<host::ModuleOutcome, TransportError>> {
        Box::pin(async move {
            let link = self.link(at).await.map_err(transport_error)?;
            self.start(at, &link).await.map_err(transport_error)?;
            let begun = Instant::now();
            let result = link.send(task, blobs, sent).await.map_err(transport_error);
            let took = result.as_ref().map_or(0, |outcome| outcome.micros);
            self.remote(at, begun, Duration::from_micros(took));
            let mut outcome = result?;
            outcome.add_lines();
            Ok(outcome)
        })
    }

    fn fetch<'a>(
        &'a self,
        at: &'a HostTarget,
        task: host::ModuleTask,
        into: PathBuf,
    ) -> BoxFuture<'a, Result<host::ModuleOutcome, TransportError>> {
        Box::pin(async move {
            let link = self.link(at).await.map_err(transport_error)?;
            let here = |error: std::io::Error| TransportError {
                message: format!("{} can't be written: {error}", into.display()),
                words: None,
                hints: Vec::new(),
                reachable: true,
            };
            let mut file = tokio::fs::OpenOptions::new()
                .write(true)
                .create(true)
                .truncate(true)
                .mode(0o600)
                .open(&into)
                .await
                .map_err(here)?;
            self.start(at, &link).await.map_err(transport_error)?;
            let begun = Instant::now();
            let outcome = link.fetch(task, &mut file).await.map_err(transport_error)?;
            self.remote(at, begun, Duration::from_micros(outcome.micros));
            tokio::io::AsyncWriteExt::flush(&mut file)
                .await
                .map_err(here)?;
            file.sync_all().await.map_err(here)?;
            Ok(outcome)
        })
    }

    fn exec<'a>(
        &'a self,
        at: &'a HostTarget,
        command: String,
        stdin: Option<Vec<u8>>,
    ) -> BoxFuture<'a, Result<RawOutput, TransportError>> {
        Box::pin(async move {
            let link = self.link(at).await.map_err(transport_error)?;
            let begun = Instant::now();
            let output = link
                .exec(&command, stdin.as_deref())
                .await
                .map_err(transport_error)?;
            self.remote(at, begun, Duration::ZERO);
            Ok(RawOutput {
                rc: output.rc,
                stdout: output.stdout,
                stderr: output.stderr,
            })
        })
    }

    fn check_connection<'a>(
        &'a self,
        at: &'a HostTarget,
        within: Option<Duration>,
    ) -> BoxFuture<'a, Result<(), TransportError>> {
        Box::pin(async move {
            let linked = async {
                let link = self.link(at).await?;
                // A connection isn't yet a host that works: the agent has to answer.
                let ping = host::ModuleTask {
                    module: "ping".to_owned(),
                    ..host::ModuleTask::default()
                };
                link.run(ping, ()).await.map(drop)
            };
            let Some(within) = within else {
                return linked.await.map_err(transport_error);
            };
            match tokio::time::timeout(within, linked).await {
                Ok(found) => found.map_err(transport_error),
                Err(_) => Err(TransportError {
                    message: format!(
                        "{} didn't answer within {} seconds",
                        at.name,
                        within.as_secs()
                    ),
                    words: None,
                    hints: Vec::new(),
                    reachable: false,
                }),
            }
        })
    }

    fn dial<'a>(
        &'a self,
        at: &'a HostTarget,
        address: &'a str,
        port: u16,
    ) -> BoxFuture<'a, Result<HostTunnel, TransportError>> {
        Box::pin(async move {
            let link = self.link(at).await.map_err(transport_error)?;
            link.tunnel(address, port).await.map_err(transport_error)
        })
    }

    fn reset<'a>(&'a self, at: &'a HostTarget) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            if let Ok(link) = self.link(at).await {
                link.close().await;
            }
        })
    }
}
