//! What commands share: arguments, settings, prompts, exit codes. Only this module and `commands` read the environment, the home
//! directory and the terminal.
#![expect(clippy::print_stderr, reason = "this room talks to the terminal")]
#![expect(
    clippy::disallowed_methods,
    reason = "the one room that reads the environment and ends the process"
)]

pub(crate) mod ansible_argv;
pub(crate) mod backup_stores;
pub(crate) mod config;
pub(crate) mod connection_pool;
pub(crate) mod context;
pub(crate) mod etcd_fact_cache;
pub(crate) mod extra_vars;
pub(crate) mod failure;
mod inventory_scope;
pub(crate) mod list_tasks;
pub(crate) mod node_args;
pub(crate) mod operation_args;
pub(crate) mod output_settings;
pub(crate) mod profile;
pub(crate) mod resource_limits;
pub(crate) mod rolling_args;
pub(crate) mod run_playbooks;
pub(crate) mod run_programs;
pub(crate) mod run_record;
pub(crate) mod self_exec;
pub(crate) mod shard_args;
pub(crate) mod shared_args;
pub(crate) mod stderr_progress;
pub(crate) mod vault_secrets;
pub(crate) mod warnings;

use crate::commands::{CliCommand, dispatch};
use clap::{CommandFactory, FromArgMatches, Parser};
use context::CommandContext;
use failure::{CliFailure, ExitKind};
use shared_args::OutputFormat;
use std::future::Future;
use std::path::Path;
use std::process::ExitCode;

/// Repair Kubernetes clusters over SSH and run playbooks
///
/// kopsrun replaces nodes and etcd members, takes and restores backups, and runs Ansible playbooks.
#[derive(Debug, Parser)]
#[command(
    name = "kopsrun",
    version,
    propagate_version = true,
    subcommand_required = true,
    arg_required_else_help = true,
    after_help = shared_args::EXIT_CODES
)]
pub(crate) struct Cli {
    #[command(flatten)]
    output: shared_args::OutputArgs,
    #[command(subcommand)]
    verb: CliCommand,
}

/// All verbs with their options.
pub(crate) fn grammar() -> clap::Command {
    let daemons = ["heal", "serve"].into_iter();
    daemons.fold(Cli::command(), |cli, name| {
        cli.mut_subcommand(name, shared_args::settings_by_c)
    })
}

pub(crate) fn parse<T>(words: impl IntoIterator<Item = T>) -> Result<Cli, clap::Error>
where
    T: Into<std::ffi::OsString> + Clone,
{
    Cli::from_arg_matches(&grammar().try_get_matches_from(words)?)
}

/// The exit code after a defect of kopsrun's own, as that of an unexpected exception in Ansible.
const UNEXPECTED: u8 = 250;

/// Runs the command that was typed.
pub fn main() -> ExitCode {
    host::keep_memory_private();
    let words = ansible_argv::translate_arguments(std::env::args_os());
    let cli = parse(&words).unwrap_or_else(|error| error.exit());
    let plain = words
        .iter()
        .skip(1)
        .map(|word| word.to_string_lossy().into_owned());
    let context = match CommandContext::new(&cli.output, arguments_after_verb(plain)) {
        Ok(context) => context,
        Err(failure) => {
            eprintln!(
                "error: {}",
                failure
                    .faults
                    .first()
                    .map(|fault| fault.message.as_str())
                    .unwrap_or_default()
            );
            return failure.kind.into();
        }
    };
    let work = std::panic::AssertUnwindSafe(|| dispatch(&cli.verb, &context));
    match std::panic::catch_unwind(work) {
        // The panic has told itself on standard error.
        Err(_) => ExitCode::from(UNEXPECTED),
        Ok(Ok(code)) => ExitCode::from(code),
        Ok(Err(failure)) => {
            report(&failure, &context);
            failure.kind.into()
        }
    }
}

/// What was typed, without the verb.
fn arguments_after_verb(words: impl Iterator<Item = String>) -> Vec<String> {
    let cli = grammar();
    let is_verb = |word: &str| cli.find_subcommand(word).is_some();
    let mut words: Vec<String> = words.collect();
    if let Some(verb) = words.iter().position(|word| is_verb(word)) {
        words.remove(verb);
    }
    words
}

/// Runs a command line that was typed before, in the directory where it was typed.
pub(crate) fn run_command_line(words: &[String], directory: &Path) -> Result<u8, CliFailure> {
    let line = || std::iter::once("kopsrun".to_owned()).chain(words.iter().cloned());
    let cli = parse(line()).map_err(|error| {
        CliFailure::new(
            ExitKind::Input,
            format!("the recorded command line is not valid for this kopsrun version: {error}"),
        )
    })?;
    std::env::set_current_dir(directory).map_err(|error| {
        let dir = directory.display();
        CliFailure::new(
            ExitKind::Input,
            format!("can't change to the original working directory {dir}: {error}"),
        )
    })?;
    let context = CommandContext::new(&cli.output, arguments_after_verb(words.iter().cloned()))?;
    dispatch(&cli.verb, &context)
}

/// Runs a verb that talks to hosts. Ctrl-C cancels it through the context.
pub(crate) fn block_on<T>(
    context: &CommandContext,
    work: impl Future<Output = Result<T, CliFailure>>,
) -> Result<T, CliFailure> {
    resource_limits::open_many_files();
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .build()
        .map_err(|error| {
            CliFailure::new(
                ExitKind::Broken,
                format!("threads can't be started: {error}"),
            )
        })?;
    let result = runtime.block_on(async {
        context::watch_signals(context.cancel.clone()).map_err(|error| {
            CliFailure::new(
                ExitKind::Broken,
                format!("signal handlers can't be installed: {error}"),
            )
        })?;
        if self_exec::is_supervised(context) {
            self_exec::end_with_input(context.cancel.clone());
        }
        work.await
    });
    // Connections that don't close must not keep the command from ending.
    runtime.shutdown_timeout(std::time::Duration::from_millis(500));
    result
}

/// Says why a verb ended early: on standard error for people, on standard output for machines.
pub(crate) fn report(failure: &CliFailure, context: &CommandContext) {
    if context.format == OutputFormat::Json {
        let begin = context.line_begin();
        let _closed = context.print(&format!("{begin}{}\n", failure.json()));
        return;
    }
    for fault in &failure.faults {
        let text = crate::output::snippet::draw(fault, context.color);
        eprint!("{}", crate::output::result_text::escape_control(&text));
    }
}

#[cfg(test)]
mod tests;
