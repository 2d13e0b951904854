//! Reaches a host with our own SSH or with the ssh program, and goes from the first to the second where that can do more.

use super::{SharedPool, login_name};
use crate::error::LinkError;
use crate::host_connection::TransportKind;
use crate::host_key::{self, HostKey};
use crate::ssh::{self, SilenceFlag, SshSession, lock};
use crate::ssh_program::ProgramSession;
use crate::target::{ConnectionMethod, ConnectionTarget, SshHop, SshProgram};
use std::sync::Arc;

impl SharedPool {
    /// Connects to a host and logs in.
    pub(crate) async fn connect(
        &self,
        target: &ConnectionTarget,
        silence: &SilenceFlag,
    ) -> Result<TransportKind, LinkError> {
        let host = &target.name;
        match &target.connection {
            ConnectionMethod::Local => Ok(TransportKind::Local),
            ConnectionMethod::Program(program) => self.connect_program(host, program).await,
            ConnectionMethod::Ssh(hops) => {
                let own = async {
                    let (last, via) = self.reach_last_hop(host, hops).await?;
                    // The agent's program is read and hashed while the host shakes hands.
                    let connecting = self.hop(host, host, last, via, Some(silence));
                    let (ssh, _) = tokio::join!(connecting, self.programs());
                    Ok(TransportKind::Ssh(Arc::new(ssh?)))
                };
                self.fall_back(target, hops, own.await, |program| {
                    self.connect_program(host, program)
                })
                .await
            }
        }
    }

    /// Returns the key that a host presents.
    pub(super) async fn scan(&self, target: &ConnectionTarget) -> Result<HostKey, LinkError> {
        let host = &target.name;
        match &target.connection {
            ConnectionMethod::Local => Err(host_key::config(
                host,
                "it has a local connection, and no host key",
            )),
            ConnectionMethod::Program(program) => self.scan_by_program(host, program).await,
            ConnectionMethod::Ssh(hops) => {
                let own = async {
                    let (last, via) = self.reach_last_hop(host, hops).await?;
                    let mut inspector = self.inspector(host, last)?;
                    inspector.scan = true;
                    ssh::scan(host, last, via, inspector).await
                };
                self.fall_back(target, hops, own.await, |program| {
                    self.scan_by_program(host, program)
                })
                .await
            }
        }
    }

    /// Returns the host's own hop, and the connection to its bastion.
    async fn reach_last_hop<'a>(
        &self,
        host: &str,
        hops: &'a [SshHop],
    ) -> Result<(&'a SshHop, Option<Arc<SshSession>>), LinkError> {
        let Some((last, before)) = hops.split_last() else {
            return Err(host_key::config(host, "no SSH address is configured"));
        };
        Ok((last, self.bastion(host, before).await?))
    }

    /// Repeats with the ssh program what our own SSH could not do for want of a login. If ssh is missing or can't log in either, our
    /// error stands, because it says more.
    async fn fall_back<'a, T, F: Future<Output = Result<T, LinkError>>>(
        &self,
        target: &'a ConnectionTarget,
        hops: &[SshHop],
        own: Result<T, LinkError>,
        by_program: impl FnOnce(&'a SshProgram) -> F,
    ) -> Result<T, LinkError> {
        let Err(refusal) = own else { return own };
        let LinkError::AuthFailed { offered, .. } = refusal.without_bastion() else {
            return Err(refusal);
        };
        if !hops
            .iter()
            .any(|hop| hop.auth.can_program_do_more(offered, &self.keys))
        {
            return Err(refusal);
        }

        if let Some(program) = &target.fallback {
            let result = Box::pin(by_program(program)).await;
            let cause = result.as_ref().err().map(LinkError::without_bastion);
            if !matches!(
                cause,
                Some(LinkError::AuthFailed { .. } | LinkError::Config { .. })
            ) {
                return result;
            }
        }
        // The next attempt begins with our own SSH again: the key may be authorized by then.
        let mut left = lock(&self.left_to_program);
        for hop in hops {
            left.remove(&login_name(hop));
        }
        Err(refusal)
    }

    async fn connect_program(
        &self,
        host: &str,
        program: &SshProgram,
    ) -> Result<TransportKind, LinkError> {
        let session = {
            let _attempt = self.questions.begin_attempt();
            let _permit = self.sockets.acquire().await;
            ProgramSession::configure(host, program, &self.settings).await?
        };
        let attempt = || async {
            let _attempt = self.questions.begin_attempt();
            let _permit = self.sockets.acquire().await;
            let handshakes = self.handshakes(session.handshake_queue());
            let _handshake = handshakes.acquire().await;
            let inspector = self.inspector(host, session.hop())?;
            session
                .clone()
                .connect(inspector, &self.keys, &self.settings)
                .await
        };
        let connected = self
            .ask_about_unknown_key(host, session.hop(), attempt)
            .await?;
        Ok(TransportKind::Program(Arc::new(connected)))
    }

    async fn scan_by_program(
        &self,
        host: &str,
        program: &SshProgram,
    ) -> Result<HostKey, LinkError> {
        let session = ProgramSession::configure(host, program, &self.settings).await?;
        session.scan(&self.inspector(host, session.hop())?).await
    }
}
