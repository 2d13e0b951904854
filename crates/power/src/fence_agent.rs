//! A program of ClusterLabs' fence-agents. It reads `key=value` lines from its standard input, so no password is in our argv
//! (<https://github.com/ClusterLabs/fence-agents/blob/main/doc/FenceAgentAPI.md>).

use crate::clouds::CloudMachine;
use crate::program::ExternalProgram;
use crate::{CloudError, PowerControl, PowerState};
use futures::future::BoxFuture;
use kopsrun_safe_types::secret::Secret;
use std::path::Path;
use std::process::Output;
use std::time::Duration;

/// An agent waits for the new state itself, and tries again.
const TIMEOUT: Duration = Duration::from_secs(120);
/// Options with one of these in their names have secrets.
const SECRET_WORDS: [&str; 5] = ["pass", "secret", "token", "key", "community"];

pub(crate) struct FenceAgent {
    name: String,
    program: ExternalProgram,
    lines: Secret<String>,
    secrets: Vec<Secret<String>>,
}

impl FenceAgent {
    pub(crate) fn new(
        name: &str,
        options: Vec<(String, Secret<String>)>,
    ) -> Result<Self, CloudError> {
        let is_word = |text: &str| {
            !text.is_empty()
                && text
                    .chars()
                    .all(|c| c.is_ascii_alphanumeric() || "_-".contains(c))
        };
        if !name.strip_prefix("fence_").is_some_and(is_word) {
            return Err(CloudError::Settings(
                "`agent` must be the name of a fence agent, such as fence_ipmilan".to_owned(),
            ));
        }
        for (key, value) in &options {
            let why = match key.replace('-', "_").as_str() {
                _ if !is_word(key) => "`options` has a name that is not one word".to_owned(),
                _ if value.expose().contains(['\n', '\r']) => {
                    format!("`options.{key}` has a line break")
                }
                "action" | "option" => {
                    format!("`options.{key}` is not allowed: the command decides that")
                }
                "missing_as_off" => format!(
                    "`options.{key}` is not allowed: a machine that is not found may still run"
                ),
                _ => continue,
            };
            return Err(CloudError::Settings(why));
        }
        // Packages put them there, and an ordinary user's PATH doesn't have it.
        let program = Some(format!("/usr/sbin/{name}")).filter(|path| Path::new(path).exists());
        let lines = options
            .iter()
            .map(|(key, value)| [key, "=", value.expose(), "\n"].concat());
        Ok(Self {
            name: name.to_owned(),
            program: ExternalProgram {
                program: program.unwrap_or_else(|| name.to_owned()),
                arguments: Vec::new(),
                timeout: TIMEOUT,
            },
            lines: Secret::new(lines.collect()),
            secrets: options
                .into_iter()
                .filter(|(key, _)| {
                    SECRET_WORDS
                        .iter()
                        .any(|word| key.to_lowercase().contains(word))
                })
                .map(|(_, value)| value)
                .collect(),
        })
    }

    async fn run_action(&self, action: &str) -> Result<Output, CloudError> {
        let input = Secret::new(format!("{}action={action}\n", self.lines.expose()));
        let mut output = self.program.run(input.expose()).await?;
        let log =
            crate::error::mask_secrets(&String::from_utf8_lossy(&output.stderr), &self.secrets);
        // It goes on without that option, perhaps with the default for an address.
        if let Some(line) = log
            .lines()
            .find(|line| line.contains("Ignoring unknown option"))
        {
            let name = line.split(['\'', '=']).nth(1).unwrap_or_default();
            return Err(CloudError::Settings(format!("it has no option `{name}`")));
        }
        output.stderr = log.into_bytes();
        Ok(output)
    }
}

impl PowerControl for FenceAgent {
    fn name(&self) -> &str {
        &self.name
    }

    fn power<'a>(&'a self, _: &'a CloudMachine) -> BoxFuture<'a, Result<PowerState, CloudError>> {
        Box::pin(async {
            let output = self.run_action("status").await?;
            match output.status.code() {
                Some(0) => Ok(PowerState::Running),
                // Many programs also end with 2 when they don't understand their input.
                Some(2) if String::from_utf8_lossy(&output.stdout).contains("Status: OFF") => {
                    Ok(PowerState::Stopped)
                }
                _ => Err(self.program.describe_exit(&output)),
            }
        })
    }

    fn set_power<'a>(
        &'a self,
        _: &'a CloudMachine,
        is_on: bool,
    ) -> BoxFuture<'a, Result<(), CloudError>> {
        Box::pin(async move {
            let output = self.run_action(if is_on { "on" } else { "off" }).await?;
            output
                .status
                .success()
                .then_some(())
                .ok_or_else(|| self.program.describe_exit(&output))
        })
    }
}
