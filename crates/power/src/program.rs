//! A program on the controller that gets its question on standard input, bounded in time and output.

use crate::error::{CloudError, brief};
use rustix::process::{Pid, Signal, kill_process_group};
use std::process::{Output, Stdio};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt};
use tokio::process::{Child, Command};

/// More than this is no answer, and no message for people.
const LONGEST: u64 = 1 << 20;

pub(crate) struct ExternalProgram {
    pub program: String,
    pub arguments: Vec<String>,
    pub timeout: Duration,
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

impl ExternalProgram {
    pub(crate) fn fault(&self, why: String) -> CloudError {
        CloudError::Program {
            program: self.program.clone(),
            why,
        }
    }

    pub(crate) async fn run(&self, question: &str) -> Result<Output, CloudError> {
        match tokio::time::timeout(self.timeout, self.run_to_end(question)).await {
            Ok(answer) => answer,
            Err(_) => Err(self.fault(format!("killed after {} s", self.timeout.as_secs_f32()))),
        }
    }

    async fn run_to_end(&self, question: &str) -> Result<Output, CloudError> {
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
                input.write_all(question.as_bytes()).await.ok();
            }
        };
        let ((), output, errors) = tokio::join!(write, all(output), all(errors));
        let (output, errors) = (output.map_err(cannot)?, errors.map_err(cannot)?);
        if output.len() as u64 > LONGEST || errors.len() as u64 > LONGEST {
            return Err(self.fault(format!("its output is larger than {LONGEST} bytes")));
        }
        let status = family.wait_end().await.map_err(cannot)?;
        Ok(Output {
            status,
            stdout: output,
            stderr: errors,
        })
    }

    pub(crate) fn describe_exit(&self, output: &Output) -> CloudError {
        let errors = brief(&String::from_utf8_lossy(&output.stderr));
        self.fault(format!("{}: {errors}", output.status))
    }
}

async fn all(stream: Option<impl AsyncRead + Unpin>) -> std::io::Result<Vec<u8>> {
    let mut content = Vec::new();
    if let Some(stream) = stream {
        stream.take(LONGEST + 1).read_to_end(&mut content).await?;
    }
    Ok(content)
}
