//! `kopsrun util completions`: prints completion scripts for shells. The scripts for bash, zsh and
//! fish call the hidden command `__complete` each time Tab is pressed.

mod cursor;
mod values;

use crate::cli::context::CommandContext;
use crate::cli::failure::CliFailure;
use clap::Args;
use clap_complete::Shell;
use cursor::CursorPosition;

const EXAMPLES: &str = "\
Examples:
  kopsrun util completions bash >/etc/bash_completion.d/kopsrun
  kopsrun util completions zsh >/usr/local/share/zsh/site-functions/_kopsrun
  kopsrun util completions fish >~/.config/fish/completions/kopsrun.fish

bash, zsh and fish also complete hosts, groups, backup sets, runs and modules.
Completion only reads local files. It runs no inventory script and opens no
connection.";

/// The exit code by which `__complete` leaves the word to the shell's completion of file names.
const FILE_NAMES: u8 = 3;

/// Print a shell completion script
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct CompletionsArgs {
    /// The shell that will load the script
    shell: Shell,
}

pub(super) fn run(args: &CompletionsArgs, context: &CommandContext) -> Result<u8, CliFailure> {
    match args.shell {
        Shell::Bash => context.print(include_str!("kopsrun.bash"))?,
        Shell::Zsh => context.print(include_str!("kopsrun.zsh"))?,
        Shell::Fish => context.print(include_str!("kopsrun.fish"))?,
        other => {
            let mut script = Vec::new();
            clap_complete::generate(other, &mut crate::cli::grammar(), "kopsrun", &mut script);
            context.print(&String::from_utf8_lossy(&script))?;
        }
    }
    Ok(0)
}

/// Print the candidates for the last word of a command line
#[derive(Debug, Args)]
pub(crate) struct CompleteArgs {
    /// The command line up to the cursor
    line: String,
    /// The end of the last word that the shell will replace: bash also splits words at `=` and `:`
    replaced: Option<String>,
}

/// A word that may follow, and its description.
type WordCandidate = (String, String);

/// Prints one candidate per line, followed by a tab and its description.
pub(crate) fn complete(args: &CompleteArgs, context: &CommandContext) -> Result<u8, CliFailure> {
    let (before, word) = cursor::split_line(&args.line);
    // These options may come before the command, where the grammar does not know them.
    if before
        .last()
        .is_some_and(|last| last == "-i" || last == "--inventory")
    {
        return Ok(FILE_NAMES);
    }

    let mut grammar = crate::cli::grammar();
    let before = crate::cli::command_line::normalize(&grammar, before.into_iter().map(Into::into));
    grammar.build();
    let position = CursorPosition::locate(&grammar, &before);
    let Some(candidates) = list_candidates(&position, &word, context) else {
        return Ok(FILE_NAMES);
    };

    let kept = args
        .replaced
        .as_deref()
        .and_then(|end| word.strip_suffix(end));
    let candidates = candidates
        .iter()
        .filter(|(name, _)| name.starts_with(&word));
    let lines =
        candidates.map(|(name, about)| format!("{}\t{about}\n", &name[kept.map_or(0, str::len)..]));
    context.print(&lines.collect::<String>())?;
    Ok(0)
}

/// Returns the candidates for `word`. Returns `None` if the word is a file name, or anything else
/// that kopsrun cannot complete.
fn list_candidates(
    position: &CursorPosition<'_>,
    word: &str,
    context: &CommandContext,
) -> Option<Vec<WordCandidate>> {
    let command = position.command;
    let values = |option, prefix: &str, word| {
        let (start, names) = values::list(option, word, &position.options, context)?;
        let names = names.into_iter();
        Some(
            names
                .map(|(name, about)| (format!("{prefix}{start}{name}"), about))
                .collect(),
        )
    };

    if position.is_after_options {
        return None;
    }
    if let Some(option) = position.open_option {
        return values(option, "", word);
    }
    if word.starts_with("--")
        && let Some((name, value)) = word.split_once('=')
    {
        return values(
            cursor::find_option(command, name)?,
            &format!("{name}="),
            value,
        );
    }

    if word.starts_with('-') {
        let options = command
            .get_arguments()
            .filter(|option| !option.is_hide_set());
        let options = options.filter_map(|option| {
            let about = option.get_help().map(ToString::to_string);
            Some((
                format!("--{}", option.get_long()?),
                about.unwrap_or_default(),
            ))
        });
        return Some(options.collect());
    }

    if command.has_subcommands() {
        let commands = command
            .get_subcommands()
            .filter(|subcommand| !subcommand.is_hide_set());
        let commands = commands.map(|subcommand| {
            let about = subcommand.get_about().map(ToString::to_string);
            (subcommand.get_name().to_owned(), about.unwrap_or_default())
        });
        return Some(commands.collect());
    }

    match position.positional() {
        Some(argument) => values(argument, "", word),
        None => Some(Vec::new()),
    }
}
