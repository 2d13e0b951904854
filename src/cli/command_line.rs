//! Normalizes the command line for parsing and for run records. Options may precede the command.

use super::ansible_argv;
use clap::{Arg, Command};
use std::ffi::OsString;

/// Returns the arguments in the order and spelling that the parser expects: the program, the
/// command with its subcommands, then all options.
pub(crate) fn normalize(
    grammar: &Command,
    words: impl IntoIterator<Item = OsString>,
) -> Vec<OsString> {
    let mut words: Vec<OsString> = words.into_iter().collect();
    let is_ansible = ansible_argv::is_ansible(&words);
    ansible_argv::translate_program(&mut words);
    let mut words = move_options_back(grammar, words);
    ansible_argv::translate_options(&mut words, is_ansible);

    // kubectl's spellings of a preview. The words after `--` belong to another program.
    for word in words.iter_mut().take_while(|word| *word != "--") {
        if word == "--dry-run=client" || word == "--dry-run=server" {
            *word = "--dry-run".into();
        }
    }
    words
}

/// Moves the options that precede the command behind it. Drops `-i` if the command takes no
/// inventory, so that `alias k='kopsrun -i prod.yml'` works for all commands.
fn move_options_back(grammar: &Command, words: Vec<OsString>) -> Vec<OsString> {
    let mut words = words.into_iter().peekable();
    let mut line: Vec<OsString> = words.next().into_iter().collect();
    let mut command = grammar;
    let mut inventory = Vec::new();
    let mut output = Vec::new();

    while command.has_subcommands()
        && let Some(word) = words.peek()
    {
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

    if find_option(command, "inventory").is_some() {
        line.extend(inventory);
    }
    line.into_iter().chain(output).chain(words).collect()
}

fn starts_with_any(word: &str, prefixes: &[&str]) -> bool {
    prefixes.iter().any(|prefix| word.starts_with(prefix))
}

/// Returns the command that the first of `words` name. They don't include the program.
pub(super) fn find_command<'a>(grammar: &'a Command, words: &[impl AsRef<str>]) -> &'a Command {
    let mut command = grammar;
    for word in words {
        let Some(subcommand) = command.find_subcommand(word.as_ref()) else {
            break;
        };
        command = subcommand;
    }
    command
}

/// Returns the option with this long name, or `None` if the command lacks or refuses it.
pub(super) fn find_option<'a>(command: &'a Command, name: &str) -> Option<&'a Arg> {
    let mut options = command.get_arguments();
    options.find(|option| option.get_long() == Some(name) && !option.is_hide_set())
}

/// Returns the arguments for a run record: all that follows the first word of the command in a
/// normalized command line.
pub(crate) fn record_arguments(words: &[OsString]) -> Vec<String> {
    let words = words.iter().skip(2);
    words.map(|word| word.to_string_lossy().into()).collect()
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
            ("kopsrun -i a -o json runs", "runs -i a -o json"),
            ("kopsrun patch --dry-run=client", "patch --dry-run"),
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
    fn record_has_the_options_behind_the_command() {
        let words = normalize_line("kopsrun -i a node drain n1");
        assert_eq!(record_arguments(&words), ["drain", "-i", "a", "n1"]);
    }
}
