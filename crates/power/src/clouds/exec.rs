//! A program of the operator's own for clouds that aren't known here. It reads a question as JSON from its standard input
//! and writes the answer to its standard output:
//!
//! | `do` | answer |
//! |---|---|
//! | `closed` | `{"closed": null}`, or why nothing may be begun |
//! | `power` | `{"power": "running"}`, `stopped`, `missing` or another word |
//! | `reboot`, `off`, `on` | none |
//! | `replace` | `{"state": "going", "text": "…", "ticket": …}`, `done` or `failed` |
//!
//! `replace` is asked again and again until it is done or has failed, each time with the ticket of the answer before.
//! Any exit code but 0 is an error, which is reported with what the program wrote to standard error.

use super::{
    CloudError, CloudMachine, CloudProvider, PowerState, ReplacementProgress, ReplacementStage,
    progress, read,
};
use crate::PowerControl;
use crate::error::brief;
use crate::program::ExternalProgram;
use futures::future::BoxFuture;
use jiff::SignedDuration;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::time::Duration;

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
    program: ExternalProgram,
}

/// A program needs the machine also when its node is gone from Kubernetes.
#[derive(Serialize, Deserialize)]
struct ExecTicket {
    machine: CloudMachine,
    /// The program's own.
    ticket: Value,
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
            program: ExternalProgram {
                program,
                arguments: words.collect(),
                timeout,
            },
        })
    }

    async fn run_with_timeout(&self, question: Value) -> Result<Vec<u8>, CloudError> {
        let output = self.program.run(&question.to_string()).await?;
        if output.status.success() {
            Ok(output.stdout)
        } else {
            Err(self.program.describe_exit(&output))
        }
    }

    async fn answer<T: DeserializeOwned>(&self, question: Value) -> Result<T, CloudError> {
        let answer = self.run_with_timeout(question).await?;
        serde_json::from_slice(&answer).map_err(|error| {
            let text = brief(&String::from_utf8_lossy(&answer));
            self.program
                .fault(format!("invalid output: {error}: {text}"))
        })
    }
}

impl PowerControl for CloudProgram {
    fn name(&self) -> &str {
        &self.name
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

    fn set_power<'a>(
        &'a self,
        machine: &'a CloudMachine,
        is_on: bool,
    ) -> BoxFuture<'a, Result<(), CloudError>> {
        Box::pin(async move {
            let question = json!({ "do": if is_on { "on" } else { "off" }, "machine": machine });
            self.run_with_timeout(question).await.map(drop)
        })
    }
}

impl CloudProvider for CloudProgram {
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
                    self.program.program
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
