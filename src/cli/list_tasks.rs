//! The output of `--syntax-check`, `--list-hosts`, `--list-tasks` and `--list-tags`, in the format
//! of ansible-playbook.

use super::context::CommandContext;
use super::failure::CliFailure;
use super::warnings;
use crate::language::value::text_repr;
use crate::runner::{self, PlayListing, PlaybookListing, PlaybookRequest};
use std::collections::BTreeSet;
use std::fmt::Write;

/// The items to list. If none is selected, only the syntax is checked.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ListingOptions {
    pub hosts: bool,
    pub tasks: bool,
    pub tags: bool,
}

/// Loads the playbooks and prints the requested lists, without connecting to any host.
pub(crate) fn list_playbooks(
    request: &PlaybookRequest,
    wanted: ListingOptions,
    context: &CommandContext,
) -> Result<u8, CliFailure> {
    let listings = runner::list(request)?;

    let is_syntax_check = !(wanted.hosts || wanted.tasks || wanted.tags);
    for warning in listings.iter().flat_map(|listing| &listing.warnings) {
        // Unsupported features don't matter for a listing. A syntax check reports each of them
        // once, at its first location.
        if warning.unsupported && !is_syntax_check {
            continue;
        }
        let at = warning.place.as_ref().map(|place| format!(" ({place})"));
        warnings::show_of(&warning.message, &at.unwrap_or_default(), context);
    }

    let text: String = listings
        .iter()
        .map(|listing| playbook(listing, wanted))
        .collect();
    context.print(&text)?;
    Ok(0)
}

fn playbook(listing: &PlaybookListing, wanted: ListingOptions) -> String {
    let mut text = format!("\nplaybook: {}\n", listing.playbook.display());
    if wanted.hosts || wanted.tasks || wanted.tags {
        for (index, play) in listing.plays.iter().enumerate() {
            text.push_str(&format_play(index + 1, play, wanted));
        }
    }
    text
}

fn format_play(number: usize, play: &PlayListing, wanted: ListingOptions) -> String {
    let mut text = format!(
        "\n  play #{number} ({}): {}\tTAGS: [{}]\n",
        play.patterns.join(","),
        play.name,
        play.tags.join(",")
    );

    if wanted.hosts {
        let _infallible = writeln!(
            text,
            "    pattern: [{}]\n    hosts ({}):",
            python_list_items(&play.patterns),
            play.hosts.len()
        );
        text.extend(play.hosts.iter().map(|host| format!("      {host}\n")));
    }

    if wanted.tasks {
        text.push_str("    tasks:\n");
        for task in &play.tasks {
            let role = task.role.iter().map(|role| format!("{role} : "));
            let role: String = role.collect();
            let tags = task.tags.join(", ");
            let _infallible = writeln!(text, "      {role}{}\tTAGS: [{tags}]", task.name);
        }
    }

    if wanted.tags {
        let of_tasks = play.tasks.iter().flat_map(|task| &task.tags);
        let all: BTreeSet<&str> = of_tasks.chain(&play.tags).map(String::as_str).collect();
        let all: Vec<&str> = all.into_iter().collect();
        let _infallible = writeln!(text, "      TASK TAGS: [{}]", all.join(", "));
    }
    text
}

/// Formats the items as Python prints a list of strings, without the brackets.
fn python_list_items(texts: &[String]) -> String {
    let mut printed = String::new();
    for (index, text) in texts.iter().enumerate() {
        printed.push_str(if index == 0 { "" } else { ", " });
        text_repr(text, &mut printed);
    }
    printed
}
