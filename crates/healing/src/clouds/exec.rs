//! A program of the operator's own for clouds that aren't known here. It reads a question as JSON from its standard input
//! and writes the answer to its standard output:
//!
//! | `do` | answer |
//! |---|---|
//! | `closed` | `{"closed": null}`, or why nothing may be begun |
//! | `power` | `{"power": "running"}`, `stopped`, `missing` or another word |
//! | `reboot` | none |
//! | `replace` | `{"state": "going", "text": "…", "ticket": …}`, `done` or `failed` |
//!
//! `replace` is asked again and again until it is done or has failed, each time with the ticket of the answer before.
//! Any exit code but 0 is an error, which is reported with what the program wrote to standard error.

use super::error::brief;
use super::{
    CloudError, CloudMachine, CloudProvider, PowerState, ReplacementProgress, ReplacementStage,
    progress, read,
};
use futures::future::BoxFuture;
use jiff::SignedDuration;
use rustix::process::{Pid, Signal, kill_process_group};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::process::Stdio;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt};
use tokio::process::{Child, Command};

/// More than this is no answer, and no message for people.
const LONGEST: u64 = 1 << 20;

#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ExecSettings {
    /// The program and its arguments; there is no shell.
    pub command: Vec<String>,
    /// For one question. A program that takes longer is killed with all that it has started.
    #[serde(default = "timeout")]
    pub timeout: SignedDuration,
}

fn timeout() -> SignedDuration {
    SignedDuration::from_secs(60)
}

pub struct CloudProgram {
    name: String,
    program: String,
    arguments: Vec<String>,
    timeout: Duration,
}

/// A program needs the machine also when its node is gone from Kubernetes.
#[derive(Serialize, Deserialize)]
struct ExecTicket {
    machine: CloudMachine,
    /// The program's own.
    ticket: Value,
}

/// A process with its children, which end when nobody waits for it any more.
struct ProcessGroup {
    child: Child,
    group: Option<Pid>,
}

impl Drop for ProcessGroup {
    fn drop(&mut self) {
        // The id is still its own, because nobody has waited for the child: see `ended`.
        if let Some(group) = self.group {
            kill_process_group(group, Signal::KILL).ok();
        }
    }
}

impl ProcessGroup {
    async fn wait_end(&mut self) -> std::io::Result<std::process::ExitStatus> {
        let status = self.child.wait().await;
        self.group = None;
        status
    }
}

impl CloudProgram {
    pub fn new(name: String, settings: ExecSettings) -> Result<Self, CloudError> {
        let wrong = |why: &str| CloudError::Settings(format!("{name}: {why}"));
        let mut words = settings.command.into_iter();
        let program = words.next().filter(|program| !program.is_empty());
        let program = program.ok_or_else(|| wrong("`command` is empty"))?;
        let timeout = Duration::try_from(settings.timeout);
        let timeout = timeout.map_err(|_| wrong("`timeout` is negative"))?;
        Ok(Self {
            name,
            program,
            arguments: words.collect(),
            timeout,
        })
    }

    fn fault(&self, why: String) -> CloudError {
        CloudError::Program {
            program: self.program.clone(),
            why,
        }
    }

    async fn run_with_timeout(&self, question: Value) -> Result<Vec<u8>, CloudError> {
        match tokio::time::timeout(self.timeout, self.run(question)).await {
            Ok(answer) => answer,
            Err(_) => Err(self.fault(format!("killed after {} s", self.timeout.as_secs_f32()))),
        }
    }

    async fn run(&self, question: Value) -> Result<Vec<u8>, CloudError> {
        let cannot = |error: std::io::Error| self.fault(error.to_string());
        let mut child = Command::new(&self.program)
            .args(&self.arguments)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .process_group(0)
            .kill_on_drop(true)
            .spawn()
            .map_err(cannot)?;
        let (input, output, errors) =
            (child.stdin.take(), child.stdout.take(), child.stderr.take());
        let group = child.id().and_then(|id| Pid::from_raw(id.cast_signed()));
        let mut family = ProcessGroup { child, group };
        let write = async {
            if let Some(mut input) = input {
                // A program that isn't interested in the question closes its end.
                input.write_all(question.to_string().as_bytes()).await.ok();
            }
        };
        let ((), output, errors) = tokio::join!(write, all(output), all(errors));
        let (output, errors) = (output.map_err(cannot)?, errors.map_err(cannot)?);
        if output.len() as u64 > LONGEST || errors.len() as u64 > LONGEST {
            return Err(self.fault(format!("its output is larger than {LONGEST} bytes")));
        }
        let status = family.wait_end().await.map_err(cannot)?;
        if status.success() {
            return Ok(output);
        }
        let errors = brief(&String::from_utf8_lossy(&errors));
        Err(self.fault(format!("{status}: {errors}")))
    }

    async fn answer<T: DeserializeOwned>(&self, question: Value) -> Result<T, CloudError> {
        let answer = self.run_with_timeout(question).await?;
        serde_json::from_slice(&answer).map_err(|error| {
            let text = brief(&String::from_utf8_lossy(&answer));
            self.fault(format!("invalid output: {error}: {text}"))
        })
    }
}

async fn all(stream: Option<impl AsyncRead + Unpin>) -> std::io::Result<Vec<u8>> {
    let mut content = Vec::new();
    if let Some(stream) = stream {
        stream.take(LONGEST + 1).read_to_end(&mut content).await?;
    }
    Ok(content)
}

impl CloudProvider for CloudProgram {
    fn name(&self) -> &str {
        &self.name
    }

    fn blocking_reason(&self) -> BoxFuture<'_, Result<Option<String>, CloudError>> {
        #[derive(Deserialize)]
        struct DescribeAnswer {
            closed: Option<String>,
        }
        Box::pin(async {
            let answer: DescribeAnswer = self.answer(json!({ "do": "closed" })).await?;
            Ok(answer.closed)
        })
    }

    fn power<'a>(
        &'a self,
        machine: &'a CloudMachine,
    ) -> BoxFuture<'a, Result<PowerState, CloudError>> {
        #[derive(Deserialize)]
        struct ReplaceAnswer {
            power: String,
        }
        Box::pin(async move {
            let question = json!({ "do": "power", "machine": machine });
            let answer: ReplaceAnswer = self.answer(question).await?;
            Ok(match answer.power.as_str() {
                "running" => PowerState::Running,
                "stopped" => PowerState::Stopped,
                "missing" => PowerState::Missing,
                _ => PowerState::Changing(answer.power),
            })
        })
    }

    fn reboot<'a>(&'a self, machine: &'a CloudMachine) -> BoxFuture<'a, Result<(), CloudError>> {
        Box::pin(async move {
            let question = json!({ "do": "reboot", "machine": machine });
            self.run_with_timeout(question).await.map(drop)
        })
    }

    fn replace<'a>(
        &'a self,
        machine: &'a CloudMachine,
        ticket: Option<&'a Value>,
    ) -> BoxFuture<'a, Result<ReplacementProgress, CloudError>> {
        #[derive(Deserialize)]
        struct ProgressAnswer {
            state: ReplacementState,
            #[serde(default)]
            text: String,
            #[serde(default)]
            ticket: Value,
        }
        #[derive(Deserialize)]
        #[serde(rename_all = "lowercase")]
        enum ReplacementState {
            Going,
            Done,
            Failed,
        }
        Box::pin(async move {
            let Some(kept) = read::<ExecTicket>(ticket)? else {
                let machine = machine.clone();
                let ticket = Value::Null;
                let state = ReplacementStage::Going(format!(
                    "{} will be called to replace the machine",
                    self.program
                ));
                return progress(&ExecTicket { machine, ticket }, state);
            };
            let question =
                json!({ "do": "replace", "machine": kept.machine, "ticket": kept.ticket });
            let answer: ProgressAnswer = self.answer(question).await?;
            let text = brief(&answer.text);
            let state = match answer.state {
                ReplacementState::Going => ReplacementStage::Going(text),
                ReplacementState::Done => ReplacementStage::Done(text),
                ReplacementState::Failed => ReplacementStage::Failed(text),
            };
            let (machine, ticket) = (kept.machine, answer.ticket);
            progress(&ExecTicket { machine, ticket }, state)
        })
    }
}
