//! Runs are processes of their own: one that crashes harms nobody, and each has its record.
//!
//! A child's standard input is a pipe that says nothing. When it closes, because a person cancels the run or because the daemon is
//! gone, however it went, the child finishes the step that it is in and ends.

use jiff::{SignedDuration, Timestamp};
use kopsrun_journal::{RunMeta, RunSummary};
use std::path::Path;
use std::process::Stdio;
use std::sync::{Arc, Mutex, PoisonError};
use tokio::io::{AsyncRead, AsyncReadExt};
use tokio::process::Command;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// From words of kopsrun's command line to the process that carries them out.
pub type SpawnKopsrun = dyn Fn(&[String]) -> Command + Send + Sync;

/// How much of what a child says is kept: its end.
const KEPT: usize = 16 << 10;

/// How a child ended.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ChildExit {
    /// None: a signal ended it.
    pub code: Option<i32>,
    /// The end of what it said, both streams as they came.
    pub said: String,
}

#[derive(Clone)]
pub struct RunProcess {
    pub pid: u32,
    pub began: Timestamp,
    stop: CancellationToken,
    ended: watch::Receiver<Option<ChildExit>>,
}

impl RunProcess {
    /// Have it end after the step that it is in.
    pub fn stop(&self) {
        self.stop.cancel();
    }

    pub async fn exit_status(&self) -> ChildExit {
        let mut ended = self.ended.clone();
        let seen = ended.wait_for(Option::is_some).await;
        // An error: the daemon itself is ending.
        seen.map(|ended| ended.clone().unwrap_or_default())
            .unwrap_or_default()
    }

    pub fn has_ended(&self) -> Option<ChildExit> {
        self.ended.borrow().clone()
    }

    /// The record that it makes, once there is one.
    pub fn record(&self, runs: &Path) -> Option<RunSummary> {
        // Clocks are read in two processes.
        let began = self
            .began
            .saturating_sub(SignedDuration::from_secs(2))
            .ok()?;
        let runs = kopsrun_journal::list_since(runs, began).ok()?.into_iter();
        // The first one: its child runs have records too.
        runs.filter(|run| run.meta.pid == self.pid && run.meta.started >= began)
            .min_by_key(|run| run.meta.started)
    }
}

/// All children of this daemon.
pub struct RunProcesses {
    spawn: Arc<SpawnKopsrun>,
    alive: TaskTracker,
    /// Cancelled when the daemon ends.
    stop: CancellationToken,
}

impl RunProcesses {
    pub fn new(spawn: Arc<SpawnKopsrun>) -> Self {
        Self {
            spawn,
            alive: TaskTracker::new(),
            stop: CancellationToken::new(),
        }
    }

    /// # Errors
    /// Why no process could be started.
    pub fn begin(&self, words: &[String], by: Option<&str>) -> Result<RunProcess, String> {
        let mut command = (self.spawn)(words);
        command.env_remove(RunMeta::USER_VARIABLE);
        if let Some(by) = by {
            command.env(RunMeta::USER_VARIABLE, by);
        }
        command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped());
        let began = Timestamp::now();
        let mut process = command
            .spawn()
            .map_err(|error| format!("cannot start kopsrun: {error}"))?;
        let (exit_sender, ended) = watch::channel(None);
        let stop = self.stop.child_token();
        let child = RunProcess {
            pid: process.id().unwrap_or_default(),
            began,
            stop: stop.clone(),
            ended,
        };
        self.alive.spawn(async move {
            let said = Arc::new(Mutex::new(Vec::new()));
            let (out, err) = (process.stdout.take(), process.stderr.take());
            let mut stdin = process.stdin.take();
            let asked = async {
                stop.cancelled().await;
                drop(stdin.take());
                std::future::pending::<()>().await;
            };
            let end = async {
                tokio::join!(listen(out, &said), listen(err, &said));
                process.wait().await
            };
            let status = tokio::select! {
                status = end => status.ok(),
                () = asked => None,
            };
            let said = said.lock().unwrap_or_else(PoisonError::into_inner);
            exit_sender.send_replace(Some(ChildExit {
                code: status.and_then(|status| status.code()),
                said: String::from_utf8_lossy(&said).into_owned(),
            }));
        });
        Ok(child)
    }

    /// Have all of them end, and wait for it.
    pub async fn end(&self) {
        self.stop.cancel();
        self.alive.close();
        self.alive.wait().await;
    }
}

async fn listen(stream: Option<impl AsyncRead + Unpin>, said: &Mutex<Vec<u8>>) {
    let Some(mut stream) = stream else { return };
    let mut piece = vec![0; 8 << 10];
    while let Ok(length @ 1..) = stream.read(&mut piece).await {
        let mut said = said.lock().unwrap_or_else(PoisonError::into_inner);
        said.extend_from_slice(&piece[..length]);
        let over = said.len().saturating_sub(KEPT);
        said.drain(..over);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shell() -> RunProcesses {
        RunProcesses::new(Arc::new(|words: &[String]| {
            let mut command = Command::new("sh");
            command.arg("-c").args(words);
            command
        }))
    }

    #[tokio::test]
    async fn how_a_child_ended_is_known() {
        let children = shell();
        let child = children
            .begin(
                &["echo one; echo $KOPSRUN_BY >&2; exit 3".to_owned()],
                Some("alice"),
            )
            .expect("a process");
        let ended = child.exit_status().await;
        assert_eq!(ended.code, Some(3));
        assert!(
            ended.said.contains("one") && ended.said.contains("alice"),
            "{ended:?}"
        );
    }

    #[tokio::test]
    async fn a_child_that_is_stopped_finishes_what_it_does() {
        let children = shell();
        // As kopsrun does: it hears that its input has ended, and comes to an end of its own.
        let child = children
            .begin(&["read line; echo finished; exit 99".to_owned()], None)
            .expect("a process");
        assert_eq!(child.has_ended(), None);
        children.end().await;
        let ended = child.has_ended().expect("it has ended");
        assert_eq!((ended.code, ended.said.trim()), (Some(99), "finished"));
    }
}
