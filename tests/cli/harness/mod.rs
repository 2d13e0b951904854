//! Hosts in this process, and a sink that keeps what happens.
#![allow(dead_code, reason = "every test file uses a part of it")]

use futures::future::BoxFuture;
use kopsrun::journal::{EventSink, RunEvent};
use kopsrun::runner::{
    BlobContent, BlobsByName, HostTarget, HostTransport, HostTunnel, RawOutput, TransportError,
};
use std::io;
use std::path::PathBuf;
use std::sync::Mutex;
use std::time::Duration;

/// Every host is this machine, except `down`.
#[derive(Default)]
pub struct LocalTransport {
    /// How many tasks run now, and how many ever ran at the same time.
    pub running: Mutex<(usize, usize)>,
    /// Every task that reached a host.
    pub tasks: Mutex<Vec<(HostTarget, host::ModuleTask)>>,
}

fn lost(name: &str) -> TransportError {
    TransportError {
        message: format!("{name} doesn't answer"),
        words: None,
        hints: Vec::new(),
        reachable: false,
    }
}

async fn run_here(
    at: &HostTarget,
    task: host::ModuleTask,
    blobs: BlobsByName,
) -> Result<(host::ModuleOutcome, Vec<u8>), TransportError> {
    if at.name == "down" {
        return Err(lost(&at.name));
    }
    let ran = tokio::task::spawn_blocking(move || {
        let mut context = host::ModuleContext::local(task.check, task.diff);
        for (name, blob) in blobs {
            let content = match blob {
                BlobContent::Bytes(bytes) => bytes.to_vec(),
                BlobContent::File(path) => std::fs::read(path).expect("the file was hashed before"),
            };
            context.add_blob(&name, content);
        }
        let mut outcome = host::modules::run(&task, &context);
        outcome.add_lines();
        (outcome, context.sent_bytes())
    });
    Ok(ran.await.expect("modules don't panic"))
}

impl HostTransport for LocalTransport {
    fn run<'a>(
        &'a self,
        at: &'a HostTarget,
        task: host::ModuleTask,
        blobs: BlobsByName,
    ) -> BoxFuture<'a, Result<host::ModuleOutcome, TransportError>> {
        Box::pin(async move {
            self.tasks
                .lock()
                .expect("nobody panicked")
                .push((at.clone(), task.clone()));
            {
                let mut running = self.running.lock().expect("nobody panicked");
                running.0 += 1;
                running.1 = running.1.max(running.0);
            }
            let done = run_here(at, task, blobs).await;
            self.running.lock().expect("nobody panicked").0 -= 1;
            done.map(|(outcome, _)| outcome)
        })
    }

    fn fetch<'a>(
        &'a self,
        at: &'a HostTarget,
        task: host::ModuleTask,
        into: PathBuf,
    ) -> BoxFuture<'a, Result<host::ModuleOutcome, TransportError>> {
        Box::pin(async move {
            let (outcome, sent) = run_here(at, task, BlobsByName::new()).await?;
            std::fs::write(into, sent).expect("the directory was made");
            Ok(outcome)
        })
    }

    fn exec<'a>(
        &'a self,
        at: &'a HostTarget,
        command: String,
        _stdin: Option<Vec<u8>>,
    ) -> BoxFuture<'a, Result<RawOutput, TransportError>> {
        Box::pin(async move {
            if at.name == "down" {
                return Err(lost(&at.name));
            }
            let output = std::process::Command::new("/bin/sh")
                .args(["-c", &command])
                .output()
                .expect("a shell");
            Ok(RawOutput {
                rc: output.status.code().unwrap_or(-1),
                stdout: output.stdout,
                stderr: output.stderr,
            })
        })
    }

    fn check_connection<'a>(
        &'a self,
        at: &'a HostTarget,
        _within: Option<Duration>,
    ) -> BoxFuture<'a, Result<(), TransportError>> {
        Box::pin(async move {
            if at.name == "down" {
                Err(lost(&at.name))
            } else {
                Ok(())
            }
        })
    }

    fn dial<'a>(
        &'a self,
        at: &'a HostTarget,
        _address: &'a str,
        _port: u16,
    ) -> BoxFuture<'a, Result<HostTunnel, TransportError>> {
        Box::pin(async move { Err(lost(&at.name)) })
    }

    fn reset<'a>(&'a self, _at: &'a HostTarget) -> BoxFuture<'a, ()> {
        Box::pin(async {})
    }
}

/// Keeps all events.
#[derive(Default)]
pub struct RecordedEvents(Mutex<Vec<RunEvent>>);

impl RecordedEvents {
    pub fn events(&self) -> Vec<RunEvent> {
        self.0.lock().expect("nobody panicked").clone()
    }
}

impl EventSink for RecordedEvents {
    fn emit(&self, event: RunEvent) {
        self.0.lock().expect("nobody panicked").push(event);
    }

    fn emit_synced(&self, event: RunEvent) -> io::Result<()> {
        self.emit(event);
        Ok(())
    }
}
