//! A ProxyCommand as the stream under our own SSH.

use super::error::LinkError;
use super::pool::HostTunnel;
use super::process::{self, KeepAlive};
use super::ssh::{self, ChannelExit};
use super::ssh_program::proxy_error;
use super::target::{ProxyCommand, SshHop};
use std::time::Duration;
use tokio::process::{Child, Command};
use tokio::time::timeout;

/// How long a command may take to end after its output has.
const LAST_WORDS: Duration = Duration::from_secs(1);

/// A ProxyCommand that runs. Dropping it ends the command and its children.
pub(super) struct ProxyProcess {
    child: KeepAlive,
    exit: ChannelExit,
    /// Some relays keep running after the end of their input. `None`: the command has ended at once.
    _guard: Option<Child>,
}

impl ProxyProcess {
    pub(super) fn start(host: &str, proxy: &ProxyCommand) -> Result<(Self, HostTunnel), LinkError> {
        let mut command = Command::new(&proxy.shell);
        // With `exec`, as ssh runs it: no shell keeps the streams open after the command has ended.
        command.arg("-c").arg(format!("exec {}", proxy.line));
        // It doesn't own the terminal, so a question of ssh there would stop it.
        command.env("SSH_ASKPASS_REQUIRE", "force");

        let process = process::spawn(command, None)
            .map_err(|error| start_error(host, &format!("{}: {error}", proxy.shell.display())))?;
        let stream = Box::new(tokio::io::join(process.reader, process.writer));
        let running = Self {
            _guard: process.child.guard_group().ok(),
            child: process.child,
            exit: process.exit,
        };
        Ok((running, stream))
    }

    /// Says why the command has ended its output before the host sent anything.
    pub(super) async fn explain_end(&mut self, host: &str, hop: &SshHop) -> LinkError {
        let status = timeout(LAST_WORDS, self.child.wait()).await;
        self.child.wait_stderr().await;
        let said = self.exit.stderr();
        match status.ok().and_then(|status| status.ok()?.code()) {
            // The shell's codes for a program that is missing or not executable. That says nothing about the host.
            Some(126 | 127) => start_error(host, said.lines().last().unwrap_or_default()),
            _ => proxy_error(host, ssh::address(hop), &said),
        }
    }
}

fn start_error(host: &str, reason: &str) -> LinkError {
    LinkError::Config {
        host: host.to_owned(),
        message: format!("its ProxyCommand can't be started: {reason}"),
        hints: vec![
            "install that program on the controller, or reach the bastion with ProxyJump"
                .to_owned(),
        ],
    }
}
