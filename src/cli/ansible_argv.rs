//! Support for the names of Ansible's programs. `ansible-playbook site.yml` (through a link to
//! kopsrun) and `kopsrun ansible-playbook site.yml` both mean `kopsrun play site.yml`.

use std::ffi::{OsStr, OsString};
use std::path::Path;

/// The name of each Ansible program, with the kopsrun command that takes its arguments.
const PROGRAMS: [(&str, &str); 5] = [
    ("ansible-playbook", "play"),
    ("ansible-vault", "vault"),
    ("ansible-inventory", "inventory"),
    ("ansible-config", "config"),
    ("ansible", "exec"),
];

/// The values of `--output` and `-o` that choose a format.
const FORMATS: [&str; 4] = ["text", "table", "json", "yaml"];

/// Returns whether kopsrun was called by the name of an Ansible program. The options and exit codes
/// of that program then apply.
pub(crate) fn is_ansible(words: &[OsString]) -> bool {
    verb_of_link(words).is_some() || words.get(1).is_some_and(|word| verb_of(word).is_some())
}

fn verb_of(program: &OsStr) -> Option<&'static str> {
    let found = PROGRAMS.iter().find(|(name, _)| *name == program);
    found.map(|(_, verb)| *verb)
}

/// Returns the kopsrun command if kopsrun was started through a link that is named after an Ansible
/// program, or else `None`.
fn verb_of_link(words: &[OsString]) -> Option<&'static str> {
    verb_of(Path::new(words.first()?).file_name()?)
}

/// Rewrites a command line that names an Ansible program so that it has the kopsrun command.
pub(super) fn translate_program(words: &mut Vec<OsString>) {
    if let Some(verb) = verb_of_link(words) {
        words.insert(1, verb.into());
    } else if let Some(second) = words.get_mut(1)
        && let Some(verb) = verb_of(second)
    {
        *second = verb.into();
    }
}

/// Rewrites Ansible's options that conflict with kopsrun's `--output` and `-o`.
///
/// `--output` of ansible-vault and ansible-inventory names a file, and `-o` of ansible means one
/// line per host. Both select the output format if a format name follows, except when kopsrun is
/// called by an Ansible name: `ansible-vault decrypt --output text` must write a file named `text`.
/// If `text` were taken for a format, the input file would be decrypted in place.
pub(super) fn translate_options(words: &mut [OsString], is_ansible: bool) {
    let texts: Vec<String> = words.iter().map(|w| w.to_string_lossy().into()).collect();
    let text = |at: usize| texts.get(at).map_or("", String::as_str);

    let options = words.iter_mut().enumerate().skip(2);
    for (at, word) in options.take_while(|(at, _)| text(*at) != "--") {
        let is_format = !is_ansible && FORMATS.contains(&text(at + 1));
        match (text(1), text(at)) {
            // The word after `-a` holds the module's arguments, even if it looks like an option.
            ("exec", _) if ["-a", "--args"].contains(&text(at - 1)) => {}
            ("exec", "-o") if is_format => {}
            ("exec", "-o" | "--one-line") => *word = "--output=oneline".into(),
            ("vault" | "inventory", "--output") if !is_format => *word = "--output-file".into(),
            ("vault" | "inventory", option) => {
                let file = option.strip_prefix("--output=");
                if let Some(file) = file.filter(|file| is_ansible || !FORMATS.contains(file)) {
                    *word = format!("--output-file={file}").into();
                }
            }
            _ => {}
        }
    }
}
