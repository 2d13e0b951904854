//! The command line before it is parsed and as it is recorded: options in front of the command, second names of commands.

use super::ansible_argv;
use clap::Command;
use std::ffi::OsString;

/// Second names of commands, and the names that run records and `resume` know them by.
const SECOND_NAMES: [(&[&str], &[&str]); 7] = [
    (&["node", "add"], &["add-node"]),
    (&["node", "replace"], &["replace-node"]),
    (&["node", "remove"], &["remove-node"]),
    (&["drain"], &["node", "drain"]),
    (&["cordon"], &["node", "cordon"]),
    (&["uncordon"], &["node", "uncordon"]),
    (&["backup", "schedule"], &["schedule"]),
];

/// The program, the command with its subcommands, then all options, spelled as the grammar takes them.
pub(crate) fn normalize(
    grammar: &Command,
    words: impl IntoIterator<Item = OsString>,
) -> Vec<OsString> {
    let mut words: Vec<OsString> = words.into_iter().collect();
    let is_ansible = ansible_argv::is_ansible(&words);
    ansible_argv::translate_program(&mut words);
    let mut words = move_options_back(grammar, words);
    ansible_argv::translate_options(&mut words, is_ansible);
    words
}

/// `-i` is dropped where the command has no inventory, so that `alias k='kopsrun -i prod.yml'` works for all commands.
fn move_options_back(grammar: &Command, words: Vec<OsString>) -> Vec<OsString> {
    let mut words = words.into_iter().peekable();
    let mut line: Vec<OsString> = words.next().into_iter().collect();
    let (mut command, mut inventory, mut output) = (grammar, Vec::new(), Vec::new());
    while let Some(word) = words.peek().filter(|_| command.has_subcommands()) {
        let word = word.to_string_lossy().into_owned();
        let (target, count) = match (command.find_subcommand(&word), word.as_str()) {
            (Some(subcommand), _) => {
                command = subcommand;
                (&mut line, 1)
            }
            (_, "-i" | "--inventory" | "--inventory-file") => (&mut inventory, 2),
            (_, "-o" | "--output" | "--color") => (&mut output, 2),
            _ if starts_with_any(&word, &["-i", "--inventory=", "--inventory-file="]) => {
                (&mut inventory, 1)
            }
            (_, "--quiet" | "--verbose") => (&mut output, 1),
            _ if starts_with_any(&word, &["-v", "-o", "--output=", "--color="]) => (&mut output, 1),
            _ => break,
        };
        target.extend(words.by_ref().take(count));
    }
    let mut options = command.get_arguments();
    if options.any(|option| option.get_long() == Some("inventory")) {
        line.extend(inventory);
    }
    line.into_iter().chain(output).chain(words).collect()
}

fn starts_with_any(word: &str, prefixes: &[&str]) -> bool {
    prefixes.iter().any(|prefix| word.starts_with(prefix))
}

/// The arguments of a run record, from a normalized command line: all that follows the first word of the command.
pub(crate) fn record_arguments(words: &[OsString]) -> Vec<String> {
    let words = words.iter().skip(1);
    let mut words: Vec<String> = words.map(|word| word.to_string_lossy().into()).collect();
    let mut names = SECOND_NAMES.iter();
    let name = names.find(|(second, _)| second.iter().eq(words.iter().take(second.len())));
    if let Some((second, first)) = name {
        let first = first.iter().map(ToString::to_string);
        words = first.chain(words.split_off(second.len())).collect();
    }
    words.into_iter().skip(1).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn normalize_line(line: &str) -> Vec<OsString> {
        normalize(&crate::cli::grammar(), line.split(' ').map(Into::into))
    }

    #[test]
    fn lines_are_normalized() {
        for (typed, expected) in [
            ("kopsrun -i a -v etcd -ib status", "etcd status -i a -ib -v"),
            ("kopsrun -i play play x", "play -i play x"),
            ("kopsrun -i a -o json runs", "runs -o json"),
            ("kopsrun serve -i a -c b", "serve -i a -c b"),
            ("kopsrun -i a exec b -- ls -o", "exec -i a b -- ls -o"),
            ("/bin/ansible-playbook -C site.yml", "play -C site.yml"),
            ("kopsrun ansible-playbook site.yml", "play site.yml"),
            ("kopsrun play ansible-playbook", "play ansible-playbook"),
            ("ansible -o json", "exec --output=oneline json"),
            ("kopsrun exec a -o json", "exec a -o json"),
            ("kopsrun exec a -o -a -o", "exec a --output=oneline -a -o"),
            (
                "ansible-vault encrypt --output g",
                "vault encrypt --output-file g",
            ),
            (
                "ansible-vault decrypt f --output text",
                "vault decrypt f --output-file text",
            ),
            (
                "kopsrun vault encrypt --output=- f",
                "vault encrypt --output-file=- f",
            ),
            (
                "kopsrun vault view f --output=json",
                "vault view f --output=json",
            ),
            ("kopsrun inventory --output yaml", "inventory --output yaml"),
            ("kopsrun play --output x", "play --output x"),
        ] {
            let words = normalize_line(typed);
            assert_eq!(words[1..].join(" ".as_ref()), expected, "{typed}");
        }
    }

    #[test]
    fn both_names_of_a_command_give_the_same_record() {
        for (second, first) in SECOND_NAMES {
            let [second, first] = [second, first].map(|name| {
                let mut grammar = &crate::cli::grammar();
                for word in name {
                    grammar = grammar.find_subcommand(word).expect("a command");
                }
                record_arguments(&normalize_line(&format!("kopsrun {} n1", name.join(" "))))
            });
            assert_eq!(second, first);
        }
        let words = normalize_line("kopsrun -i a drain n1");
        assert_eq!(record_arguments(&words), ["drain", "-i", "a", "n1"]);
    }
}
