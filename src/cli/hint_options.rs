//! Finds the typed options that a suggested command needs to reach the same cluster.
//!
//! The candidates are the options of [`OperationArgs`], as for a child process. Unlike a child, a
//! pasted command has the same terminal, directory and environment. So it keeps prompts and
//! relative paths, and needs nothing that came from a variable.

use super::command_line::{find_command, find_option};
use super::context::CommandContext;
use super::operation_args::OperationArgs;
use super::run_record;
use super::shared_args::RecordArgs;
use crate::journal;
use crate::step_engine::hint::HintCompleter;
use clap::parser::ValueSource;
use clap::{Arg, ArgMatches, Args, Command};
use std::path::PathBuf;

/// The options of [`OperationArgs`] that apply only to the command for which they were typed.
const FOR_ONE_COMMAND: [&str; 3] = ["limit", "accept-new-host-key", "shown-plan"];

/// An option of the command line.
struct TypedOption {
    /// The long name, without dashes.
    name: String,
    /// The value, or `None` for a flag.
    value: Option<String>,
}

/// The options of one command line that hints may repeat.
pub(crate) struct HintOptions {
    grammar: Command,
    typed: Vec<TypedOption>,
    records: RecordArgs,
}

impl HintOptions {
    /// Collects the options from `matches`, which `grammar` has parsed.
    pub(super) fn new(grammar: Command, matches: &ArgMatches) -> Self {
        let mut command = &grammar;
        let mut matches = matches;
        while let Some((name, inner)) = matches.subcommand()
            && let Some(subcommand) = command.find_subcommand(name)
        {
            command = subcommand;
            matches = inner;
        }

        let shared = OperationArgs::augment_args(Command::new("operation"));
        let mut typed = Vec::new();
        for name in shared.get_arguments().filter_map(Arg::get_long) {
            if !FOR_ONE_COMMAND.contains(&name)
                && let Some(option) = find_option(command, name)
            {
                typed.extend(read_typed(option, name, matches));
            }
        }

        let runs_dir = matches.try_get_one::<PathBuf>("runs_dir");
        let records = RecordArgs {
            runs_dir: runs_dir.ok().flatten().cloned(),
        };
        Self {
            grammar,
            typed,
            records,
        }
    }

    /// Returns the inventory of a run record as if it had been typed, for `resume`.
    pub(crate) fn from_inventory(sources: &[PathBuf], records: RecordArgs) -> Self {
        let typed = sources.iter().map(|source| TypedOption {
            name: "inventory".to_owned(),
            value: Some(source.display().to_string()),
        });
        Self {
            grammar: super::grammar(),
            typed: typed.collect(),
            records,
        }
    }

    pub(crate) fn into_completer(self, context: &CommandContext) -> HintCompleter {
        if self.typed.is_empty() {
            return HintCompleter::default();
        }

        let runs = run_record::root(&self.records, context);
        let has_inventory = move |id: &str| {
            journal::summary(&runs, id).is_some_and(|run| !run.meta.inventory.is_empty())
        };
        HintCompleter::new(move |arguments| self.list_missing(arguments, &has_inventory))
    }

    /// Returns the typed options that the command `arguments` accepts and doesn't have yet.
    /// `has_inventory` says whether the record of a run names its inventory.
    fn list_missing(
        &self,
        arguments: &[String],
        has_inventory: &dyn Fn(&str) -> bool,
    ) -> Vec<String> {
        if arguments.iter().any(|word| word == "--help") {
            return Vec::new();
        }
        let command = find_command(&self.grammar, arguments);

        // `resume` takes these from the run record, but not the login. The record of a run that
        // began on another controller has no inventory.
        let recorded: &[&str] = match arguments {
            [verb, id] if verb == "resume" && has_inventory(id) => &["inventory", "steps"],
            [_, verb, id, ..] if verb == "dismiss" && has_inventory(id) => &["inventory"],
            _ => &[],
        };

        // A record on the controller is shown without a store or a host.
        let is_local = matches!(arguments, [noun, verb, id, ..] if noun == "runs" && verb == "show" && has_inventory(id));

        let mut words = Vec::new();
        for typed in &self.typed {
            if is_local && typed.name != "runs-dir" {
                continue;
            }
            let Some(option) = find_option(command, &typed.name) else {
                continue;
            };
            let long = format!("--{}", typed.name);
            let short = option.get_short().map(|letter| format!("-{letter}"));
            let is_given = |word: &String| *word == long || Some(word) == short.as_ref();
            if recorded.contains(&typed.name.as_str()) || arguments.iter().any(is_given) {
                continue;
            }

            match &typed.value {
                Some(value) if value.starts_with('-') => words.push(format!("{long}={value}")),
                value => {
                    words.push(short.unwrap_or(long));
                    words.extend(value.clone());
                }
            }
        }
        words
    }
}

/// Returns each use of `option` on the command line, except those with a secret in their value.
fn read_typed(option: &Arg, name: &str, matches: &ArgMatches) -> Vec<TypedOption> {
    let id = option.get_id().as_str();
    if matches.value_source(id) != Some(ValueSource::CommandLine) {
        return Vec::new();
    }

    let with_value = |value: Option<String>| TypedOption {
        name: name.to_owned(),
        value,
    };
    if !option.get_action().takes_values() {
        return vec![with_value(None)];
    }
    let values = matches.get_raw(id).into_iter().flatten();
    values
        .map(|value| value.to_string_lossy().into_owned())
        .filter(|value| !has_secret(value))
        .map(|value| with_value(Some(value)))
        .collect()
}

/// Returns true if a run record would hide a part of `value`, if it is a URL with a password, or if
/// it is an SSH option that runs `sshpass`.
fn has_secret(value: &str) -> bool {
    let url = value.split_once("://");
    let login = url.and_then(|(_, rest)| rest.split_once('@'));
    journal::scrub(&[value.to_owned()]) != [value]
        || login.is_some_and(|(login, _)| login.contains(':'))
        || value.contains("sshpass")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn list_missing(typed: &str, suggested: &str) -> String {
        let parsed = crate::cli::parse(typed.split(' ').map(Into::into));
        let options: HintOptions = parsed.expect("a command line").hint_options;
        let arguments: Vec<String> = suggested.split(' ').map(str::to_owned).collect();
        let missing = options.list_missing(&arguments, &|id: &str| id == "ours");
        missing.join(" ")
    }

    #[test]
    fn a_suggested_command_gets_the_options_that_it_accepts() {
        let typed = "kopsrun -i a certs renew --runs-dir r -bu ops -l n1 --steps s --accept-new-host-key n1";
        for (suggested, expected) in [
            ("doctor", "-i a -b -u ops --runs-dir r --steps s"),
            ("etcd status", "-i a -b -u ops --runs-dir r"),
            ("exec n1 -b -m ping", "-i a -u ops --runs-dir r"),
            ("runs show ours", "--runs-dir r"),
            ("resume ours", "-b -u ops --runs-dir r"),
            ("resume adopted", "-i a -b -u ops --runs-dir r --steps s"),
            ("recover -i FILE", "-b -u ops --runs-dir r --steps s"),
            ("node fence --help", ""),
        ] {
            assert_eq!(list_missing(typed, suggested), expected, "{suggested}");
        }
    }

    #[test]
    fn no_secret_is_repeated() {
        let typed = "kopsrun status --ssh-common-args -Jbastion --ssh-extra-args -oSetEnv=1 -K \
                     --store s3://key:hunter2@bucket --store s3://bucket?token=hunter2 --store /srv";
        assert_eq!(
            list_missing(typed, "doctor"),
            "-K --ssh-common-args=-Jbastion --ssh-extra-args=-oSetEnv=1 --store /srv"
        );
    }
}
