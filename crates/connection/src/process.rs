//! Child processes: the agent of `connection: local`, the ssh program, and a ProxyCommand.

use super::error::LinkError;
use super::pool::{ExecOutput, HostTunnel};
use super::settings::LocalAgent;
use super::ssh::ChannelExit;
use super::ssh_program::LoginFiles;
use std::io;
use std::os::unix::process::ExitStatusExt;
use std::pin::Pin;
use std::process::{ExitStatus, Stdio};
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, ReadBuf};
use tokio::process::{Child, ChildStdin, ChildStdout, Command};

/// How long the end of standard error may take after that of the child.
const STDERR: Duration = Duration::from_secs(1);

/// A child and its streams; dropping it ends the child.
pub(super) struct ChildProcess {
    pub reader: ChildStdout,
    pub writer: ChildStdin,
    pub exit: ChannelExit,
    pub child: KeepAlive,
}

/// What must live as long as the child's streams are used.
pub(super) struct KeepAlive {
    child: Child,
    /// Ends when standard error was read to its end.
    said: tokio::task::JoinHandle<()>,
    login_files: Option<LoginFiles>,
}

impl KeepAlive {
    pub(super) async fn wait(&mut self) -> io::Result<ExitStatus> {
        self.child.wait().await
    }

    /// Removes the files that ssh needed until it had logged in.
    pub(super) fn remove_login_files(&mut self) {
        self.login_files = None;
    }

    /// Starts a process that ends the child's whole process group when it is dropped, and also when kopsrun is killed.
    pub(super) fn guard_group(&self) -> io::Result<Child> {
        let group = self.child.id().and_then(|id| i32::try_from(id).ok());
        Command::new("/bin/sh")
            .args(["-c", "read -r line; kill 0"])
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .process_group(group.ok_or(io::ErrorKind::NotFound)?)
            .spawn()
    }

    /// Waits for the end of standard error, which may come after that of the child. A process that was left behind may
    /// hold it open for ever, so this has an end of its own.
    pub(super) async fn wait_stderr(&mut self) {
        if !self.said.is_finished() {
            drop(tokio::time::timeout(STDERR, &mut self.said).await);
        }
    }
}

/// Starts a child whose standard error is kept for messages.
pub(super) fn spawn(
    mut command: Command,
    login_files: Option<LoginFiles>,
) -> io::Result<ChildProcess> {
    let mut child = command
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .kill_on_drop(true)
        // Ctrl-C at the terminal is for kopsrun, which ends its tasks in order.
        .process_group(0)
        .spawn()?;
    let missing = || io::Error::other("the child process has no standard streams");
    let reader = child.stdout.take().ok_or_else(missing)?;
    let writer = child.stdin.take().ok_or_else(missing)?;
    let mut errors = child.stderr.take().ok_or_else(missing)?;
    let exit = ChannelExit::default();
    let kept = exit.clone();
    let said = tokio::spawn(async move {
        let mut buffer = [0; 4096];
        while let Ok(count @ 1..) = errors.read(&mut buffer).await {
            kept.add_stderr(&buffer[..count]);
        }
    });
    Ok(ChildProcess {
        reader,
        writer,
        exit,
        child: KeepAlive {
            child,
            said,
            login_files,
        },
    })
}

pub(super) fn local(host: &str, agent: &LocalAgent) -> Result<ChildProcess, LinkError> {
    let mut command = Command::new(&agent.program);
    command.args(&agent.args);
    spawn(command, None).map_err(|error| LinkError::Agent {
        host: host.to_owned(),
        reason: format!("{}: {error}", agent.program.display()),
        stderr: String::new(),
    })
}

/// Runs a command to its end.
pub(super) async fn exec(
    mut process: ChildProcess,
    stdin: Option<&[u8]>,
) -> io::Result<ExecOutput> {
    let send = async {
        if let Some(stdin) = stdin {
            // A command may end without reading.
            drop(process.writer.write_all(stdin).await);
        }
        drop(process.writer.shutdown().await);
        drop(process.writer);
    };
    let mut stdout = Vec::new();
    let mut reader = process.reader.take(ExecOutput::MOST as u64 + 1);
    let receive = reader.read_to_end(&mut stdout);
    let ((), received) = tokio::join!(send, receive);
    ExecOutput::check_size(received?)?;
    let status = process.child.wait().await?;
    process.child.wait_stderr().await;
    let rc = status
        .code()
        .unwrap_or_else(|| 128 + status.signal().unwrap_or(0));
    Ok(ExecOutput {
        rc,
        stdout,
        stderr: process.exit.stderr().into_bytes(),
    })
}

/// Runs a command line on this machine.
pub(super) async fn exec_local(
    host: &str,
    line: &str,
    stdin: Option<&[u8]>,
) -> Result<ExecOutput, LinkError> {
    let mut command = Command::new("/bin/sh");
    command.arg("-c").arg(line);
    let failed = |error: io::Error| LinkError::Lost {
        host: host.to_owned(),
        doing: "running a command".to_owned(),
        reason: error.to_string(),
    };
    exec(spawn(command, None).map_err(failed)?, stdin)
        .await
        .map_err(failed)
}

/// A child's streams as a socket (`ssh -s`).
struct ChildStream(ChildProcess);

pub(super) fn tunnel(process: ChildProcess) -> HostTunnel {
    Box::new(ChildStream(process))
}

impl AsyncRead for ChildStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0.reader).poll_read(cx, buf)
    }
}

impl AsyncWrite for ChildStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0.writer).poll_write(cx, buf)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0.writer).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0.writer).poll_shutdown(cx)
    }
}
