//! The controller's end of an agent: tasks by id on one stream, content in both directions on credit.

mod tunnel;

use super::error::LinkError;
use super::file_content::{BlobContent, BlobSource};
use super::send_window::SendWindow;
use super::ssh::{ChannelExit, SshSession, lock};
use bytes::Bytes;
use host::compression::CompressionChoice;
use host::wire::{
    AgentHello, AgentRefusal, ControlMessage, Frame, FrameDecoder, MAGIC, MAX_DATA, RefusalKind,
    WINDOW, WireError,
};
use host::{BlobRef, ModuleOutcome, ModuleTask};
use std::any::Any;
use std::collections::HashMap;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot};
use tokio::task::AbortHandle;

/// Frames that wait to be written; more make their senders wait.
const QUEUE: usize = 32;

/// Bytes of an agent's frames that may wait here: more than all its tasks have credit for.
const BACKLOG: usize = (host::MAX_TASKS + 32) * WINDOW as usize;
/// Bytes that a frame or a name costs beside its content.
const OVERHEAD: usize = 1024;

/// Bytes of a host, and their room in the backlog.
type FetchedBytes = (Bytes, OwnedSemaphorePermit);

/// A running agent.
pub(super) struct RemoteAgent {
    shared: Arc<SharedAgent>,
    pub(super) hello: AgentHello,
    /// Ended with the agent; then its streams close and it ends on the host.
    reading: AbortHandle,
    /// Tasks that the agent may be given: a thousand hosts may delegate to one at the same time.
    turns: Arc<Semaphore>,
    tunnels: Arc<Semaphore>,
}

impl Drop for RemoteAgent {
    fn drop(&mut self) {
        self.end();
    }
}

struct SharedAgent {
    /// Name in the inventory.
    host: String,
    frames: mpsc::Sender<Vec<u8>>,
    tasks: Mutex<AgentTasks>,
    next: AtomicU64,
    backlog: Arc<Semaphore>,
}

#[derive(Default)]
struct AgentTasks {
    running: HashMap<u64, AgentTask>,
    /// Why the agent is gone.
    ended: Option<String>,
}

/// Ends a task with its owner.
struct AbortOnDrop(AbortHandle);

impl Drop for AbortOnDrop {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// One task that the agent works on.
struct AgentTask {
    doing: String,
    reply: oneshot::Sender<Result<ModuleOutcome, LinkError>>,
    blobs: Arc<dyn BlobSource>,
    offered: Vec<BlobRef>,
    /// How many more bytes the agent takes.
    credit: Arc<SendWindow>,
    /// Where the bytes go that the agent sends.
    fetched: Option<mpsc::UnboundedSender<FetchedBytes>>,
}

/// The number of a task that travels with the command that starts its agent.
const FIRST: u64 = 0;

/// The longest that does.
const FIRST_SIZE: usize = 2048;

/// Modules that take neither secrets nor content. On a host everybody can list the command lines of processes.
const OPEN: &[&str] = &["file", "find", "ping", "setup", "slurp", "stat"];

type TaskReply = oneshot::Receiver<Result<ModuleOutcome, LinkError>>;

/// The first task of an agent that isn't there yet.
pub(super) struct FirstTask {
    frame: Vec<u8>,
    running: AgentTask,
}

impl FirstTask {
    /// None: this task has to wait until the agent answers.
    pub(super) fn new(task: &ModuleTask, blobs: &Arc<dyn BlobSource>) -> Option<(Self, TaskReply)> {
        let open = task.open && OPEN.contains(&&*task.module) && task.environment.is_empty();
        let secret = task
            .escalate
            .as_ref()
            .is_some_and(|who| who.password.is_some());
        if !open || secret {
            return None;
        }
        let (frame, running, reply) = prepare(FIRST, task.clone(), Arc::clone(blobs), None).ok()?;
        (frame.len() <= FIRST_SIZE).then_some((Self { frame, running }, reply))
    }

    pub(super) fn frame(&self) -> &[u8] {
        &self.frame
    }
}

/// A task as a frame, and what has to be known while it runs.
fn prepare(
    id: u64,
    task: ModuleTask,
    blobs: Arc<dyn BlobSource>,
    fetched: Option<mpsc::UnboundedSender<FetchedBytes>>,
) -> Result<(Vec<u8>, AgentTask, TaskReply), (String, WireError)> {
    let (reply, receiver) = oneshot::channel();
    let running = AgentTask {
        doing: format!("running {}", task.module),
        reply,
        blobs,
        offered: task.blobs.clone(),
        credit: Arc::default(),
        fetched,
    };
    let task = Box::new(task);
    match Frame::Control(ControlMessage::Run { id, task }).encode() {
        Ok(frame) => Ok((frame, running, receiver)),
        Err(error) => Err((running.doing, error)),
    }
}

/// The streams of an agent that has said hello.
pub(super) struct AgentStreams {
    pub reader: Box<dyn AsyncRead + Send + Unpin>,
    pub writer: Box<dyn AsyncWrite + Send + Unpin>,
    pub decoder: FrameDecoder,
    pub hello: AgentHello,
    pub exit: ChannelExit,
    /// Lives as long as the agent: a child process.
    pub keep: Box<dyn Any + Send>,
    /// The connection under it, which knows why it ended.
    pub ssh: Option<Arc<SshSession>>,
}

impl RemoteAgent {
    /// Takes over the streams. The agent has got its `first` task already.
    pub(super) fn start(host: &str, streams: AgentStreams, first: Option<FirstTask>) -> Self {
        let (frames, queue) = mpsc::channel(QUEUE);
        let greeting: &[u8] = if first.is_some() { &[] } else { MAGIC };
        let tasks = AgentTasks {
            running: first
                .into_iter()
                .map(|first| (FIRST, first.running))
                .collect(),
            ended: None,
        };
        let shared = Arc::new(SharedAgent {
            host: host.to_owned(),
            frames,
            tasks: Mutex::new(tasks),
            next: AtomicU64::new(1),
            backlog: Arc::new(Semaphore::new(BACKLOG)),
        });
        let AgentStreams {
            reader,
            writer,
            decoder,
            hello,
            exit,
            keep,
            ssh,
        } = streams;
        let writing =
            AbortOnDrop(tokio::spawn(write_frames(writer, greeting, queue)).abort_handle());
        let end = Arc::clone(&shared);
        let reading = tokio::spawn(async move {
            let _held = (writing, keep);
            let ended = end.read(reader, decoder).await;
            let reason = ssh.and_then(|ssh| ssh.disconnect_reason()).unwrap_or(ended);
            let stderr = exit.stderr();
            end.end(if stderr.is_empty() {
                reason
            } else {
                format!("{reason}; stderr: {stderr}")
            });
        });
        Self {
            shared,
            hello,
            reading: reading.abort_handle(),
            turns: Arc::new(Semaphore::new(host::MAX_TASKS)),
            tunnels: Arc::new(Semaphore::new(tunnel::MAX_TUNNELS)),
        }
    }

    /// Ends it; tasks that are under way are lost.
    pub(super) fn end(&self) {
        self.shared.end("kopsrun closed the connection".to_owned());
        self.reading.abort();
    }

    /// The stream has ended: no task can be run any more.
    pub(super) fn is_ended(&self) -> bool {
        lock(&self.shared.tasks).ended.is_some()
    }

    /// Runs one task. Dropping the future cancels it on the host. `sent` is dropped when the task is on its way.
    pub(super) async fn run(
        &self,
        task: ModuleTask,
        blobs: Arc<dyn BlobSource>,
        sent: impl Send,
    ) -> Result<ModuleOutcome, LinkError> {
        let _turn = self.turns.acquire().await;
        let (_guard, reply) = self.begin(task, blobs, None).await?;
        drop(sent);
        self.shared.read_reply(reply).await
    }

    /// Waits for the end of the first task, which travelled with the agent's start.
    pub(super) async fn first(&self, reply: TaskReply) -> Result<ModuleOutcome, LinkError> {
        let _guard = CancelGuard {
            shared: Arc::clone(&self.shared),
            id: FIRST,
        };
        self.shared.read_reply(reply).await
    }

    /// Runs one task that streams content back; the bytes go to `into` as they come.
    pub(super) async fn fetch(
        &self,
        task: ModuleTask,
        into: &mut (dyn AsyncWrite + Send + Unpin),
    ) -> Result<ModuleOutcome, LinkError> {
        let (sender, mut data) = mpsc::unbounded_channel::<FetchedBytes>();
        let _turn = self.turns.acquire().await;
        let (guard, reply) = self.begin(task, Arc::new(()), Some(sender)).await?;
        // Ends when the task is over: then nobody holds the sender any more.
        while let Some((bytes, _room)) = data.recv().await {
            into.write_all(&bytes)
                .await
                .map_err(|error| self.unwritable(&error))?;
            self.shared
                .send_control(&ControlMessage::More {
                    id: guard.id,
                    bytes: bytes.len() as u64,
                })
                .await;
        }
        into.flush()
            .await
            .map_err(|error| self.unwritable(&error))?;
        self.shared.read_reply(reply).await
    }

    fn unwritable(&self, error: &std::io::Error) -> LinkError {
        LinkError::Content {
            host: self.shared.host.clone(),
            what: "failed to write the fetched data".to_owned(),
            reason: error.to_string(),
        }
    }

    async fn begin(
        &self,
        task: ModuleTask,
        blobs: Arc<dyn BlobSource>,
        fetched: Option<mpsc::UnboundedSender<FetchedBytes>>,
    ) -> Result<(CancelGuard, TaskReply), LinkError> {
        let shared = &self.shared;
        let id = shared.next.fetch_add(1, Ordering::Relaxed);
        let prepared = prepare(id, task, blobs, fetched);
        let (frame, running, receiver) = prepared.map_err(|(what, error)| LinkError::Content {
            host: shared.host.clone(),
            what,
            reason: error.to_string(),
        })?;
        {
            let mut tasks = lock(&shared.tasks);
            if let Some(reason) = &tasks.ended {
                return Err(shared.lost_error(&running.doing, reason));
            }
            tasks.running.insert(id, running);
        }
        let guard = CancelGuard {
            shared: Arc::clone(shared),
            id,
        };
        // When nobody takes it, the reader has noticed or is about to, and tells why.
        drop(shared.frames.send(frame).await);
        Ok((guard, receiver))
    }
}

/// Cancels the task on the host when its caller goes away.
struct CancelGuard {
    shared: Arc<SharedAgent>,
    id: u64,
}

impl Drop for CancelGuard {
    fn drop(&mut self) {
        let Some(running) = lock(&self.shared.tasks).running.remove(&self.id) else {
            return;
        };
        running.credit.close();
        let (shared, id) = (Arc::clone(&self.shared), self.id);
        // Outside of a runtime nothing runs any more, and the agent ends with its stream.
        if let Ok(runtime) = tokio::runtime::Handle::try_current() {
            runtime.spawn(async move { shared.send_control(&ControlMessage::Cancel { id }).await });
        }
    }
}

async fn write_frames(
    mut writer: Box<dyn AsyncWrite + Send + Unpin>,
    greeting: &[u8],
    mut queue: mpsc::Receiver<Vec<u8>>,
) {
    let mut result = writer.write_all(greeting).await;
    while result.is_ok() {
        let Some(frame) = queue.recv().await else {
            break;
        };
        result = writer.write_all(&frame).await;
        if result.is_ok() && queue.is_empty() {
            result = writer.flush().await;
        }
    }
    // A stream that takes nothing ends on the reading side too, where it is told.
    drop(writer.shutdown().await);
}

impl SharedAgent {
    fn lost_error(&self, doing: &str, reason: &str) -> LinkError {
        LinkError::Lost {
            host: self.host.clone(),
            doing: doing.to_owned(),
            reason: reason.to_owned(),
        }
    }

    async fn send_control(&self, control: &ControlMessage) {
        if let Ok(frame) = Frame::Control(control.clone()).encode() {
            drop(self.frames.send(frame).await);
        }
    }

    async fn read_reply(&self, reply: TaskReply) -> Result<ModuleOutcome, LinkError> {
        reply
            .await
            .unwrap_or_else(|_| Err(self.lost_error("running a task", "the agent was closed")))
    }

    /// Reads until the stream ends; says why it did.
    async fn read(
        self: &Arc<Self>,
        mut reader: Box<dyn AsyncRead + Send + Unpin>,
        mut decoder: FrameDecoder,
    ) -> String {
        let mut buffer = vec![0; 16 * 1024];
        loop {
            loop {
                match decoder.next_frame() {
                    Ok(Some(frame)) => match self.room_for(&frame) {
                        Some(room) => self.take(frame, room),
                        None => return "the agent exceeded its flow-control limit".to_owned(),
                    },
                    Ok(None) => break,
                    Err(error) => return error.to_string(),
                }
            }
            match reader.read(&mut buffer).await {
                Ok(0) => return "the agent closed its output".to_owned(),
                Ok(count) => decoder.push(&buffer[..count]),
                Err(error) => return error.to_string(),
            }
        }
    }

    /// None: the agent ignores its credit, and would fill this machine's memory.
    fn room_for(&self, frame: &Frame) -> Option<OwnedSemaphorePermit> {
        let size = match frame {
            Frame::Data(_, data) => data.len(),
            Frame::Control(ControlMessage::Need { names, .. }) => {
                names.iter().map(|name| name.len() + OVERHEAD).sum()
            }
            Frame::Control(_) => 0,
        };
        let size = u32::try_from(size + OVERHEAD).ok()?;
        Arc::clone(&self.backlog).try_acquire_many_owned(size).ok()
    }

    fn take(self: &Arc<Self>, frame: Frame, room: OwnedSemaphorePermit) {
        match frame {
            Frame::Data(id, data) => self.take_data(id, data, room),
            Frame::Control(ControlMessage::Done { id, outcome }) => self.finish(id, Ok(outcome)),
            Frame::Control(ControlMessage::Refused { id, refusal }) => {
                let doing = lock(&self.tasks)
                    .running
                    .get(&id)
                    .map(|r| r.doing.clone())
                    .unwrap_or_default();
                self.finish(id, Err(become_error(&self.host, &doing, &refusal)));
            }
            Frame::Control(ControlMessage::Need { id, names }) => self.serve(id, names, room),
            Frame::Control(ControlMessage::More { id, bytes }) => {
                if let Some(running) = lock(&self.tasks).running.get(&id) {
                    running.credit.grant_bytes(bytes);
                }
            }
            // Said once, or only by this side.
            Frame::Control(_) => {}
        }
    }

    fn take_data(self: &Arc<Self>, id: u64, data: Vec<u8>, room: OwnedSemaphorePermit) {
        let bytes = data.len() as u64;
        if let Some(running) = lock(&self.tasks).running.get(&id)
            && let Some(fetched) = &running.fetched
            && !fetched.is_closed()
        {
            return drop(fetched.send((data.into(), room)));
        }
        // Of a task that was cancelled, or that nobody wanted bytes from: let it go on to its end.
        let shared = Arc::clone(self);
        tokio::spawn(async move {
            shared
                .send_control(&ControlMessage::More { id, bytes })
                .await;
            drop(room);
        });
    }

    fn finish(&self, id: u64, result: Result<ModuleOutcome, LinkError>) {
        let running = lock(&self.tasks).running.remove(&id);
        if let Some(running) = running {
            running.credit.close();
            // The caller may be gone.
            drop(running.reply.send(result));
        }
    }

    fn end(&self, reason: String) {
        let mut tasks = lock(&self.tasks);
        let running = std::mem::take(&mut tasks.running);
        for running in running.into_values() {
            let lost = self.lost_error(&running.doing, &reason);
            running.credit.close();
            drop(running.reply.send(Err(lost)));
        }
        tasks.ended.get_or_insert(reason);
    }

    /// Sends the blobs that the agent asked for, one after the other, beside everything else.
    fn serve(self: &Arc<Self>, id: u64, names: Vec<String>, room: OwnedSemaphorePermit) {
        let found = lock(&self.tasks).running.get(&id).map(|running| {
            let offered = running.offered.iter();
            let sizes: HashMap<&str, u64> = offered
                .map(|blob| (blob.name.as_str(), blob.size))
                .collect();
            let wanted: Vec<_> = names
                .into_iter()
                .map(|name| (sizes.get(name.as_str()).copied(), name))
                .collect();
            (
                Arc::clone(&running.blobs),
                wanted,
                Arc::clone(&running.credit),
            )
        });
        let Some((blobs, wanted, credit)) = found else {
            return;
        };
        let shared = Arc::clone(self);
        tokio::spawn(async move {
            let _room = room;
            for (size, name) in wanted {
                let sent = match (size, blobs.blob(&name)) {
                    (None, _) => Err(format!("the task has no content named {name}")),
                    (_, None) => Err(format!("the controller has no content named {name}")),
                    (Some(size), Some(BlobContent::File(path))) => {
                        shared.send_file(id, &path, size, &credit).await
                    }
                    (Some(size), Some(BlobContent::Bytes(bytes))) if bytes.len() as u64 == size => {
                        let sent = shared.send_all(id, &mut &bytes[..], size, &credit).await;
                        sent.map_err(|error| error.to_string())
                    }
                    (Some(_), Some(BlobContent::Bytes(_))) => Err(format!(
                        "the content named {name} does not have the size that the task declared"
                    )),
                };
                if let Err(message) = sent {
                    return shared
                        .send_control(&ControlMessage::Missing { id, message })
                        .await;
                }
            }
        });
    }

    /// An error is one from before the first byte was sent.
    async fn send_file(
        &self,
        id: u64,
        path: &Path,
        size: u64,
        credit: &SendWindow,
    ) -> Result<(), String> {
        let failed = |error: std::io::Error| format!("{}: {error}", path.display());
        let changed = |found| {
            format!(
                "{} changed size from {size} to {found} bytes during the task",
                path.display()
            )
        };
        // In one piece: each step on a file is a change of threads.
        if size <= MAX_DATA as u64 {
            let bytes = tokio::fs::read(path).await.map_err(failed)?;
            if bytes.len() as u64 != size {
                return Err(changed(bytes.len() as u64));
            }
            let sent = self.send_all(id, &mut &bytes[..], size, credit).await;
            return sent.map_err(failed);
        }
        let mut file = tokio::fs::File::open(path).await.map_err(failed)?;
        let found = file.metadata().await.map_err(failed)?.len();
        if found != size {
            return Err(changed(found));
        }
        if size > WINDOW {
            credit.open();
        }
        if let Err(error) = self.send_all(id, &mut file, size, credit).await {
            // Too late for Missing: part of it is on the way.
            let what = path.display().to_string();
            let error = LinkError::Content {
                host: self.host.clone(),
                what,
                reason: error.to_string(),
            };
            self.finish(id, Err(error));
            self.send_control(&ControlMessage::Cancel { id }).await;
        }
        Ok(())
    }

    /// Sends exactly `size` bytes, never more ahead than the agent allows. An error is one of reading.
    async fn send_all(
        &self,
        id: u64,
        from: &mut (dyn AsyncRead + Send + Unpin),
        size: u64,
        credit: &SendWindow,
    ) -> std::io::Result<()> {
        let (mut left, mut compression) = (size, CompressionChoice::default());
        while left > 0 {
            let part = usize::try_from(left).unwrap_or(MAX_DATA).min(MAX_DATA);
            let mut bytes = vec![0; part];
            from.read_exact(&mut bytes).await?;
            // Closed: the agent is gone, and everybody has been told.
            if !credit.take(part).await {
                return Ok(());
            }
            let Ok(frame) = compression.encode_frame(&Frame::Data(id, bytes)) else {
                return Ok(());
            };
            if self.frames.send(frame).await.is_err() {
                return Ok(());
            }
            left -= part as u64;
        }
        Ok(())
    }
}

/// Why another user's agent couldn't be had, by what the operator has to do about it.
fn become_error(host: &str, doing: &str, refusal: &AgentRefusal) -> LinkError {
    let (host, reason) = (host.to_owned(), refusal.message.clone());
    let doing = doing.to_owned();
    match refusal.kind {
        RefusalKind::SudoPasswordNeeded
        | RefusalKind::SudoPasswordWrong
        | RefusalKind::SuPasswordNeeded
        | RefusalKind::SuPasswordWrong => LinkError::SudoPassword {
            host,
            doing,
            reason,
        },
        RefusalKind::NoProgram => LinkError::NoExec {
            host,
            tried: vec![("as the become user".to_owned(), reason)],
        },
        RefusalKind::Lost => LinkError::Lost {
            host,
            doing,
            reason,
        },
        _ => LinkError::NoSudo {
            host,
            doing,
            reason,
        },
    }
}

#[cfg(test)]
mod tests;
