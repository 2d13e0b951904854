//! Holds every command to the grammar in docs/command-line.md.

use super::*;
use crate::cli::command_line::find_option;
use crate::cli::skip_check::SafetyCheck;
use clap::ValueEnum;
use std::collections::{BTreeMap, BTreeSet};

/// Returns each visible command below the root, with its name without `kopsrun`.
pub(in crate::cli) fn list_commands() -> Vec<(String, Command)> {
    let mut root = crate::cli::grammar().term_width(100);
    root.build();
    let mut all = Vec::new();
    let mut rest = vec![root];
    while let Some(parent) = rest.pop() {
        let commands = parent.get_subcommands();
        for command in commands.filter(|one| !one.is_hide_set() && one.get_name() != "help") {
            let name = command.get_bin_name().unwrap_or_default();
            let name = name.trim_start_matches("kopsrun ");
            all.push((name.to_owned(), command.clone()));
            rest.push(command.clone());
        }
    }
    all
}

/// Returns each visible option of kopsrun's own commands, with the name of its command.
fn list_own_options() -> Vec<(String, Arg)> {
    let mut all = Vec::new();
    for (name, command) in list_commands() {
        let verb = name.split(' ').next().unwrap_or_default();
        if verb == "util" && !name.contains("shadow") || !OF_ANSIBLE.contains(&verb) {
            let options = command.get_arguments();
            let options = options.filter(|one| !one.is_hide_set() && !one.is_positional());
            all.extend(options.map(|option| (name.clone(), option.clone())));
        }
    }
    all
}

/// Returns the name of the option's value, or an empty text for a flag.
fn name_value(option: &Arg) -> &str {
    let names = option.get_value_names().unwrap_or_default();
    match names.first() {
        Some(name) if option.get_action().takes_values() => name,
        _ => "",
    }
}

fn accepts(option: &Arg, value: &str) -> bool {
    let alone = Arg::new("value").long("value");
    let alone = alone.value_parser(option.get_value_parser().clone());
    let parsed = Command::new("test").arg(alone);
    parsed
        .try_get_matches_from(["test", "--value", value])
        .is_ok()
}

#[test]
fn the_lists_name_commands() {
    let names: Vec<String> = list_commands().into_iter().map(|one| one.0).collect();
    for list in [LIMITED, WITHOUT_BACKUPS, WITHOUT_STEP_FILES] {
        for name in list.split(", ") {
            assert!(names.iter().any(|known| known == name), "{name}");
        }
    }
}

#[test]
fn a_preview_is_plan_and_understands_dry_run() {
    for (name, option) in list_own_options() {
        assert!(
            !matches!(option.get_long(), Some("check" | "dry-run")),
            "{name}"
        );
    }

    for (name, command) in list_commands() {
        let preview = find_option(&command, "plan").or(find_option(&command, "check"));
        let aliases = preview.and_then(Arg::get_all_aliases).unwrap_or_default();
        assert_eq!(preview.is_some(), aliases.contains(&"dry-run"), "{name}");

        // These ask about an earlier run, whose plan was shown then.
        let asks = find_option(&command, "yes").is_some();
        let is_exempt = ["resume", "runs dismiss"].contains(&name.as_str());
        assert!(!asks || is_exempt || preview.is_some(), "{name}");
    }
}

#[test]
fn times_and_versions_have_one_syntax() {
    for (name, option) in list_own_options() {
        let place = format!("{name} {option}");
        match name_value(&option) {
            "TIME" => {
                let is_borrowed = matches!(option.get_long(), Some("timeout" | "grace-period"));
                assert!(accepts(&option, "1d") && accepts(&option, "24h"), "{place}");
                assert_eq!(accepts(&option, "30"), is_borrowed, "{place}");
            }
            "VERSION" => {
                let versions = ["1.35", "v1.35", "1.35.2", "v1.35.2"];
                assert!(versions.iter().all(|one| accepts(&option, one)), "{place}");
                assert!(!accepts(&option, "latest"), "{place}");
            }
            unit => assert!(!["SECONDS", "MINUTES", "DAYS"].contains(&unit), "{place}"),
        }
    }
}

#[test]
fn an_option_takes_the_same_kind_of_value_everywhere() {
    let mut values: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    for (_, option) in list_own_options() {
        let long = option.get_long().unwrap_or_default();
        let kinds = values.entry(format!("--{long}")).or_default();
        kinds.insert(name_value(&option).to_owned());
        if let Some(letter) = option.get_short() {
            let meanings = values.entry(format!("-{letter}")).or_default();
            meanings.insert(long.to_owned());
        }
    }

    values.retain(|_, kinds| kinds.len() > 1);
    assert!(values.is_empty(), "{values:#?}");
}

#[test]
fn only_skip_check_waives_a_check() {
    let mut offered = BTreeSet::new();
    for (name, option) in list_own_options() {
        let long = option.get_long().unwrap_or_default();
        let waives = ["without-", "despite-", "allow-", "ignore-", "force-", "un"];
        assert!(
            !waives.iter().any(|start| long.starts_with(start)),
            "{name} {option}"
        );

        if long == "skip-check" {
            let checks = option.get_possible_values();
            assert!(checks.len() < SafetyCheck::value_variants().len(), "{name}");
            offered.extend(checks.iter().map(|check| check.get_name().to_owned()));
        }
    }

    assert_eq!(offered.len(), SafetyCheck::value_variants().len());
    let page = include_str!("../../../docs/command-line.md");
    for check in offered {
        assert!(page.contains(&format!("| `{check}` |")), "{check}");
    }
}

#[test]
fn an_unused_option_is_refused() {
    for (line, reason) in [
        ("node cordon a --passphrase-file b", "uses no backup sets"),
        ("etcd status --store b", "uses no backup sets"),
        ("status --steps b", "runs no step files"),
        ("replace-node a --limit b", "can't be limited"),
        ("patch --skip-check trial-start", "possible values: backup"),
    ] {
        let words = format!("kopsrun {line}");
        let parsed = crate::cli::parse(words.split(' ').map(Into::into));
        let error = parsed.map(drop).expect_err(line).to_string();
        assert!(error.contains(reason), "{error}");
    }
}
