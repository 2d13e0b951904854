//! The single tokio runtime of a command, and the signals that stop the command.

use super::context::CommandContext;
use super::failure::{CliFailure, ExitKind};
use super::resource_limits;
use std::io::{self, Read, Write};
use std::sync::OnceLock;
use std::time::Duration;
use tokio::runtime::{Builder, Runtime};
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

/// The variable in which a parent process announces that it closes the standard input of its
/// children to stop them. The value is the parent's process ID, because a child's own children
/// inherit the variable and may need to read their input.
pub(crate) const SUPERVISED: &str = "KOPSRUN_SUPERVISED";

/// The runtime that the first [`block_on`] starts and later calls reuse. A connection works only
/// as long as the runtime that opened it is running.
#[derive(Default)]
pub(super) struct CommandRuntime(OnceLock<Runtime>);

impl CommandRuntime {
    fn get_or_start(&self) -> io::Result<&Runtime> {
        if let Some(runtime) = self.0.get() {
            return Ok(runtime);
        }
        resource_limits::open_many_files();
        let runtime = Builder::new_multi_thread().enable_all().build()?;
        Ok(self.0.get_or_init(|| runtime))
    }
}

impl Drop for CommandRuntime {
    fn drop(&mut self) {
        // Connections that don't close must not keep the command from exiting.
        if let Some(runtime) = self.0.take() {
            runtime.shutdown_timeout(Duration::from_millis(500));
        }
    }
}

/// Runs the part of a command that talks to hosts. Ctrl-C cancels it through the context.
pub(crate) fn block_on<T>(
    context: &CommandContext,
    future: impl Future<Output = Result<T, CliFailure>>,
) -> Result<T, CliFailure> {
    let broken = |what: &str, error| CliFailure::new(ExitKind::Broken, format!("{what}: {error}"));
    let runtime = context.runtime.get_or_start();
    let runtime = runtime.map_err(|error| broken("threads can't be started", error))?;

    runtime.block_on(async {
        let signals = watch_signals(context.cancel.clone())
            .map_err(|error| broken("signal handlers can't be installed", error))?;
        if is_supervised(context) {
            end_with_input(context.cancel.clone());
        }

        let result = future.await;
        // The next call, or a command that this one starts, installs its own signal watcher.
        signals.abort();
        result
    })
}

/// Returns whether the direct parent of this process has set [`SUPERVISED`].
pub(super) fn is_supervised(context: &CommandContext) -> bool {
    let by = context.variable(SUPERVISED);
    by.is_some_and(|by| by.parse() == Ok(std::os::unix::process::parent_id()))
}

/// Cancels the command, as Ctrl-C does, when standard input closes. The parent process then wants
/// this one to stop, or has exited.
fn end_with_input(cancel: CancellationToken) {
    std::thread::spawn(move || {
        let mut input = io::stdin();
        while matches!(input.read(&mut [0; 64]), Ok(1..)) {}
        cancel.cancel();
    });
}

/// Cancels on Ctrl-C and SIGTERM; a second Ctrl-C ends the process at once.
fn watch_signals(cancel: CancellationToken) -> io::Result<JoinHandle<()>> {
    use tokio::signal::unix::{SignalKind, signal};
    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut terminate = signal(SignalKind::terminate())?;

    Ok(tokio::spawn(async move {
        let mut is_stopping = false;
        loop {
            tokio::select! {
                _ = interrupt.recv() => {}
                _ = terminate.recv() => {}
            }

            if is_stopping {
                super::live_output::pause_before_exit();
                // Exiting now loses nothing, because the journal is synced at every step.
                #[expect(
                    clippy::exit,
                    reason = "the second Ctrl-C ends the process without waiting for anything"
                )]
                std::process::exit(ExitKind::Interrupted.code().into());
            }

            is_stopping = true;
            cancel.cancel();
            if super::prompt::interrupt() {
                continue;
            }

            // Write from another thread: output can block, and the next signal must be handled.
            tokio::task::spawn_blocking(|| {
                let _pause = super::live_output::pause();
                let _closed = writeln!(
                    io::stderr(),
                    "\nstopping: running tasks are cancelled, an operation finishes its current step first\npress Ctrl-C again to exit immediately"
                );
            });
        }
    }))
}
