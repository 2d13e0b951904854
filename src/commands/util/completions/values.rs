//! Lists the possible values of an argument, based on its value name in the help. Only local files
//! are read, and nothing is run.

use super::WordCandidate;
use crate::cli::context::CommandContext;
use crate::cli::operation_args::OperationArgs;
use crate::cli::run_record;
use crate::language::inventory::Inventory;
use crate::language::playbook::documented_specs;
use crate::{backup, journal};
use clap::{Arg, Args, Command, FromArgMatches};

/// The options that say where hosts, backup sets and runs are found.
const LOCATIONS: [&str; 3] = ["inventory", "backups-dir", "runs-dir"];

/// Returns the start of `word` that stays unchanged, and the candidates that may follow it.
/// Returns `None` if kopsrun cannot know the values of the argument.
pub(super) fn list<'a>(
    argument: &Arg,
    word: &'a str,
    options: &[(&str, String)],
    context: &CommandContext,
) -> Option<(&'a str, Vec<WordCandidate>)> {
    let plain = |name: &str| (name.to_owned(), String::new());
    let choices = argument.get_possible_values();
    if !choices.is_empty() {
        let choices = choices.iter().filter(|choice| !choice.is_hide_set());
        return Some(("", choices.map(|choice| plain(choice.get_name())).collect()));
    }

    let locations = parse_locations(options)?;
    let inventory =
        || Inventory::load_names(&context.named_sources(&locations.hosts)).unwrap_or_default();
    let mut start = "";
    let mut values: Vec<WordCandidate> = match argument.get_value_names()?.first()?.as_str() {
        "NODE" | "NODES" | "HOST" | "MEMBER" => {
            inventory().hosts().iter().map(|host| plain(host)).collect()
        }
        "PATTERN" if !word.starts_with('@') => {
            start = word.trim_end_matches(|c| !",:!&".contains(c));
            let inventory = inventory();
            let names = inventory.groups().into_iter().chain(inventory.hosts());
            names.map(|name| plain(&name)).collect()
        }
        "SET" | "SETS" => {
            let sets = backup::list(&locations.backups(context))
                .unwrap_or_default()
                .sets;
            sets.iter()
                .rev()
                .map(|set| plain(&set.manifest.set))
                .collect()
        }
        "RUN" => {
            let runs =
                journal::list(&run_record::root(&locations.records, context)).unwrap_or_default();
            let runs = runs.into_iter().rev().map(|run| {
                let about = format!("{}, {}", run.meta.command, run.state.name());
                (run.meta.id, about)
            });
            std::iter::once(plain("last")).chain(runs).collect()
        }
        "MODULE" => documented_specs()
            .iter()
            .map(|spec| plain(spec.name))
            .collect(),
        _ => return None,
    };

    // A candidate is inserted into the command line unquoted, and the inventory may be untrusted:
    // a host could be named `--yes`.
    values.retain(|(name, _)| !name.starts_with('-'));
    values.retain(|(name, _)| {
        name.chars()
            .all(|c| c.is_alphanumeric() || "-_.".contains(c))
    });
    Some((start, values))
}

/// Parses the options in [`LOCATIONS`] with clap, so that environment variables apply as they will
/// for the command.
fn parse_locations(options: &[(&str, String)]) -> Option<OperationArgs> {
    let options = options.iter().filter(|(name, _)| LOCATIONS.contains(name));
    let grammar = OperationArgs::augment_args(Command::new("kopsrun").no_binary_name(true));
    let matches =
        grammar.try_get_matches_from(options.map(|(name, value)| format!("--{name}={value}")));
    OperationArgs::from_arg_matches(&matches.ok()?).ok()
}
