//! The Python process in which ansible-core runs, and calls to it. `server.py` is the other end.

use serde::Deserialize;
use serde_json::{Value as Json, json};
use std::collections::{BTreeMap, HashMap};
use std::io::{BufRead, BufReader, Write};
use std::path::Path;
use std::process::{Child, ChildStdin, ChildStdout, Command, Stdio};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{self, Receiver, Sender};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

const BOOTSTRAP: &str = include_str!("bootstrap.py");
const EXITED: &str = "the Python process of ansible-core has exited";

/// Where Ansible or a plugin prints.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OutputStream {
    Stdout,
    Stderr,
}

/// Shows what Ansible or a plugin prints.
pub type PrintText = Arc<dyn Fn(OutputStream, &str) + Send + Sync>;

/// An exception, or why Python can't be asked.
#[derive(Debug, Clone, Deserialize, thiserror::Error)]
#[error("{message}")]
pub struct PythonError {
    pub message: String,
    /// Something undefined was used.
    pub undefined: bool,
}

impl PythonError {
    pub(crate) fn new(message: impl Into<String>) -> Self {
        Self {
            message: message.into(),
            undefined: false,
        }
    }
}

/// What Python says next in a call.
pub enum PythonMessage {
    /// It waits for [`PythonCall::reply`].
    Question(Json),
    /// The end of the call.
    Answer(Json),
}

/// Calls that wait for messages, by id. None: the process has exited.
type OpenCalls = Mutex<Option<HashMap<u64, Sender<Json>>>>;

pub(super) struct PythonProcess {
    child: Child,
    /// Closed, which ends the program, when this is dropped.
    input: Mutex<Option<ChildStdin>>,
    calls: Arc<OpenCalls>,
    next: AtomicU64,
}

impl PythonProcess {
    /// `start` has the sources and the settings. Like all else it goes through the pipe, never through the command line.
    pub(super) fn start(
        python: &Path,
        environment: Option<&BTreeMap<String, String>>,
        start: &Json,
        print: PrintText,
    ) -> Result<Self, String> {
        let mut command = Command::new(python);
        if let Some(environment) = environment {
            command.env_clear().envs(environment);
        }
        let mut child = command
            .args(["-c", BOOTSTRAP])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            .spawn()
            .map_err(|error| format!("{} can't be started: {error}", python.display()))?;
        let (input, output) = (child.stdin.take(), child.stdout.take());
        let process = Self {
            child,
            input: Mutex::new(input),
            calls: Arc::new(Mutex::new(Some(HashMap::new()))),
            next: AtomicU64::new(0),
        };
        let mut output = BufReader::new(output.ok_or(EXITED)?);
        process.send(start).map_err(|error| error.message)?;
        let first = read_message(&mut output).ok_or(EXITED)?;
        if let Some(error) = first["error"].as_str() {
            return Err(format!("{}: {error}", python.display()));
        }
        let calls = Arc::clone(&process.calls);
        std::thread::Builder::new()
            .spawn(move || deliver_messages(output, &calls, &print))
            .map_err(|error| format!("a thread can't be started: {error}"))?;
        Ok(process)
    }

    pub(super) fn begin(self: &Arc<Self>, mut request: Json) -> Result<PythonCall, PythonError> {
        let id = self.next.fetch_add(1, Ordering::Relaxed);
        let (sender, inbox) = mpsc::channel();
        match lock(&self.calls).as_mut() {
            Some(calls) => calls.insert(id, sender),
            None => return Err(PythonError::new(EXITED)),
        };
        let call = PythonCall {
            process: Arc::clone(self),
            id,
            inbox: Arc::new(Mutex::new(inbox)),
        };
        request["id"] = id.into();
        self.send(&request)?;
        Ok(call)
    }

    fn send(&self, message: &Json) -> Result<(), PythonError> {
        let line = format!("{message}\n");
        let mut input = lock(&self.input);
        let sent = input.as_mut().map(|input| input.write_all(line.as_bytes()));
        sent.and_then(Result::ok)
            .ok_or_else(|| PythonError::new(EXITED))
    }
}

impl Drop for PythonProcess {
    fn drop(&mut self) {
        drop(lock(&self.input).take());
        drop(self.child.wait());
    }
}

fn read_message(output: &mut BufReader<ChildStdout>) -> Option<Json> {
    let mut line = String::new();
    output.read_line(&mut line).ok()?;
    serde_json::from_str(&line).ok()
}

/// Gives each message to its call, until the process ends.
fn deliver_messages(mut output: BufReader<ChildStdout>, calls: &OpenCalls, print: &PrintText) {
    while let Some(message) = read_message(&mut output) {
        if let Some(text) = message["stdout"].as_str() {
            print(OutputStream::Stdout, text);
        } else if let Some(text) = message["stderr"].as_str() {
            print(OutputStream::Stderr, text);
        } else if let (Some(id), Some(calls)) = (message["id"].as_u64(), lock(calls).as_mut()) {
            let sender = match message.get("question") {
                Some(_) => calls.get(&id).cloned(),
                None => calls.remove(&id),
            };
            drop(sender.map(|sender| sender.send(message)));
        }
    }
    *lock(calls) = None;
}

/// One call that is under way. When it is dropped before its answer, the plugin ends at its next question.
pub struct PythonCall {
    process: Arc<PythonProcess>,
    id: u64,
    inbox: Arc<Mutex<Receiver<Json>>>,
}

impl PythonCall {
    /// What blocks until the next message comes, for a thread that may block.
    pub fn receiver(&self) -> impl FnOnce() -> Result<PythonMessage, PythonError> + use<> {
        let inbox = Arc::clone(&self.inbox);
        move || {
            let mut message = lock(&inbox).recv().map_err(|_| PythonError::new(EXITED))?;
            if let Ok(error) = PythonError::deserialize(&message["error"]) {
                return Err(error);
            }
            Ok(match message.get_mut("question") {
                Some(question) => PythonMessage::Question(question.take()),
                None => PythonMessage::Answer(message["answer"].take()),
            })
        }
    }

    pub fn reply(&self, reply: &Json) -> Result<(), PythonError> {
        self.process.send(&json!({ "id": self.id, "reply": reply }))
    }

    /// Waits for the answer, and replies to the questions before it.
    pub fn finish(self, mut reply: impl FnMut(&Json) -> Json) -> Result<Json, PythonError> {
        loop {
            match self.receiver()()? {
                PythonMessage::Question(question) => self.reply(&reply(&question))?,
                PythonMessage::Answer(answer) => return Ok(answer),
            }
        }
    }
}

impl Drop for PythonCall {
    fn drop(&mut self) {
        let calls = &self.process.calls;
        let open = lock(calls)
            .as_mut()
            .and_then(|calls| calls.remove(&self.id));
        if open.is_some() {
            drop(self.process.send(&json!({ "id": self.id })));
        }
    }
}

pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
