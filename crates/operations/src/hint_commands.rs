//! Extracts the commands from hints, for programs that read `--output json`. Examples of hints are
//! "to see the nodes: kopsrun status" and "to evict them: --force".

use serde::Serialize;

/// A command that a hint suggests.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct HintCommand {
    /// The index of the hint in its list, from 0. The hint's text says when the command applies.
    pub hint: usize,
    /// `kopsrun` and its arguments, without the inventory. Or only options, which are added to the command that gave the hint.
    pub argv: Vec<String>,
}

/// Returns the commands in `hints` that can be run as written, without a placeholder such as
/// `NODE`.
pub fn find_commands(hints: &[String]) -> Vec<HintCommand> {
    let commands = hints.iter().enumerate().flat_map(|(hint, text)| {
        list_commands(text)
            .into_iter()
            .map(move |argv| HintCommand { hint, argv })
    });
    commands.collect()
}

fn list_commands(hint: &str) -> Vec<Vec<String>> {
    let mut commands = Vec::new();
    for clause in hint.split("; ") {
        let (purpose, advice) = clause.split_once(": ").unwrap_or(("", clause));
        let is_command = advice.starts_with("kopsrun ") || advice.starts_with("--");
        // What follows any other colon may be quoted from a host or a pod.
        if !purpose.is_empty() && (!is_command || purpose.ends_with(" says")) {
            break;
        }
        if is_command
            && let Ok(argv) = host::words::split(advice)
            && !argv.is_empty()
            && argv.iter().all(|word| is_literal(word))
        {
            commands.push(argv);
        }
    }
    commands
}

fn is_literal(word: &str) -> bool {
    let is_placeholder = word.chars().all(|c| c.is_ascii_uppercase());
    !is_placeholder && !word.ends_with([',', ':']) && !word.starts_with('(')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commands_are_found_unless_they_are_incomplete_or_quoted() {
        let found = |hint: &str| -> Vec<_> {
            list_commands(hint)
                .iter()
                .map(|argv| argv.join("|"))
                .collect()
        };
        assert_eq!(
            found("take a backup: kopsrun backup create; then verify it: kopsrun backup drill"),
            ["kopsrun|backup|create", "kopsrun|backup|drill"]
        );
        assert_eq!(
            found("or renew only the other hosts: --limit 'all:!node1'"),
            ["--limit|all:!node1"]
        );
        assert_eq!(
            found("it was rolled back; fix the cause, then: kopsrun resume 4f2a"),
            ["kopsrun|resume|4f2a"]
        );
        for hint in [
            "add a node: kopsrun add-node NODE",
            "check the log: journalctl -u kubelet",
            "containerd says: kopsrun remove-node node1",
            "default/web: stuck; now run: kopsrun remove-node node1",
        ] {
            assert!(found(hint).is_empty(), "{hint}");
        }
    }
}
