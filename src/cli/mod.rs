//! Code that the commands share: arguments, settings, prompts and exit codes. Only this module and
//! `commands` read the environment, the home directory and the terminal.
#![expect(clippy::print_stderr, reason = "this room talks to the terminal")]
#![expect(
    clippy::disallowed_methods,
    reason = "the one room that reads the environment and ends the process"
)]

pub(crate) mod ansible_argv;
pub(crate) mod backup_stores;
mod child_options;
pub(crate) mod command_line;
pub(crate) mod config;
pub(crate) mod confine;
pub(crate) mod connection_pool;
pub(crate) mod context;
mod default_inventory;
pub(crate) mod encryption_args;
pub(crate) mod etcd_fact_cache;
pub(crate) mod extra_vars;
pub(crate) mod failure;
mod grammar;
mod guesses;
mod help;
pub(crate) mod hint_options;
mod installed_ansible;
mod inventory_scope;
pub(crate) mod list_tasks;
pub(crate) mod live_output;
pub(crate) mod log_file;
pub(crate) mod node_args;
pub(crate) mod operation_args;
pub(crate) mod output_file;
pub(crate) mod output_settings;
pub(crate) mod plan_args;
pub(crate) mod playbook_request;
pub(crate) mod profile;
pub(crate) mod prompt;
pub(crate) mod python_callbacks;
pub(crate) mod resource_limits;
pub(crate) mod rolling_args;
pub(crate) mod run_playbooks;
pub(crate) mod run_programs;
pub(crate) mod run_record;
pub(crate) mod runtime;
#[cfg(feature = "daemons")]
pub(crate) mod self_exec;
pub(crate) mod set_objects;
pub(crate) mod shard_args;
pub(crate) mod shared_args;
pub(crate) mod skip_check;
pub(crate) mod slow_hosts;
pub(crate) mod span_log;
pub(crate) mod stderr_progress;
mod team_keys;
pub(crate) mod values;
pub(crate) mod vault_secrets;
pub(crate) mod warnings;

use crate::commands::{CliCommand, dispatch};
use clap::{CommandFactory, FromArgMatches, Parser};
use context::CommandContext;
use failure::{CliFailure, ExitKind};
use hint_options::HintOptions;
pub(crate) use runtime::block_on;
use shared_args::OutputFormat;
use std::ffi::OsString;
use std::path::Path;
use std::process::ExitCode;

/// Repair, back up and upgrade Kubernetes clusters over SSH
///
/// kopsrun replaces nodes and etcd members, takes and restores backups, upgrades and patches, and runs Ansible playbooks.
#[derive(Debug, Parser)]
#[command(
    name = "kopsrun",
    version,
    propagate_version = true,
    subcommand_required = true,
    arg_required_else_help = true,
    override_usage = "kopsrun [-i INVENTORY] [-o FORMAT] <COMMAND>",
    after_help = "Help for a command: kopsrun COMMAND -h\nOutput options and exit codes: kopsrun --help",
    after_long_help = shared_args::EXIT_CODES
)]
pub(crate) struct Cli {
    #[command(flatten)]
    output: shared_args::OutputArgs,
    #[command(subcommand)]
    verb: CliCommand,
}

/// Returns the definition of the command line: all commands with their options.
pub(crate) fn grammar() -> clap::Command {
    help::arrange(Cli::command().mut_subcommands(|command| grammar::apply_rules(command, "")))
}

/// A valid command line.
struct ParsedLine {
    cli: Cli,
    /// The arguments in the form that a run record stores.
    arguments: Vec<String>,
    hint_options: HintOptions,
}

impl ParsedLine {
    /// Reads the environment and the settings. Returns the command, and the context to run it in.
    fn into_context(self) -> Result<(CliCommand, CommandContext), CliFailure> {
        let Cli { output, verb } = self.cli;
        let mut context = CommandContext::new(&output, self.arguments, verb.only_reads())?;
        context.hint_completer = self.hint_options.into_completer(&context);
        Ok((verb, context))
    }
}

fn parse(words: impl IntoIterator<Item = OsString>) -> Result<ParsedLine, clap::Error> {
    let mut grammar = grammar();
    let typed: Vec<OsString> = words.into_iter().collect();
    let words = command_line::normalize(&grammar, typed.iter().cloned());
    let matches = grammar.try_get_matches_from_mut(&words);
    let matches = matches.map_err(|mut error| {
        guesses::add_tip(&grammar, &typed, &words, &mut error);
        error
    })?;
    Ok(ParsedLine {
        cli: Cli::from_arg_matches(&matches)?,
        arguments: command_line::record_arguments(&words),
        hint_options: HintOptions::new(grammar, &matches),
    })
}

/// The exit code for an invalid command line (`EX_USAGE`). The usual code 2 would mean "unhealthy"
/// to a monitor that runs `status`.
const WRONG_COMMAND_LINE: u8 = 64;
/// The exit code for an invalid command line when kopsrun is called as one of Ansible's programs.
const WRONG_ANSIBLE_COMMAND_LINE: u8 = 2;

/// Prints the usage error, or the requested help or version, and returns the exit code.
fn report_usage(error: &clap::Error, words: &[OsString]) -> ExitCode {
    let _closed = error.print();
    ExitCode::from(if !error.use_stderr() {
        0
    } else if ansible_argv::is_ansible(words) {
        WRONG_ANSIBLE_COMMAND_LINE
    } else {
        WRONG_COMMAND_LINE
    })
}

/// The exit code after a panic. Ansible uses the same code for an unexpected exception.
const UNEXPECTED: u8 = 250;

/// Runs the command that was typed.
pub fn main() -> ExitCode {
    host::keep_memory_private();

    let words: Vec<OsString> = std::env::args_os().collect();
    let parsed = match parse(words.iter().cloned()) {
        Ok(parsed) => parsed,
        Err(error) => return report_usage(&error, &words),
    };

    let (verb, mut context) = match parsed.into_context() {
        Ok(prepared) => prepared,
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

    context.as_ansible = ansible_argv::is_ansible(&words);
    let run_command = std::panic::AssertUnwindSafe(|| dispatch(&verb, &context));
    match std::panic::catch_unwind(run_command) {
        // The panic message is already on standard error.
        Err(_) => ExitCode::from(UNEXPECTED),
        // An interrupted prompt counts as an interruption, whatever the command has returned.
        Ok(_) if prompt::was_interrupted() => ExitKind::Interrupted.into(),
        Ok(Ok(code)) => ExitCode::from(code),
        Ok(Err(failure)) => {
            report(&failure, &context);
            failure.kind.into()
        }
    }
}

/// Runs a recorded command line in its original working directory.
pub(crate) fn run_command_line(words: &[String], directory: &Path) -> Result<u8, CliFailure> {
    let line = std::iter::once("kopsrun".into()).chain(words.iter().map(OsString::from));
    let parsed = parse(line).map_err(|error| {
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

    let (verb, context) = parsed.into_context()?;
    dispatch(&verb, &context)
}

/// Reports why a command failed: as text on standard error, or as JSON on standard output.
pub(crate) fn report(failure: &CliFailure, context: &CommandContext) {
    for fault in &failure.faults {
        let text = crate::output::result_text::escape_control(&fault.message);
        log_file::append("ERROR", &format!("ERROR! {text}"), context);
    }

    if context.format == OutputFormat::Json {
        let begin = context.line_begin();
        let json = failure.json(&context.hint_completer);
        let _closed = context.print(&format!("{begin}{json}\n"));
        return;
    }
    for (fault, _) in failure.complete_faults(&context.hint_completer) {
        let text = crate::output::snippet::draw(&fault, context.color);
        eprint!("{}", crate::output::result_text::escape_control(&text));
    }
}

#[cfg(test)]
mod tests;
