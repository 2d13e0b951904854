//! The options that a scheduled job, `serve` and `heal` pass to the kopsrun processes they start.
//! A child gets each of them that its command has.

use super::command_line::{find_command, find_option};
use super::context::CommandContext;
use super::failure::{CliFailure, ExitKind};
use super::shared_args::{BecomeArgs, ConnectionArgs, HostArgs};
use super::vault_secrets::VaultSecretArgs;
use std::fmt::Display;
use std::path::{Path, PathBuf};

/// The options for child processes. Each option is a single argument: `--name=value`.
pub(crate) struct ChildOptions {
    pub(super) words: Vec<String>,
}

impl ChildOptions {
    /// Returns the options that the command at the beginning of `line` accepts.
    pub(crate) fn select(&self, line: &[impl AsRef<str>]) -> Vec<String> {
        let grammar = super::grammar();
        let command = find_command(&grammar, line);
        let is_accepted = |word: &&String| {
            let name = word.split('=').next().unwrap_or_default();
            find_option(command, name.trim_start_matches('-')).is_some()
        };
        self.words.iter().filter(is_accepted).cloned().collect()
    }
}

/// A builder for the options of a command line.
pub(super) struct OptionWords<'a> {
    context: &'a CommandContext,
    pub words: Vec<String>,
}

fn refuse_prompt(is_asked: bool, option: &str, instead: &str) -> Result<(), CliFailure> {
    if !is_asked {
        return Ok(());
    }
    let message =
        format!("{option} needs a terminal, and the runs that this command starts have none");
    Err(CliFailure::new(ExitKind::Input, message)
        .hint(format!("use a file instead: {instead} FILE")))
}

impl<'a> OptionWords<'a> {
    pub(super) fn new(context: &'a CommandContext) -> Self {
        Self {
            context,
            words: Vec::new(),
        }
    }

    pub(super) fn add_values(&mut self, name: &str, values: impl IntoIterator<Item: Display>) {
        let words = values.into_iter().map(|value| format!("{name}={value}"));
        self.words.extend(words);
    }

    pub(super) fn add_paths<'p>(
        &mut self,
        name: &str,
        paths: impl IntoIterator<Item = &'p PathBuf>,
    ) {
        let context = self.context;
        let absolute = paths
            .into_iter()
            .map(|path| context.path(path).display().to_string());
        self.add_values(name, absolute);
    }

    pub(super) fn add_hosts(&mut self, args: &HostArgs) -> Result<(), CliFailure> {
        let HostArgs {
            inventory,
            // Each child names its own hosts.
            limit: _,
            secrets:
                VaultSecretArgs {
                    vault_ids,
                    vault_password_files,
                    ask_vault_password,
                },
        } = args;
        refuse_prompt(
            *ask_vault_password,
            "--ask-vault-password",
            "--vault-password-file",
        )?;

        self.add_paths("--inventory", inventory);
        self.add_paths("--vault-password-file", vault_password_files);
        for id in vault_ids {
            let (label, source) = id.split_once('@').unwrap_or(("", id));
            refuse_prompt(
                source == "prompt",
                "--vault-id with prompt",
                "--vault-password-file",
            )?;
            let path = self.context.path(Path::new(source));
            self.add_values("--vault-id", [format!("{label}@{}", path.display())]);
        }
        Ok(())
    }

    pub(super) fn add_connection(&mut self, args: &ConnectionArgs) -> Result<(), CliFailure> {
        let ConnectionArgs {
            user,
            private_key,
            ssh_common_args,
            ssh_extra_args,
            // kopsrun uses neither sftp nor scp.
            sftp_extra_args: _,
            scp_extra_args: _,
            connection,
            timeout,
            ask_pass,
            connection_password_file,
            forks,
            // The consent applies only to the host's current key, not to the keys of later runs.
            accept_new_host_key: _,
        } = args;
        refuse_prompt(*ask_pass, "--ask-pass", "--connection-password-file")?;

        self.add_values("--user", user);
        self.add_paths("--private-key", private_key);
        self.add_values("--ssh-common-args", ssh_common_args);
        self.add_values("--ssh-extra-args", ssh_extra_args);
        self.add_values("--connection", connection);
        self.add_values("--timeout", timeout);
        self.add_paths("--connection-password-file", connection_password_file);
        self.add_values("--forks", forks);
        Ok(())
    }

    pub(super) fn add_escalation(&mut self, args: &BecomeArgs) -> Result<(), CliFailure> {
        let BecomeArgs {
            escalate,
            become_user,
            become_method,
            ask_become_pass,
            become_password_file,
        } = args;
        refuse_prompt(
            *ask_become_pass,
            "--ask-become-pass",
            "--become-password-file",
        )?;

        if *escalate {
            self.words.push("--become".to_owned());
        }
        self.add_values("--become-user", become_user);
        self.add_values("--become-method", become_method);
        self.add_paths("--become-password-file", become_password_file);
        Ok(())
    }
}
