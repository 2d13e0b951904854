//! `kopsrun explain`: explains a message or an exit code, from `docs/troubleshooting.md`.

use crate::cli::context::CommandContext;
use crate::cli::failure::{CliFailure, ExitKind};
use crate::language::textwrap::fill;
use crate::step_engine::hint::suggest_command;
use clap::Args;

const PAGE: &str = include_str!("../../docs/troubleshooting.md");

/// Explain an exit code or a message, and what to do
#[derive(Debug, Args)]
#[command(
    after_help = "Examples:\n  kopsrun explain 3\n  kopsrun explain stuck\n  kopsrun explain 'node4: 10.0.0.14:22 refused the connection'"
)]
pub(crate) struct ExplainArgs {
    /// Exit code, keyword or message text [default: list all topics]
    #[arg(value_name = "CODE")]
    words: Vec<String>,
}

/// One `##` section of the troubleshooting page.
struct PageSection {
    /// The heading: a symptom, or an exit code and a keyword, separated by ", ".
    names: &'static str,
    text: &'static str,
}

pub(super) fn run(args: &ExplainArgs, context: &CommandContext) -> Result<u8, CliFailure> {
    let asked = args.words.join(" ");
    if asked.is_empty() {
        let all = sections().map(|section| format!("{}\n", section.names));
        context.print(&all.collect::<String>())?;
        return Ok(0);
    }
    let Some(section) = find(&asked) else {
        return Err(CliFailure::new(
            ExitKind::Input,
            format!("there is no explanation for '{asked}'"),
        )
        .hint(suggest_command("list all topics", "kopsrun explain")));
    };
    let text = paragraphs(section.text, context.columns().min(MAX_COLUMNS));
    context.print(&format!("{}\n\n{text}\n", section.names))?;
    Ok(0)
}

/// Lines longer than this are hard to read, however wide the terminal is.
const MAX_COLUMNS: usize = 100;

/// Wraps a section's text to `width`, each paragraph and list item separately. Leaves out the
/// transcripts, and the quoted lines, which are the messages that [`find`] matches.
fn paragraphs(text: &str, width: usize) -> String {
    let prose: String = text.split("```").step_by(2).collect();
    let text = prose.replace("\n\n\n\n", "\n\n");

    let mut parts: Vec<String> = Vec::new();
    let mut in_text = false;
    for line in text.lines().filter(|line| !line.starts_with("> ")) {
        let item = line.starts_with("- ") || line.starts_with(|c: char| c.is_ascii_digit());
        match parts.last_mut() {
            Some(last) if in_text && !item && !line.is_empty() => *last += &format!(" {line}"),
            _ => parts.push(line.to_owned()),
        }
        in_text = !line.is_empty();
    }
    let lines = parts.iter().map(|part| fill(part, width));
    lines.collect::<Vec<_>>().join("\n").trim().to_owned()
}

fn sections() -> impl Iterator<Item = PageSection> {
    PAGE.split("\n## ").skip(1).filter_map(|part| {
        let (names, text) = part.split_once('\n')?;
        // The next top-level heading is at the end of this part, and doesn't belong to it.
        let text = text.split("\n# ").next().unwrap_or(text);
        Some(PageSection { names, text })
    })
}

/// Finds a section by its name, or else by a message: the section's quoted lines are patterns, in
/// which `…` matches anything. A part of a heading, such as `budget`, counts last.
fn find(asked: &str) -> Option<PageSection> {
    let asked = asked.to_lowercase();
    let named = |section: &PageSection| {
        let heading = section.names.to_lowercase();
        heading.split(", ").any(|name| name == asked)
    };
    let longest_match = |section: &PageSection| {
        let patterns = section
            .text
            .lines()
            .filter_map(|line| line.strip_prefix("> "));
        let fits = patterns.filter(|line| matches_pattern(&asked, &line.to_lowercase()));
        // A longer pattern is less likely to match by chance.
        fits.map(str::len).max()
    };
    let found = sections().find(named).or_else(|| {
        let fitting = sections().filter_map(|section| Some((longest_match(&section)?, section)));
        fitting
            .max_by_key(|(length, _)| *length)
            .map(|(_, section)| section)
    });

    let has_word = |section: &PageSection| section.names.to_lowercase().contains(&asked);
    found.or_else(|| sections().find(has_word))
}

fn matches_pattern(text: &str, pattern: &str) -> bool {
    let mut rest = text;
    pattern
        .split('…')
        .map(str::trim)
        .all(|part| match rest.split_once(part) {
            Some((_, after)) => {
                rest = after;
                true
            }
            None => false,
        })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::connection::LinkError;
    use std::time::Duration;

    #[test]
    fn texts_are_broken_for_the_terminal() {
        let text = "> said\n\none two\nthree\n\n- four five\n- six\n";
        assert_eq!(paragraphs(text, 9), "one two\nthree\n\n- four\nfive\n- six");
    }

    #[test]
    fn every_exit_code_is_explained() {
        let lines = crate::cli::shared_args::EXIT_CODES.lines();
        let words = lines.filter_map(|line| line.split_whitespace().next());
        let codes: Vec<&str> = words.filter(|word| word.parse::<u8>().is_ok()).collect();
        assert!(codes.len() > 5);
        for code in codes {
            assert!(find(code).is_some(), "{code}");
        }
        for word in ["stuck", "refused", "locked", "interrupted", "budget"] {
            assert!(find(word).is_some(), "{word}");
        }
        assert!(find("whatever else").is_none());
    }

    #[test]
    fn ssh_errors_lead_to_their_help_section() {
        let host = "node1".to_owned();
        let address = "10.0.0.1:22".to_owned();
        let limit = Duration::from_secs(10);
        let errors = [
            (
                LinkError::Refused {
                    host: host.clone(),
                    address: address.clone(),
                },
                "refused connection",
            ),
            (
                LinkError::Timeout {
                    host: host.clone(),
                    address: address.clone(),
                    limit,
                },
                "timeout",
            ),
            (
                LinkError::Frozen {
                    host: host.clone(),
                    address,
                    limit,
                },
                "frozen",
            ),
            (
                LinkError::HostKeyChanged {
                    host: host.clone(),
                    name: "node1".to_owned(),
                    expected: Vec::new(),
                    algorithm: "ssh-ed25519".into(),
                    fingerprint: "SHA256:x".to_owned(),
                },
                "changed host key",
            ),
            (
                LinkError::AuthFailed {
                    host: host.clone(),
                    user: "root".to_owned(),
                    tried: Vec::new(),
                    offered: Vec::new(),
                    notes: Box::default(),
                },
                "login",
            ),
            (
                LinkError::SudoPassword {
                    host,
                    doing: "x".to_owned(),
                    reason: "y".to_owned(),
                },
                "sudo password",
            ),
        ];

        for (error, name) in errors {
            let section = find(&error.to_string()).map(|section| section.names);
            assert_eq!(section, Some(name), "{error}");
        }
    }
}
