//! The agent: reads frames, runs each task in a thread of its own, and ends with its channel.
//!
//! It never listens and has no other way in than its standard input. When that ends (the connection broke, the
//! controller was killed), whatever its tasks run is ended too.

mod children;

use crate::compression::CompressionChoice;
use crate::context::{FramePort, ModuleContext, TaskChannel, lock};
use crate::privilege_escalation::{self, SharedProgram};
use crate::wire::{
    AgentHello, ControlMessage, Frame, MAGIC, WireError, read_frame, read_magic, write_frame,
};
use crate::{ModuleFailure, ModuleOutcome, ModuleTask, modules, users};
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use children::ChildKey;
use std::collections::{HashMap, VecDeque};
use std::ffi::OsString;
use std::io::{self, BufReader, Read, Write};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::PathBuf;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

/// How many tasks may run at the same time; a controller with more has them wait.
pub const MAX_TASKS: usize = 256;

/// How long a program may take to end itself after it was asked to.
const PATIENCE: Duration = Duration::from_secs(2);

/// How long the agent waits for its tasks and children when its channel has ended.
const LAST_WAIT: Duration = Duration::from_secs(5);

/// What the argument begins with that holds the first frame: it travels with the command that starts the agent.
pub const FIRST: &str = "--first=";

/// Serves one channel until its end. Agents of other users are this same program with the same arguments.
pub fn serve(input: impl Read, output: impl Write + Send + 'static) -> io::Result<()> {
    leave_closed_directory();
    let (first, arguments): (Vec<_>, Vec<_>) = std::env::args_os()
        .skip(1)
        .partition(|argument| argument.as_encoded_bytes().starts_with(FIRST.as_bytes()));
    let Some(first) = first.first().and_then(|first| first.to_str()) else {
        return serve_as(input, output, arguments);
    };
    let frame = BASE64_STANDARD.decode(&first[FIRST.len()..]);
    let first = [MAGIC, &frame.map_err(io::Error::other)?].concat();
    serve_as(first.chain(input), output, arguments)
}

/// Agents of other users start in a directory of the login user, which is often closed to them.
fn leave_closed_directory() {
    use rustix::fs::{Access, access};
    if access(".", Access::READ_OK | Access::EXEC_OK).is_err() {
        let home = users::user_by_id(rustix::process::geteuid().as_raw()).map(|user| user.home);
        let moved = home.is_some_and(|home| std::env::set_current_dir(home).is_ok());
        if !moved {
            std::env::set_current_dir("/").ok();
        }
    }
}

/// As [`serve`], where the arguments that make this program an agent aren't those that it was started with.
pub fn serve_as(
    input: impl Read,
    output: impl Write + Send + 'static,
    arguments: Vec<OsString>,
) -> io::Result<()> {
    let server = Arc::new(AgentServer {
        compression: Mutex::default(),
        output: Mutex::new(Box::new(output)),
        table: Mutex::default(),
        gone: Condvar::new(),
        program: SharedProgram::new(arguments),
        alone: Mutex::default(),
        idle: Mutex::new(Some(Vec::new())),
    });
    {
        // In one piece: each costs a packet, and two changes of process, on a host that is logging others in.
        let mut greeting = MAGIC.to_vec();
        write_frame(
            &mut greeting,
            &Frame::Control(ControlMessage::Hello(hello())),
        )?;
        let mut output = lock(&server.output);
        output.write_all(&greeting)?;
        output.flush()?;
    }
    let result = server.read(&mut BufReader::with_capacity(64 * 1024, input));
    server.close();
    result.map_err(io::Error::from)
}

fn hello() -> AgentHello {
    let uid = rustix::process::geteuid().as_raw();
    AgentHello {
        version: env!("CARGO_PKG_VERSION").to_owned(),
        pid: std::process::id(),
        uid,
        user: users::user_by_id(uid).map_or_else(|| uid.to_string(), |user| user.name),
        machine: rustix::system::uname()
            .machine()
            .to_string_lossy()
            .into_owned(),
    }
}

struct AgentServer {
    compression: Mutex<CompressionChoice>,
    output: Mutex<Box<dyn Write + Send>>,
    table: Mutex<TaskTable>,
    /// Notified when a task or a child has gone.
    gone: Condvar,
    program: SharedProgram,
    /// Set in an agent whose task goes on without a channel; taken when its result is written.
    alone: Mutex<Option<DiscardResult>>,
    /// Threads that wait for their next task. None once the channel has ended.
    idle: Mutex<Option<Vec<Sender<ThreadWork>>>>,
}

/// A task for a thread.
type ThreadWork = (Box<ModuleTask>, Arc<TaskChannel>);

/// Where the result of a task goes that nobody waits for.
struct DiscardResult {
    limit: Duration,
    file: PathBuf,
    jid: String,
}

#[derive(Default)]
struct TaskTable {
    tasks: HashMap<u64, TaskSlot>,
    /// By their numbers; one is here while a task of it runs.
    queues: HashMap<u64, TaskQueue>,
    children: HashMap<ChildKey, Sender<Frame>>,
    /// Child agents that haven't ended, also those that `children` doesn't hold any more.
    alive: usize,
}

/// Tasks of which each waits for the end of the one before it.
struct TaskQueue {
    running: u64,
    waiting: VecDeque<(u64, Box<ModuleTask>)>,
}

/// Where a task runs.
enum TaskSlot {
    Here(Arc<TaskChannel>),
    Child(ChildKey),
    /// Nowhere yet: in the queue of this number.
    Waiting(u64),
}

impl FramePort for AgentServer {
    fn send(&self, frame: &Frame) -> Result<(), WireError> {
        let bytes = lock(&self.compression).encode_frame(frame)?;
        let mut output = lock(&self.output);
        output.write_all(&bytes)?;
        Ok(output.flush()?)
    }
}

impl AgentServer {
    fn read(self: &Arc<Self>, input: &mut impl Read) -> Result<(), WireError> {
        if !read_magic(input)? {
            return Ok(());
        }
        while let Some(frame) = read_frame(input)? {
            self.take(frame)?;
        }
        Ok(())
    }

    fn take(self: &Arc<Self>, frame: Frame) -> Result<(), WireError> {
        match &frame {
            Frame::Control(ControlMessage::Run { .. }) => return self.start(frame),
            Frame::Data(id, data) => self.route(*id, &frame, |job| job.receive(data)),
            Frame::Control(ControlMessage::More { id, bytes }) => {
                self.route(*id, &frame, |job| job.allow(*bytes));
            }
            Frame::Control(ControlMessage::Missing { id, message }) => {
                self.route(*id, &frame, |job| job.report_missing_blob(message.clone()));
            }
            Frame::Control(ControlMessage::Cancel { id }) if self.withdraw(*id) => {
                let failure = ModuleFailure::new("the task was cancelled before it started");
                self.finish(*id, failure.into());
            }
            Frame::Control(ControlMessage::Cancel { id }) => {
                self.route(*id, &frame, |job| job.cancel(PATIENCE));
            }
            Frame::Control(ControlMessage::Alone { seconds, file, jid }) => {
                // Whoever ends the processes of the session that started this one doesn't mean this one.
                rustix::process::setsid().ok();
                *lock(&self.alone) = Some(DiscardResult {
                    limit: Duration::from_secs(*seconds),
                    file: PathBuf::from(file),
                    jid: jid.clone(),
                });
            }
            Frame::Control(_) => {
                return Err(WireError::Malformed(
                    "the agent received a message that only an agent may send".to_owned(),
                ));
            }
        }
        Ok(())
    }

    /// Gives a frame to the task that it is for. A task that has just ended may still be spoken to.
    fn route(&self, id: u64, frame: &Frame, here: impl FnOnce(&Arc<TaskChannel>)) {
        let table = lock(&self.table);
        match table.tasks.get(&id) {
            Some(TaskSlot::Here(job)) => here(&Arc::clone(job)),
            Some(TaskSlot::Child(key)) => {
                if let Some(child) = table.children.get(key) {
                    // A child that has just ended takes its tasks with it, and says so itself.
                    child.send(frame.clone()).ok();
                }
            }
            // It has asked for nothing.
            Some(TaskSlot::Waiting(_)) | None => {}
        }
    }

    fn start(self: &Arc<Self>, frame: Frame) -> Result<(), WireError> {
        let Frame::Control(ControlMessage::Run { id, mut task }) = frame else {
            return Ok(());
        };
        let mut table = lock(&self.table);
        if table.tasks.contains_key(&id) {
            return Err(WireError::Malformed(format!("the id {id} is in use")));
        }
        if table.tasks.len() >= MAX_TASKS {
            drop(table);
            let failure = ModuleFailure::new(format!(
                "{MAX_TASKS} tasks are already running on this host"
            ));
            self.finish(id, failure.into());
            return Ok(());
        }
        if let Some(number) = task.queue.take() {
            if let Some(queue) = table.queues.get_mut(&number) {
                queue.waiting.push_back((id, task));
                table.tasks.insert(id, TaskSlot::Waiting(number));
                return Ok(());
            }
            let queue = TaskQueue {
                running: id,
                waiting: VecDeque::new(),
            };
            table.queues.insert(number, queue);
        }
        self.begin(table, id, task);
        Ok(())
    }

    fn begin(
        self: &Arc<Self>,
        mut table: MutexGuard<'_, TaskTable>,
        id: u64,
        mut task: Box<ModuleTask>,
    ) {
        match task
            .escalate
            .take()
            .filter(|who| !privilege_escalation::is_self(who))
        {
            None => {
                let job = Arc::new(TaskChannel::new(id));
                table.tasks.insert(id, TaskSlot::Here(Arc::clone(&job)));
                drop(table);
                if let Err(error) = self.dispatch_task((task, job)) {
                    let failure = ModuleFailure::new(format!(
                        "cannot start another task on this host: {error}"
                    ));
                    self.finish(id, failure.into());
                }
            }
            Some(who) => self.begin_in_child(&mut table, who, id, task),
        }
    }

    /// Takes a task out of its queue; false when it isn't in one any more.
    fn withdraw(&self, id: u64) -> bool {
        let mut table = lock(&self.table);
        let Some(TaskSlot::Waiting(number)) = table.tasks.get(&id) else {
            return false;
        };
        let number = *number;
        if let Some(queue) = table.queues.get_mut(&number) {
            queue.waiting.retain(|(waiting, _)| *waiting != id);
        }
        true
    }

    /// Forgets a task that is over, and begins the next one of its queue.
    fn leave(self: &Arc<Self>, id: u64) {
        let mut table = lock(&self.table);
        table.tasks.remove(&id);
        let number = table.queues.iter().find(|(_, queue)| queue.running == id);
        let Some(number) = number.map(|(number, _)| *number) else {
            return;
        };
        let next = table.queues.get_mut(&number).and_then(|queue| {
            let next = queue.waiting.pop_front()?;
            queue.running = next.0;
            Some(next)
        });
        match next {
            Some((next, task)) => self.begin(table, next, task),
            None => drop(table.queues.remove(&number)),
        }
    }

    /// Gives a task to a thread that waits for one, else to a new one: a thread with its stack and its arena of memory
    /// costs more than most tasks.
    fn dispatch_task(self: &Arc<Self>, job: ThreadWork) -> io::Result<()> {
        let waiting = lock(&self.idle).as_mut().and_then(Vec::pop);
        let mut job = match waiting {
            None => job,
            Some(thread) => match thread.send(job) {
                Ok(()) => return Ok(()),
                Err(unsent) => unsent.0,
            },
        };
        let server = Arc::clone(self);
        let body = move || {
            loop {
                let (id, begun) = (job.1.id, Instant::now());
                let mut outcome = server.run(&job.0, job.1);
                outcome.micros = u64::try_from(begun.elapsed().as_micros()).unwrap_or(u64::MAX);
                let next = server.wait_for_work();
                server.finish(id, outcome);
                match next.and_then(|next| next.recv().ok()) {
                    Some(more) => job = more,
                    None => return,
                }
            }
        };
        thread::Builder::new().spawn(body).map(drop)
    }

    /// Says that this thread is about to be idle, before the end of its task is told: the next task may follow at once.
    fn wait_for_work(&self) -> Option<Receiver<ThreadWork>> {
        let (sender, receiver) = channel();
        lock(&self.idle).as_mut()?.push(sender);
        Some(receiver)
    }

    /// Runs one task in this thread.
    fn run(self: &Arc<Self>, task: &ModuleTask, job: Arc<TaskChannel>) -> ModuleOutcome {
        let cx = ModuleContext::over_channel(task, job, Arc::clone(self) as Arc<dyn FramePort>);
        catch_unwind(AssertUnwindSafe(|| modules::run(task, &cx))).unwrap_or_else(|panic| {
            let reason = panic
                .downcast_ref::<String>()
                .map(String::as_str)
                .or_else(|| panic.downcast_ref::<&str>().copied())
                .unwrap_or("no reason given");
            ModuleFailure::new(format!(
                "{} crashed, which is a bug in kopsrun: {reason}",
                task.module
            ))
            .into()
        })
    }

    fn finish(self: &Arc<Self>, id: u64, outcome: ModuleOutcome) {
        self.leave_result(&outcome);
        self.leave(id);
        let sent = self.send(&Frame::Control(ControlMessage::Done { id, outcome }));
        if let Err(WireError::TooLong(length)) = sent {
            let failure = ModuleFailure::new(format!(
                "the result is {} MiB, too large to return: write it to a file and fetch that",
                length >> 20
            ));
            self.send(&Frame::Control(ControlMessage::Done {
                id,
                outcome: failure.into(),
            }))
            .ok();
        }
        self.gone.notify_all();
    }

    /// Writes the result of a task that nobody waits for; the first one counts.
    fn leave_result(&self, outcome: &ModuleOutcome) {
        let Some(DiscardResult { file, jid, .. }) = lock(&self.alone).take() else {
            return;
        };
        let mut result = serde_json::to_value(outcome).unwrap_or_default();
        if let Some(result) = result.as_object_mut() {
            result.remove("kopsrun_micros");
        }
        result["ansible_job_id"] = jid.into();
        // Nobody is left who could be told that the disk is full; the file then says that the task still runs.
        modules::background::write_result(&file, &result).ok();
    }

    /// The channel has ended and the task goes on: until it ends, or its time is over.
    fn finish_detached(&self, limit: Duration) {
        let table = lock(&self.table);
        let (table, _) = self
            .gone
            .wait_timeout_while(table, limit, |table| {
                !table.tasks.is_empty() || table.alive > 0
            })
            .unwrap_or_else(PoisonError::into_inner);
        drop(table);
        let over = ModuleFailure::new(format!(
            "Job reached maximum time limit of {} seconds.",
            limit.as_secs()
        ));
        self.leave_result(&over.with("child_pid", std::process::id()).into());
    }

    /// The channel has ended: so does everything that was started through it.
    fn close(&self) {
        let limit = lock(&self.alone).as_ref().map(|alone| alone.limit);
        if let Some(limit) = limit {
            self.finish_detached(limit);
        }
        // Threads that wait for a task end.
        lock(&self.idle).take();
        let mut table = lock(&self.table);
        table.queues.clear();
        // Closes the input of each child, which then does the same as this.
        table.children.clear();
        for slot in table.tasks.values() {
            if let TaskSlot::Here(job) = slot {
                job.cancel(PATIENCE);
            }
        }
        table
            .tasks
            .retain(|_, slot| matches!(slot, TaskSlot::Here(_)));
        let (table, _) = self
            .gone
            .wait_timeout_while(table, LAST_WAIT, |table| {
                !table.tasks.is_empty() || table.alive > 0
            })
            .unwrap_or_else(PoisonError::into_inner);
        drop(table);
        self.program.remove_copy();
    }
}

#[cfg(test)]
mod tests;
