//! Answers the usual wrong guesses of a command or an option with the right one.
//!
//! clap only suggests similar spellings. These guesses come from kubectl, etcdctl, kubeadm and other
//! tools, and are spelt nothing like the answer.

use clap::Command;
use clap::error::{ContextKind, ContextValue, Error, ErrorKind};
use host::words::quote;
use std::ffi::OsString;

/// The first words of a guess, and the words that replace them. The first match counts.
const COMMANDS: &[(&str, &str)] = &[
    ("add", "add-node"),
    ("backup cat", "backup show"),
    ("backup certs", "backup create --only certs"),
    ("backup cron", "backup schedule add"),
    ("backup delete", "backup prune"),
    ("backup etcd", "backup create --only etcd"),
    ("backup ls", "backup list"),
    ("backup restore", "restore etcd"),
    ("backup save", "backup create"),
    ("backup schedule create", "backup schedule add"),
    ("backup schedule delete", "backup schedule remove"),
    ("backup test", "backup drill"),
    ("certs backup", "backup create --only certs"),
    ("certs check-expiration", "certs list"),
    ("certs diff", "backup diff --only certs"),
    ("certs restore", "restore certs"),
    ("certs status", "certs list"),
    ("check", "doctor"),
    ("completion", "util completions"),
    ("cordon", "node cordon"),
    ("create", "apply"),
    ("dashboard", "access dashboard"),
    ("drain", "node drain"),
    ("drill", "backup drill"),
    ("etcd backup", "backup create --only etcd"),
    ("etcd health", "etcd status"),
    ("etcd member add", "etcd add"),
    ("etcd member list", "etcd status"),
    ("etcd member remove", "etcd remove"),
    ("etcd members", "etcd status"),
    ("etcd replace", "replace-node"),
    ("etcd restore", "restore etcd"),
    ("etcd snapshot restore", "restore etcd"),
    ("etcd snapshot save", "backup create --only etcd"),
    ("etcd snapshot", "backup create --only etcd"),
    ("fence", "node fence"),
    ("get nodes", "status"),
    ("heal explain", "heal status"),
    ("health", "doctor"),
    ("history", "runs"),
    ("kubeconfig", "access kubeconfig"),
    ("node add", "add-node"),
    ("node delete", "remove-node"),
    ("node list", "status"),
    ("node patch", "patch --limit"),
    ("node reboot", "patch --reboot always --limit"),
    ("node remove", "remove-node"),
    ("node replace", "replace-node"),
    ("nodes", "status"),
    ("playbook", "play"),
    ("port-forward", "access tunnel"),
    ("reboot", "patch --reboot always --limit"),
    ("remove", "remove-node"),
    ("replace", "replace-node"),
    ("restore commit", "restore etcd --commit"),
    ("restore namespace", "restore objects --all --namespace"),
    ("run", "play"),
    ("runs list", "runs"),
    ("schedule", "backup schedule"),
    ("snapshot list", "backup list"),
    ("snapshot restore", "restore etcd"),
    ("snapshot save", "backup create --only etcd"),
    ("snapshot verify", "backup drill"),
    ("snapshot", "backup create --only etcd"),
    ("tunnel", "access tunnel"),
    ("ui", "serve"),
    ("uncordon", "node uncordon"),
];

/// Guessed options, and what to write instead. An answer counts only if the command has the option
/// with which it begins.
const OPTIONS: &[(&str, &str)] = &[
    ("--version --kubernetes-version --target", "--to VERSION"),
    ("--node --nodes --host --hosts", "--limit HOSTS"),
    ("--to --file --out", "--output-file FILE"),
    ("--to --dir --out", "--output-dir DIR"),
    ("--from", "--installer TOOL"),
    ("-c", "--config FILE"),
    ("--interval", "--every TIME"),
    ("--schedule --at", "--cron FIELDS"),
    ("--verify", "--drill"),
    ("--days --older-than", "--keep-within TIME"),
    ("--days", "--valid-for TIME"),
    (
        "--retain --retention --keep-last --keep-daily --keep-weekly --keep-monthly",
        "--keep last=N,daily=N",
    ),
    ("--serial --parallel --concurrency", "--max-unavailable N"),
    (
        "--force --no-backup --skip-backup --ignore-preflight-errors",
        "--skip-check NAME",
    ),
];

/// The spellings of a preview. A command that has one accepts all of them.
const PREVIEWS: [&str; 3] = ["--plan", "--dry-run", "--check"];

/// The options with which people expect one backup to repeat.
const SCHEDULES: [&str; 4] = ["--schedule", "--cron", "--every", "--interval"];
const SCHEDULE_ANSWER: &str = "backup schedule add etcd-backup --every 6h --drill";

/// Puts the right command or option into `error`, if `words` is a known guess. `words` is the
/// command line after [`super::command_line::normalize`], and `typed` that before it.
pub(super) fn add_tip(
    grammar: &Command,
    typed: &[OsString],
    words: &[OsString],
    error: &mut Error,
) {
    let tips = match error.kind() {
        ErrorKind::InvalidSubcommand | ErrorKind::UnknownArgument | ErrorKind::ArgumentConflict => {
            match correct_command(typed) {
                Some(line) => describe_correction(grammar, &line),
                None => correct_option(grammar, words, error).into_iter().collect(),
            }
        }
        _ => Vec::new(),
    };

    if !tips.is_empty() {
        error.remove(ContextKind::SuggestedSubcommand);
        error.remove(ContextKind::SuggestedArg);
        error.insert(
            ContextKind::Suggested,
            ContextValue::StyledStrs(tips.into_iter().map(Into::into).collect()),
        );
    }
}

/// Returns the whole corrected command line, or `None` if its command is no known guess.
fn correct_command(typed: &[OsString]) -> Option<Vec<String>> {
    let words: Vec<_> = typed
        .iter()
        .skip(1)
        .map(|word| word.to_string_lossy())
        .collect();
    // `-i FILE` may precede the command.
    let start = match words.first()?.as_ref() {
        "-i" | "--inventory" => 2,
        _ => 0,
    };
    let (before, words) = words.split_at_checked(start)?;

    COMMANDS.iter().find_map(|(guess, answer)| {
        let (first, rest) = words.split_at_checked(guess.split(' ').count())?;
        let rest = rest.iter().chain(before).map(AsRef::as_ref);
        let line = ["kopsrun"].into_iter().chain(answer.split(' ')).chain(rest);
        (first.join(" ") == *guess).then(|| line.map(str::to_owned).collect())
    })
}

/// Returns the tip with the corrected line. If that line has an option of the other tool, a second
/// tip says so, because the first alone would lead to the next error.
fn describe_correction(grammar: &Command, line: &[String]) -> Vec<String> {
    let quoted: Vec<_> = line.iter().map(|word| quote(word)).collect();
    let mut tips = vec![format!("use: {}", quoted.join(" "))];

    let words = super::command_line::normalize(grammar, line.iter().map(OsString::from));
    if let Err(next) = grammar.clone().try_get_matches_from(&words)
        && next.kind() == ErrorKind::UnknownArgument
        && let Some(unknown) = next.get(ContextKind::InvalidArg)
    {
        tips.push(format!("but that command does not take '{unknown}'"));
        tips.extend(correct_option(grammar, &words, &next));
    }
    tips
}

/// Returns the tip for an unknown option, or `None` if it is no known guess.
fn correct_option(grammar: &Command, words: &[OsString], error: &Error) -> Option<String> {
    let ContextValue::String(unknown) = error.get(ContextKind::InvalidArg)? else {
        return None;
    };
    if error.kind() != ErrorKind::UnknownArgument {
        return None;
    }
    let words: Vec<_> = words
        .iter()
        .skip(1)
        .map(|word| word.to_string_lossy())
        .collect();
    let command = super::command_line::find_command(grammar, &words);
    let has_option = |name: &str| super::command_line::find_option(command, name).is_some();

    if PREVIEWS.contains(&unknown.as_str()) {
        return Some("this command has no preview, and nothing was done".to_owned());
    }
    if unknown == "--ignore-daemonsets" && has_option("drain-timeout") {
        return Some("DaemonSet pods always stay: leave this option out".to_owned());
    }
    if command.get_name() == "create" && SCHEDULES.contains(&unknown.as_str()) {
        return Some(format!(
            "for regular backups, use: kopsrun {SCHEDULE_ANSWER}"
        ));
    }
    if super::values::parse_version(unknown).is_ok() && has_option("to") {
        return Some(format!("use: --to {unknown}"));
    }
    if !unknown.starts_with('-') && has_option("limit") {
        return Some(format!("to select hosts, use: --limit {}", quote(unknown)));
    }

    let answers = OPTIONS
        .iter()
        .filter(|(guesses, _)| guesses.split(' ').any(|guess| guess == unknown));
    let mut answers = answers.map(|(_, answer)| *answer);
    let answer = answers.find(|answer| {
        has_option(
            answer
                .split(' ')
                .next()
                .unwrap_or_default()
                .trim_start_matches('-'),
        )
    })?;
    Some(format!("use: {answer}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read_error(line: &str) -> String {
        let words = format!("kopsrun {line}");
        let parsed = crate::cli::parse(words.split(' ').map(Into::into));
        parsed.map(drop).expect_err(line).to_string()
    }

    #[test]
    fn every_guess_is_wrong_and_its_answer_is_a_command() {
        let grammar = crate::cli::grammar();
        for (guess, answer) in COMMANDS {
            let error = read_error(guess);
            assert!(
                error.contains(&format!("tip: use: kopsrun {answer}\n")),
                "{error}"
            );

            let words: Vec<&str> = answer.split(' ').collect();
            let command = crate::cli::command_line::find_command(&grammar, &words);
            let name = words
                .iter()
                .take_while(|word| !word.starts_with('-'))
                .last();
            assert_eq!(Some(&command.get_name()), name, "{answer}");
        }
    }

    #[test]
    fn a_tip_can_be_pasted() {
        for (line, tip) in [
            (
                "node replace node4 -i a",
                "use: kopsrun replace-node node4 -i a",
            ),
            ("-i a drain node4", "use: kopsrun node drain node4 -i a"),
            (
                "drain node4 --ignore-daemonsets",
                "DaemonSet pods always stay",
            ),
            (
                "etcd backup --schedule daily",
                "for regular backups, use: kopsrun backup schedule add",
            ),
            ("upgrade 1.35", "use: --to 1.35"),
            ("upgrade --version 1.35", "use: --to VERSION"),
            ("patch node4", "to select hosts, use: --limit node4"),
            ("backup prune --keep-daily 7", "use: --keep last=N,daily=N"),
            ("backup fetch latest --to a", "use: --output-dir DIR"),
            ("serve -c serve.yml", "use: --config FILE"),
            ("backup create --dry-run", "this command has no preview"),
        ] {
            let error = read_error(line);
            assert!(error.contains(&format!("tip: {tip}")), "{line}: {error}");
        }
    }
}
