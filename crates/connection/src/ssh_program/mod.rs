//! The ssh program, where our own SSH can't do what was asked for. Each command is a process and a login of its own.
//!
//! ssh checks host keys that are known. Any other key is fetched, and gets the same [`HostKeyInspector`] as with our own SSH.

mod errors;
mod login_files;

pub(super) use errors::proxy_error;
pub(super) use login_files::LoginFiles;

use super::algorithms::host_key_algorithms;
use super::error::LinkError;
use super::host_key::{HostKey, HostKeyInspector, HostKeyVerdict};
use super::keys::KeyRing;
use super::pool::ExecOutput;
use super::process::{self, ChildProcess};
use super::resolve::apply_effective_config;
use super::settings::{ConnectionSettings, HostKeyPolicy};
use super::ssh;
use super::target::{SshHop, SshProgram};
use errors::{extract_part, ssh_error};
use login_files::{AskPassAnswer, PASSPHRASE_QUESTION};
use russh::keys::PublicKey;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::process::Command;

/// ssh's exit code for its own failures.
const SSH_FAILED: i32 = 255;

/// With these, only the file of `UserKnownHostsFile` decides about the host key, and no shared connection avoids the check.
const ONE_FILE_OPTIONS: [&str; 7] = [
    "GlobalKnownHostsFile=/dev/null",
    "ControlPath=none",
    "CheckHostIP=no",
    "HashKnownHosts=no",
    "UpdateHostKeys=no",
    "VerifyHostKeyDNS=no",
    "NoHostAuthenticationForLocalhost=no",
];

/// How the ssh program is called for one host.
#[derive(Clone)]
pub(super) struct ProgramSession {
    host: String,
    program: SshProgram,
    /// Older versions of ssh refuse that keyword, so it is switched off only where it is set.
    has_known_hosts_command: bool,
    /// A line of known_hosts with the only key that is accepted. `None`: ssh reads its usual files.
    only_key: Option<String>,
    answer: Option<AskPassAnswer>,
    /// For a call that only logs in.
    login_limit: Duration,
    has_failed: Arc<AtomicBool>,
}

impl ProgramSession {
    /// Asks ssh for the host's configuration. Nothing is sent to the host.
    pub(super) async fn configure(
        host: &str,
        program: &SshProgram,
        settings: &ConnectionSettings,
    ) -> Result<Self, LinkError> {
        let mut session = Self {
            host: host.to_owned(),
            program: program.clone(),
            has_known_hosts_command: false,
            only_key: None,
            answer: None,
            login_limit: program.hop.connect_timeout + settings.auth_timeout,
            has_failed: Arc::default(),
        };
        let process = session.spawn_ssh(&["-G".to_owned()], None, None)?;
        let output = session.finish_in_time(process).await?;

        let printed = String::from_utf8_lossy(&output.stdout);
        apply_effective_config(&mut session.program.hop, &printed, settings);
        session.has_known_hosts_command = printed.contains("\nknownhostscommand ");
        session.answer = program
            .hop
            .auth
            .password
            .clone()
            .map(AskPassAnswer::Password);
        Ok(session)
    }

    pub(super) fn hop(&self) -> &SshHop {
        &self.program.hop
    }

    pub(super) fn handshake_queue(&self) -> &str {
        &self.program.handshake_queue
    }

    /// Returns true after ssh has failed: the next call may meet another machine.
    pub(super) fn is_closed(&self) -> bool {
        self.has_failed.load(Ordering::Relaxed)
    }

    /// Checks the host key, and logs in once.
    pub(super) async fn connect(
        mut self,
        inspector: HostKeyInspector,
        keys: &Arc<KeyRing>,
        settings: &ConnectionSettings,
    ) -> Result<Self, LinkError> {
        let mut refusal = None;
        if inspector.pinned.is_none() && !inspector.rules.replace {
            match self.log_in(keys, settings).await {
                Err(
                    error @ (LinkError::UnknownHostKey { .. } | LinkError::HostKeyChanged { .. }),
                ) => refusal = Some(error),
                result => return result.map(|()| self),
            }
        }

        let (line, key) = match self.fetch_key(&inspector).await {
            Ok(fetched) => fetched,
            Err(error) => return Err(refusal.unwrap_or(error)),
        };
        // ssh may have a reason that our files don't show, such as a KnownHostsCommand. Its refusal stands then.
        match (refusal, inspector.describe_key(&key).verdict) {
            (Some(error), HostKeyVerdict::Known)
            | (Some(error @ LinkError::HostKeyChanged { .. }), HostKeyVerdict::Unknown) => {
                return Err(error);
            }
            _ => inspector.admit_key(key).await?,
        }

        self.only_key = Some(line);
        self.log_in(keys, settings).await?;
        Ok(self)
    }

    /// Returns the key that the host presents. Nothing is trusted or logged in to.
    pub(super) async fn scan(&self, inspector: &HostKeyInspector) -> Result<HostKey, LinkError> {
        let (_, key) = self.fetch_key(inspector).await?;
        Ok(inspector.describe_key(&key))
    }

    /// Lets ssh write the host's key into an empty file. Returns that line, and the key in it.
    async fn fetch_key(
        &self,
        inspector: &HostKeyInspector,
    ) -> Result<(String, PublicKey), LinkError> {
        let files = LoginFiles::new().map_err(|error| self.start_error(&error))?;
        let mut options = self.one_file_options(&files);
        let without_login = [
            "StrictHostKeyChecking=no",
            "BatchMode=yes",
            "PreferredAuthentications=none",
            "LogLevel=INFO",
        ];
        options.extend(without_login.map(str::to_owned));
        if let Some(algorithms) =
            host_key_algorithms(&self.hop().algorithms, &inspector.known, &inspector.names)
        {
            let names: Vec<_> = algorithms.iter().map(ToString::to_string).collect();
            options.push(format!("HostKeyAlgorithms={}", names.join(",")));
        }
        let process = self.spawn_ssh(&as_arguments(options), Some("exit"), None)?;
        let output = self.finish_in_time(process).await?;

        let line = std::fs::read_to_string(files.known_hosts()).unwrap_or_default();
        let key = line.trim().split_once(' ');
        match key.and_then(|(_, key)| PublicKey::from_openssh(key).ok()) {
            Some(key) => Ok((line, key)),
            None => Err(self.note_failure(&String::from_utf8_lossy(&output.stderr))),
        }
    }

    /// Logs in. If that takes a key with a passphrase, the person is asked for it, once for all hosts.
    async fn log_in(
        &mut self,
        keys: &Arc<KeyRing>,
        settings: &ConnectionSettings,
    ) -> Result<(), LinkError> {
        let Some(said) = self.try_login().await? else {
            return Ok(());
        };
        let error = ssh_error(&self.host, &self.program, &said);
        let may_ask = self.answer.is_none() && settings.prompt.is_interactive();
        if !may_ask || !matches!(error, LinkError::AuthFailed { .. }) {
            return Err(error);
        }

        self.answer = Some(AskPassAnswer::Passphrase(None));
        let said = self.try_login().await?.unwrap_or_default();
        let Some(path) = extract_part(&said, PASSPHRASE_QUESTION, "': ").map(Path::new) else {
            return Err(error);
        };
        let key = keys.load_in_thread(path, &settings.prompt).await;
        let key = key.map_err(|fault| fault.into_error(&self.host, path))?;

        self.answer = Some(AskPassAnswer::Passphrase(key.passphrase));
        match self.try_login().await? {
            None => Ok(()),
            Some(said) => Err(ssh_error(&self.host, &self.program, &said)),
        }
    }

    /// Returns what ssh printed if it has failed, and `None` if it has logged in.
    async fn try_login(&self) -> Result<Option<String>, LinkError> {
        let process = self.start(&["-o", "LogLevel=INFO"], "exit")?;
        let output = self.finish_in_time(process).await?;
        let said = String::from_utf8_lossy(&output.stderr);
        // With StrictHostKeyChecking=no, ssh only warns of a revoked key.
        if said.contains("WARNING: REVOKED HOST KEY DETECTED") {
            return Ok(Some("Host key verification failed.".to_owned()));
        }
        Ok((output.rc == SSH_FAILED).then(|| said.into_owned()))
    }

    /// Starts `ssh FLAGS … DESTINATION REMOTE`.
    pub(super) fn start(&self, flags: &[&str], remote: &str) -> Result<ChildProcess, LinkError> {
        let failed = |error: io::Error| self.start_error(&error);
        let needs_files = self.only_key.is_some() || self.answer.is_some();
        let files = needs_files
            .then(LoginFiles::new)
            .transpose()
            .map_err(failed)?;

        let mut options = Vec::new();
        let mut policy = self.hop().host_key.policy;
        if let (Some(line), Some(files)) = (&self.only_key, &files) {
            std::fs::write(files.known_hosts(), line).map_err(failed)?;
            options = self.one_file_options(files);
            policy = HostKeyPolicy::Strict;
        }
        let checking = match policy {
            // We ask, so that one question covers all hosts.
            HostKeyPolicy::Strict | HostKeyPolicy::Ask => "yes",
            HostKeyPolicy::AcceptNew => "accept-new",
            HostKeyPolicy::Off => "no",
        };
        options.push(format!("StrictHostKeyChecking={checking}"));

        // A second question would find nobody who answers.
        let questions: &[&str] = match self.answer {
            None => &["BatchMode=yes"],
            Some(AskPassAnswer::Password(_)) => &["NumberOfPasswordPrompts=1"],
            Some(AskPassAnswer::Passphrase(_)) => &[
                "NumberOfPasswordPrompts=1",
                "PasswordAuthentication=no",
                "KbdInteractiveAuthentication=no",
            ],
        };
        options.extend(questions.iter().map(ToString::to_string));
        let mut first: Vec<String> = flags.iter().map(ToString::to_string).collect();
        first.extend(as_arguments(options));
        self.spawn_ssh(&first, Some(remote), files)
    }

    /// Runs a command line to its end.
    pub(super) async fn exec(
        &self,
        command: &str,
        stdin: Option<&[u8]>,
    ) -> Result<ExecOutput, LinkError> {
        let output = self.finish(self.start(&[], command)?, stdin).await?;
        // 255 is ssh's own, unless the command says it too: then it has said something, or nothing at all.
        let said = String::from_utf8_lossy(&output.stderr);
        if output.rc == SSH_FAILED && output.stdout.is_empty() && !said.trim().is_empty() {
            return Err(self.note_failure(&said));
        }
        Ok(output)
    }

    /// Closes the session, and returns the error for what ssh printed.
    pub(super) fn note_failure(&self, said: &str) -> LinkError {
        self.has_failed.store(true, Ordering::Relaxed);
        ssh_error(&self.host, &self.program, said.trim())
    }

    fn one_file_options(&self, files: &LoginFiles) -> Vec<String> {
        let mut options = ONE_FILE_OPTIONS.map(str::to_owned).to_vec();
        options.push(format!(
            "UserKnownHostsFile={}",
            files.known_hosts().display()
        ));
        if self.has_known_hosts_command {
            options.push("KnownHostsCommand=none".to_owned());
        }
        options
    }

    /// Starts ssh with `first` before all other arguments, because the first value of an option wins.
    fn spawn_ssh(
        &self,
        first: &[String],
        remote: Option<&str>,
        files: Option<LoginFiles>,
    ) -> Result<ChildProcess, LinkError> {
        let failed = |error: io::Error| self.start_error(&error);
        let mut command = Command::new(&self.program.ssh);
        command.args(first).args(&self.program.args).args(remote);
        // Neither it nor the ssh for a bastion owns the terminal, so a question there would stop them.
        command.env("SSH_ASKPASS_REQUIRE", "force");
        if let (Some(answer), Some(files)) = (&self.answer, &files) {
            let script = files.write_ask_pass(answer).map_err(failed)?;
            command.env("SSH_ASKPASS", script).env("DISPLAY", ":0");
        }
        process::spawn(command, files).map_err(failed)
    }

    async fn finish(
        &self,
        process: ChildProcess,
        stdin: Option<&[u8]>,
    ) -> Result<ExecOutput, LinkError> {
        process::exec(process, stdin)
            .await
            .map_err(|error| LinkError::Lost {
                host: self.host.clone(),
                doing: "running a command".to_owned(),
                reason: error.to_string(),
            })
    }

    async fn finish_in_time(&self, process: ChildProcess) -> Result<ExecOutput, LinkError> {
        let finishing = tokio::time::timeout(self.login_limit, self.finish(process, None));
        finishing.await.map_err(|_| LinkError::Timeout {
            host: self.host.clone(),
            address: ssh::address(self.hop()),
            limit: self.login_limit,
        })?
    }

    fn start_error(&self, error: &io::Error) -> LinkError {
        LinkError::Config {
            host: self.host.clone(),
            message: format!(
                "{} is needed for {}: {error}",
                self.program.ssh.display(),
                self.program.because
            ),
            hints: vec![
                "install openssh-client, or use only options that the built-in SSH client supports"
                    .to_owned(),
            ],
        }
    }
}

fn as_arguments(options: Vec<String>) -> Vec<String> {
    options
        .into_iter()
        .flat_map(|option| ["-o".to_owned(), option])
        .collect()
}
