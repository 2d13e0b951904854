//! `kopsrun util man`: generates manual pages from the command line grammar.

use crate::cli::context::CommandContext;
use crate::cli::failure::{CliFailure, ExitKind};
use crate::commands::doc;
use clap::Args;
use std::path::PathBuf;

/// Write a manual page for each command
#[derive(Debug, Args)]
#[command(
    after_help = "Examples:\n  kopsrun util man --output-dir /usr/local/share/man/man1\n  man kopsrun-replace-node"
)]
pub(crate) struct ManArgs {
    /// Target directory (must exist)
    #[arg(long, value_name = "DIR")]
    output_dir: PathBuf,
    /// Write Markdown instead: commands.md and modules.md
    #[arg(long, hide = true)]
    markdown: bool,
}

pub(super) fn run(args: &ManArgs, context: &CommandContext) -> Result<u8, CliFailure> {
    let dir = context.path(&args.output_dir);
    let wrong = |error| CliFailure::new(ExitKind::Input, format!("{}: {error}", dir.display()));
    if args.markdown {
        let pages = [("commands.md", commands()), ("modules.md", doc::page())];
        for (name, text) in pages {
            std::fs::write(dir.join(name), text).map_err(wrong)?;
        }
        return Ok(0);
    }
    clap_mangen::generate_to(crate::cli::grammar(), &dir).map_err(wrong)?;
    Ok(0)
}

/// Returns a Markdown page with the `--help` text of every command.
fn commands() -> String {
    let mut text =
        "# Commands\n\nThe output of `kopsrun COMMAND --help` for every command.\n".to_owned();
    let mut grammar = crate::cli::grammar().term_width(100);
    grammar.build();
    add_commands(&mut grammar, 1, &mut text);
    text
}

fn add_commands(command: &mut clap::Command, depth: usize, text: &mut String) {
    let name = command.get_bin_name().unwrap_or(command.get_name());
    let marks = "#".repeat(depth.clamp(2, 4));
    let heading = format!("\n{marks} {name}\n\n```text\n");
    *text += &heading;
    *text += command.render_long_help().to_string().trim_end();
    *text += "\n```\n";

    for verb in command.get_subcommands_mut() {
        if !verb.is_hide_set() && verb.get_name() != "help" {
            add_commands(verb, depth + 1, text);
        }
    }
}

#[cfg(test)]
mod tests {
    /// Makes every change of an option or a help text visible in a review. `INSTA_UPDATE=always`
    /// accepts the change.
    #[test]
    fn help_of_all_commands() {
        // The help shows the current values of environment variables, which must not be compared.
        let filters = vec![(r"\[env:\s+(\w+)=[^\]]*\]", "[env: $1=]")];
        insta::with_settings!({ filters => filters, snapshot_path => "../../../tests/vectors", prepend_module_to_snapshot => false }, {
            insta::assert_snapshot!("help", super::commands());
        });
    }
}
