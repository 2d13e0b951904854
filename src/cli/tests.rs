//! Checks that kopsrun accepts every command that the documentation and the help show.

use super::grammar;
use super::parse;
use clap::error::ErrorKind;
use std::fs;
use std::path::Path;

/// Returns the commands in `text` that begin with `program`, from examples and between backticks.
fn commands(text: &str, is_page: bool, program: &str) -> Vec<String> {
    let text = text.replace(" \\\n    -", " -");
    let quoted = text.split('`').skip(1).step_by(2);
    let mut fenced = !is_page;
    let examples = text.lines().filter(|line| {
        fenced ^= is_page && line.starts_with("```");
        fenced || line.starts_with("    ")
    });
    let examples = examples.map(|line| line.trim_start().trim_start_matches("$ "));
    let all = quoted.chain(examples).map(|part| part.replace('\n', " "));
    let mut commands: Vec<String> = all.filter(|part| part.starts_with(program)).collect();

    // Cut off what follows the command: a comment, a pipe, a redirection or another command.
    for command in &mut commands {
        let ends = ["  ", " # ", " | ", " >", " && ", "; ", " &", "…", "..."];
        let end = ends.iter().filter_map(|end| command.find(end)).min();
        command.truncate(end.unwrap_or(command.len()));
    }
    commands.retain(|command| !command.starts_with("kopsrun COMMAND"));
    commands
}

/// Returns the Makefile targets and project scripts that `text` names but that don't exist.
fn find_missing_scripts(root: &Path, text: &str) -> Vec<String> {
    let all = ["make ", "benches/", "lab/lab ", ".ci/", "packaging/"]
        .map(|program| commands(text, true, program));
    let mut all = all.concat();
    all.retain(|command| match command.split(' ').collect::<Vec<_>>()[..] {
        ["make", target, ..] => !include_str!("../../Makefile").contains(&format!("\n{target}:")),
        [script, ..] => !root.join(script).exists(),
        [] => false,
    });
    all
}

/// Adds the long help text of `command` and of all its subcommands to `found`, each with a label.
fn helps(command: &clap::Command, found: &mut Vec<(String, String)>) {
    let help = command.get_after_long_help().map(ToString::to_string);
    found.extend(help.map(|help| (format!("kopsrun {} --help", command.get_name()), help)));
    command.get_subcommands().for_each(|sub| helps(sub, found));
}

#[test]
fn commands_of_the_documentation_are_understood() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let pages = fs::read_dir(root.join("docs")).expect("docs").flatten();
    let pages = pages.map(|page| page.path()).chain(
        [
            "README.md",
            "ARCHITECTURE.md",
            "CONTRIBUTING.md",
            "lab/README.md",
        ]
        .map(|name| root.join(name)),
    );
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

    let mut wrong = Vec::new();
    let mut count = 0;
    for (place, text) in &texts {
        wrong.extend(
            find_missing_scripts(root, text)
                .iter()
                .map(|command| format!("{place}: {command}: not found")),
        );
        for command in commands(text, place.ends_with(".md"), "kopsrun ") {
            // Skip a command with a quote that is closed on the next line.
            let Ok(words) = host::words::split(&command) else {
                continue;
            };
            count += 1;
            match parse(words.into_iter().map(Into::into)) {
                Ok(_) => {}
                // The text may name a command without its required arguments.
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

/// The folders and files whose messages, comments and scripts name commands.
const SOURCES: &str = "src crates playbooks roles lab benches packaging examples docs/monitoring .ci .github Makefile SECURITY.md";

/// Words after `: kopsrun` that show that it is the subject of a sentence, not a command.
const PROSE: [&str; 6] = ["and", "can't", "is", "needs", "offers", "prepares"];

/// Returns the commands that a line advises or quotes, without the leading `kopsrun`.
fn find_hints(line: &str) -> impl Iterator<Item = &str> {
    let starts = [": kopsrun ", "`kopsrun ", "<code>kopsrun "];
    let hints = starts
        .into_iter()
        .flat_map(|start| line.split(start).skip(1));
    hints
        .filter(|hint| {
            !PROSE
                .iter()
                .any(|word| hint.split(' ').next() == Some(word))
        })
        .filter_map(|hint| {
            hint.split(['"', ';', ',', '.', '\'', ')', '\\', '`', '<', '|', '{', '…'])
                .next()
        })
}

/// Returns the fixed words of each command that `text` builds with `suggest_command`, without the
/// leading `kopsrun`.
fn find_suggested(text: &str) -> Vec<String> {
    let calls = text.split("suggest_command(").skip(1);
    let commands = calls.filter_map(|call| {
        let statement = call.split(";\n").next()?;
        let statement = statement.split("suggest_options(").next()?;
        let (_, rest) = statement.split_once("\"kopsrun ")?;
        let literals = rest.split(".words(\"");
        let words: Vec<_> = literals.filter_map(|part| part.split('"').next()).collect();
        Some(words.join(" "))
    });
    commands.collect()
}

/// Returns the path and the text of each file in `places`, which are separated by spaces.
fn read_sources(places: &str) -> Vec<(String, String)> {
    let mut sources = Vec::new();
    let top = Path::new(env!("CARGO_MANIFEST_DIR"));
    let mut paths: Vec<_> = places.split(' ').map(|name| top.join(name)).collect();
    while let Some(path) = paths.pop() {
        let entries = fs::read_dir(&path).into_iter().flatten().flatten();
        paths.extend(
            entries
                .map(|entry| entry.path())
                .filter(|path| !path.ends_with(file!())),
        );
        let text = fs::read_to_string(&path).unwrap_or_default();
        sources.push((path.display().to_string(), text));
    }
    sources
}

/// Returns the first word that is neither a command nor an option of its command.
fn find_unknown_word<'a>(root: &clap::Command, hint: &'a str) -> Option<&'a str> {
    let mut command = root;
    let mut words = hint
        .split_whitespace()
        .take_while(|word| !["--", "COMMAND", "ansible-playbook"].contains(word));
    words.find(|word| {
        if let Some(option) = word.strip_prefix("--") {
            let name = option.split('=').next();
            return !command
                .get_arguments()
                .any(|known| known.get_long() == name);
        }
        let below = command.find_subcommand(word);
        command = below.unwrap_or(command);
        below.is_none() && command.is_subcommand_required_set()
    })
}

/// Checks all hints against the existing commands and options. Scenarios also run the important
/// hints (`follow_hint`).
#[test]
fn commands_in_hints_exist() {
    let mut root = grammar();
    root.build();

    let mut wrong = Vec::new();
    let mut count = 0;
    for (path, text) in read_sources(SOURCES) {
        let quoted = text.lines().flat_map(find_hints).map(str::to_owned);
        for hint in quoted.chain(find_suggested(&text)) {
            count += 1;
            let word = find_unknown_word(&root, &hint);
            wrong.extend(word.map(|word| format!("{path}: {word} in {hint}")));
        }
    }

    assert!(wrong.is_empty() && count > 300, "of {count}: {wrong:#?}");
    let call = r#"suggest_command(why, "kopsrun etcd remove").value(id).words("--plan")"#;
    assert_eq!(find_suggested(call), ["etcd remove --plan"]);
    for stale in ["etcd coldstart", "drain node4", "etcd status --crashes 2"] {
        assert!(find_unknown_word(&root, stale).is_some(), "{stale}");
    }
}

/// The files in which a text that is no hint names a command: a note of a plan, a message, a
/// warning or a line of a report. Such a command is for reading, and gets no options.
const FILES_WITH_NOTES: &str = "\
    api_route/mod.rs apply/compare.rs backup/backup_locations.rs backup/list.rs commands/doc.rs \
    configuration/rules.rs src/step_directory.rs src/encryption_faults.rs init/mod.rs \
    init/summary.rs members/apply.rs membership/decide.rs operation/summary.rs \
    rebuild/configuration.rs renew_certs/collect_facts.rs src/secrets_status.rs \
    restore_etcd/decide.rs schedule/job_key.rs schedule/units.rs settings_drift/node.rs \
    shadow/record.rs src/reporter.rs steps/keys.rs src/remove_keys.rs steps/stale_objects.rs \
    src/update_apiservers.rs upgrade/check_requirements.rs upgrade_etcd/obstacles.rs \
    set_changes/mod.rs recovery/emptied_cluster.rs recovery/lost_control_plane.rs";

/// Returns true if `text` has a command without a placeholder after a colon.
fn has_plain_command(root: &clap::Command, text: &str) -> bool {
    let is_placeholder =
        |word: &str| word.len() > 2 && word.chars().all(|c| c.is_ascii_uppercase());
    text.split(": kopsrun ").skip(1).any(|rest| {
        let command = rest.split(['"', ';', '\\']).next().unwrap_or_default();
        let verb = command.split(' ').next().unwrap_or_default();
        root.find_subcommand(verb).is_some() && !command.split(' ').any(is_placeholder)
    })
}

const SOURCES_WITH_HINTS: &str = "src crates/healing/src crates/reports/src crates/operations/src \
    crates/steps/src crates/state/src crates/tools/src crates/facts/src crates/step-engine/src";

/// A command in plain text gets no `-i`, and is missing in the JSON. `suggest_command` builds one.
#[test]
fn no_hint_has_a_command_as_plain_text() {
    let root = grammar();
    let mut wrong = Vec::new();
    for (path, text) in read_sources(SOURCES_WITH_HINTS) {
        if !path.ends_with(".rs") || path.ends_with("tests.rs") {
            continue;
        }
        let has_notes = FILES_WITH_NOTES.split(' ').any(|file| path.ends_with(file));

        let mut before = "";
        for line in text.lines().take_while(|line| *line != "mod tests {") {
            let opens_hint = |code: &str| code.contains(".hint(") || code.contains(".advise(");
            let is_hint = opens_hint(line) || opens_hint(before) && before.ends_with('(');
            let is_comment = line.trim_start().starts_with("//");
            if !is_comment && (is_hint || !has_notes) && has_plain_command(&root, line) {
                wrong.push(format!("{path}: {}", line.trim()));
            }
            before = line;
        }
    }

    assert!(wrong.is_empty(), "{wrong:#?}");
    assert!(has_plain_command(&root, "see why: kopsrun doctor"));
    assert!(!has_plain_command(&root, "add it: kopsrun add-node NODE"));
}

/// The web page builds no request itself. It relies on the command line and its defaults.
#[cfg(feature = "daemons")]
#[test]
fn every_form_of_the_web_page_is_a_command_line() {
    use crate::server::operation_catalog::{FieldKind, catalog};
    let fingerprint = format!("SHA256:{}", "A".repeat(43));
    for form in catalog(&["/site.yml".into()]) {
        let values = form.fields.iter().map(|field| {
            let value = match field.kind {
                FieldKind::Host | FieldKind::OtherHost | FieldKind::HostList | FieldKind::Limit => {
                    "node4"
                }
                FieldKind::Version => "v1.34.3",
                FieldKind::Flag => "on",
                FieldKind::Days => "30",
                FieldKind::RebootPolicy => "always",
                FieldKind::Object => "deployment/web",
                FieldKind::Namespace => "shop",
                FieldKind::BackupSet => "cluster-1",
                FieldKind::Fingerprint => &fingerprint,
            };
            (field.name.to_owned(), value.to_owned())
        });

        let line = form.command_line(&values.collect(), false, |_| true);
        let words = [vec!["kopsrun".to_owned()], line.expect("a line")].concat();
        let parsed = grammar().try_get_matches_from(&words);
        assert!(parsed.is_ok(), "{words:?}: {parsed:?}");
    }
}
