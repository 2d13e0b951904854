//! Every command that the documentation and the help show is one that kopsrun understands.

use super::grammar;
use super::parse;
use clap::error::ErrorKind;
use std::fs;
use std::path::Path;

/// Commands in a text: in its examples, and between backticks.
fn commands(text: &str, is_page: bool) -> Vec<String> {
    let quoted = text.split('`').skip(1).step_by(2);
    let mut fenced = !is_page;
    let examples = text.lines().filter(|line| {
        fenced ^= is_page && line.starts_with("```");
        fenced || line.starts_with("    ")
    });
    let examples = examples.map(|line| line.trim_start().trim_start_matches("$ "));
    let all = quoted.chain(examples).map(|part| part.replace('\n', " "));
    let mut commands: Vec<String> = all.filter(|part| part.starts_with("kopsrun ")).collect();
    // What follows tells about the command, or takes what it prints.
    for command in &mut commands {
        let ends = ["  ", " # ", " | ", " >", " && ", "; ", " &", "…", "..."];
        let end = ends.iter().filter_map(|end| command.find(end)).min();
        command.truncate(end.unwrap_or(command.len()));
    }
    commands.retain(|command| !command.starts_with("kopsrun COMMAND"));
    commands
}

fn helps(command: &clap::Command, found: &mut Vec<(String, String)>) {
    let help = command.get_after_long_help().map(ToString::to_string);
    found.extend(help.map(|help| (format!("kopsrun {} --help", command.get_name()), help)));
    command.get_subcommands().for_each(|sub| helps(sub, found));
}

#[test]
fn commands_of_the_documentation_are_understood() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let pages = fs::read_dir(root.join("docs")).expect("docs").flatten();
    let pages = pages
        .map(|page| page.path())
        .chain([root.join("README.md"), root.join("ARCHITECTURE.md")]);
    let pages = pages.filter(|page| page.extension().is_some_and(|kind| kind == "md"));
    let mut texts: Vec<(String, String)> = pages
        .map(|page| {
            (
                page.display().to_string(),
                fs::read_to_string(&page).expect("a page"),
            )
        })
        .collect();
    helps(&grammar(), &mut texts);
    let (mut wrong, mut count) = (Vec::new(), 0);
    for (place, text) in &texts {
        for command in commands(text, place.ends_with(".md")) {
            // A quote that is closed on the next line.
            let Ok(words) = host::words::split(&command) else {
                continue;
            };
            count += 1;
            match parse(words.into_iter().map(Into::into)) {
                Ok(_) => {}
                // A verb may be named without all that it needs.
                Err(error)
                    if [
                        ErrorKind::MissingRequiredArgument,
                        ErrorKind::MissingSubcommand,
                        ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand,
                        ErrorKind::DisplayHelp,
                        ErrorKind::DisplayVersion,
                    ]
                    .contains(&error.kind()) => {}
                Err(error) => wrong.push(format!("{place}: {command}: {error}")),
            }
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
    assert!(count > 200, "only {count} commands were found");
}

/// Scenarios carry the important ones out (`follow_hint`). Here all are held against the commands and options that there are.
#[test]
fn commands_in_hints_exist() {
    let mut root = grammar();
    root.build();
    let (mut wrong, mut count) = (Vec::new(), 0);
    let sources = [
        "crates/operations",
        "crates/healing",
        "crates/backup",
        "crates/cluster",
        "src/commands",
    ];
    let mut paths = sources
        .map(|name| Path::new(env!("CARGO_MANIFEST_DIR")).join(name))
        .to_vec();
    while let Some(path) = paths.pop() {
        paths.extend(
            fs::read_dir(&path)
                .into_iter()
                .flatten()
                .flatten()
                .map(|entry| entry.path()),
        );
        let text = fs::read_to_string(&path).unwrap_or_default();
        let code = text
            .lines()
            .filter(|line| line.contains('"') && !line.trim_start().starts_with("//"));
        for hint in code.flat_map(|line| line.split(": kopsrun ").skip(1)) {
            let hint = hint
                .split(['"', ';', ',', '.', '\'', ')', '\\'])
                .next()
                .unwrap_or_default();
            let mut command = &root;
            count += 1;
            for word in hint.split(' ').filter(|word| !word.starts_with('{')) {
                let exists = match (word.strip_prefix("--"), command.find_subcommand(word)) {
                    (Some(option), _) => command
                        .get_arguments()
                        .any(|known| known.get_long() == Some(option)),
                    (None, Some(below)) => {
                        command = below;
                        true
                    }
                    (None, None) => !command.is_subcommand_required_set(),
                };
                wrong.extend((!exists).then(|| format!("{}: {word} in {hint}", path.display())));
            }
        }
    }
    assert!(wrong.is_empty() && count > 80, "of {count}: {wrong:#?}");
}
