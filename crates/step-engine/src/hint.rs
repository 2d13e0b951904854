//! Hints: advice for the operator, in which a suggested command is an argv and not a sentence.
//!
//! ```
//! use kopsrun_step_engine::hint::suggest_command;
//!
//! let hint = suggest_command("to rebuild it", "kopsrun replace-node")
//!     .value("node3")
//!     .words("--in-place");
//! assert_eq!(hint, "to rebuild it: kopsrun replace-node node3 --in-place");
//! ```

use host::words::quote;
use kopsrun_cluster::common_cause::merge_hints;
use kopsrun_journal::{HintCommand, RunEnd, RunEvent};
use serde::{Serialize, Serializer};
use std::collections::BTreeMap;
use std::fmt::{self, Display};
use std::ops::Deref;
use std::sync::Arc;

/// The placeholder for a value that is not safe to suggest.
const UNSAFE_VALUE: &str = "NAME";

/// One piece of advice. Plain text converts into it, and never counts as a command, whatever it
/// says. It dereferences to the text that is shown.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct OperatorHint {
    /// The clauses as one line.
    text: String,
    clauses: Vec<HintClause>,
}

/// A text, and the command that it introduces.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
struct HintClause {
    text: String,
    /// `kopsrun` and its arguments, or only options, or nothing.
    argv: Vec<String>,
    /// True if the operator must replace a word such as `NODE` before the command can run.
    has_placeholder: bool,
}

/// Builds the hint `PURPOSE: COMMAND`. `command` begins with `kopsrun`, and is split at spaces.
pub fn suggest_command(purpose: impl Into<String>, command: &'static str) -> OperatorHint {
    OperatorHint::from(purpose).words(command)
}

/// Builds the hint `PURPOSE: OPTIONS`, for options to add to the command that gives the hint.
pub fn suggest_options(purpose: impl Into<String>, options: &'static str) -> OperatorHint {
    OperatorHint::from(purpose).words(options)
}

/// Returns `value` as one argument of another program than kopsrun, for the text of a hint. It has
/// the same protection as [`OperatorHint::value`].
pub fn quote_value(value: &(impl Display + ?Sized)) -> String {
    let value = value.to_string();
    if is_unsafe_value(&value) {
        return UNSAFE_VALUE.to_owned();
    }
    quote(&value)
}

fn is_unsafe_value(value: &str) -> bool {
    value.starts_with('-') || value.contains(char::is_control)
}

impl OperatorHint {
    /// Appends fixed words to the command. A word in capitals, such as `NODE`, is a placeholder.
    #[must_use]
    pub fn words(self, words: &'static str) -> Self {
        let is_placeholder = |word: &str| {
            word.starts_with(|c: char| c.is_ascii_uppercase())
                && !word.contains(|c: char| c.is_ascii_lowercase())
        };
        self.edit_last_clause(|clause| {
            for word in words.split_whitespace() {
                clause.has_placeholder |= is_placeholder(word);
                clause.argv.push(word.to_owned());
            }
        })
    }

    /// Appends `value` to the command as exactly one argument. It may come from a host, so a value
    /// that would be read as an option, or would break the line, becomes a placeholder.
    #[must_use]
    pub fn value(self, value: &(impl Display + ?Sized)) -> Self {
        let value = value.to_string();
        if is_unsafe_value(&value) {
            return self.words(UNSAFE_VALUE);
        }
        self.edit_last_clause(|clause| clause.argv.push(value))
    }

    /// Appends another hint to this one, after a semicolon.
    #[must_use]
    pub fn followed_by(mut self, next: impl Into<Self>) -> Self {
        let next: Self = next.into();
        self.clauses.extend(next.clauses);
        Self::from_clauses(self.clauses)
    }

    /// Makes each command that resumes the run `old` resume the run `new` instead.
    pub fn redirect_resume(&self, old: &str, new: &str) -> Self {
        let mut clauses = self.clauses.clone();
        for clause in &mut clauses {
            if let [_, command, id] = clause.argv.as_mut_slice()
                && command.as_str() == "resume"
                && id.as_str() == old
            {
                new.clone_into(id);
            }
        }
        Self::from_clauses(clauses)
    }

    /// Adds an option to each suggested command that begins with `kopsrun` and `words`.
    pub fn add_option(&self, words: &[&str], option: &str, value: &str) -> Self {
        let mut clauses = self.clauses.clone();
        for clause in &mut clauses {
            if clause
                .argv
                .get(1..=words.len())
                .is_some_and(|own| own == words)
            {
                clause.argv.extend([option, value].map(str::to_owned));
            }
        }
        Self::from_clauses(clauses)
    }

    /// Returns true if the hint ends with `kopsrun` and exactly the words of `line`.
    pub fn ends_with_command(&self, line: &str) -> bool {
        let last = self.clauses.last().and_then(|last| last.argv.split_first());
        last.is_some_and(|(program, words)| program == "kopsrun" && words.join(" ") == line)
    }

    fn edit_last_clause(mut self, edit: impl FnOnce(&mut HintClause)) -> Self {
        if let Some(last) = self.clauses.last_mut() {
            edit(last);
        }
        Self::from_clauses(self.clauses)
    }

    fn from_clauses(clauses: Vec<HintClause>) -> Self {
        let texts: Vec<String> = clauses.iter().map(HintClause::format_text).collect();
        Self {
            text: texts.join("; "),
            clauses,
        }
    }
}

impl HintClause {
    fn format_text(&self) -> String {
        let words: Vec<String> = self.argv.iter().map(|word| quote(word)).collect();
        let has_both = !self.text.is_empty() && !words.is_empty();
        let colon = if has_both { ": " } else { "" };
        format!("{}{colon}{}", self.text, words.join(" "))
    }
}

impl<T: Into<String>> From<T> for OperatorHint {
    fn from(text: T) -> Self {
        Self::from_clauses(vec![HintClause {
            text: text.into(),
            ..HintClause::default()
        }])
    }
}

impl Deref for OperatorHint {
    type Target = str;

    fn deref(&self) -> &str {
        &self.text
    }
}

impl Display for OperatorHint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&self.text)
    }
}

impl PartialEq<&str> for OperatorHint {
    fn eq(&self, text: &&str) -> bool {
        self.text == *text
    }
}

impl Serialize for OperatorHint {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&self.text)
    }
}

/// Returns the text of each hint.
pub fn list_texts(hints: &[OperatorHint]) -> Vec<String> {
    hints.iter().map(|hint| hint.text.clone()).collect()
}

/// Returns the commands in `hints` that can be run as they are, without a placeholder.
pub fn list_commands(hints: &[OperatorHint]) -> Vec<HintCommand> {
    let mut commands = Vec::new();
    for (index, hint) in hints.iter().enumerate() {
        for clause in &hint.clauses {
            if !clause.argv.is_empty() && !clause.has_placeholder {
                commands.push(HintCommand {
                    hint: index,
                    argv: clause.argv.clone(),
                });
            }
        }
    }
    commands
}

/// Removes duplicate hints, including those that differ only in an address.
pub fn deduplicate_hints<'a>(
    hints: impl IntoIterator<Item = &'a OperatorHint>,
) -> Vec<OperatorHint> {
    let hints: Vec<&OperatorHint> = hints.into_iter().collect();
    let by_text: BTreeMap<&str, &OperatorHint> = hints
        .iter()
        .map(|&hint| (hint.text.as_str(), hint))
        .collect();

    // A text from which an address was removed belongs to no single hint, so it has no command.
    let texts = merge_hints(hints.iter().map(|hint| &hint.text));
    let restore = |text: String| match by_text.get(text.as_str()).copied() {
        Some(hint) => hint.clone(),
        None => OperatorHint::from(text),
    };
    texts.into_iter().map(restore).collect()
}

/// Returns the options to append to a suggested command, given its arguments after `kopsrun`.
type ListOptions = dyn Fn(&[String]) -> Vec<String> + Send + Sync;

/// Appends to each suggested command the options that it needs to reach the same cluster, so that
/// it can be pasted. Only the command line knows them. The default appends nothing.
#[derive(Clone, Default)]
pub struct HintCompleter(Option<Arc<ListOptions>>);

impl HintCompleter {
    pub fn new(list_options: impl Fn(&[String]) -> Vec<String> + Send + Sync + 'static) -> Self {
        Self(Some(Arc::new(list_options)))
    }

    /// Returns a completer that appends the options of this one, and then what `next` still misses.
    pub fn followed_by(self, next: Self) -> Self {
        Self::new(move |arguments| {
            let mut completed = arguments.to_vec();
            for list_options in [&self.0, &next.0].into_iter().flatten() {
                completed.extend(list_options(&completed));
            }
            completed.split_off(arguments.len())
        })
    }

    pub fn complete_hint(&self, hint: &OperatorHint) -> OperatorHint {
        let mut clauses = hint.clauses.clone();
        for clause in &mut clauses {
            if let Some(list_options) = &self.0
                && let Some((program, arguments)) = clause.argv.split_first()
                && program == "kopsrun"
            {
                let options = list_options(arguments);
                clause.argv.extend(options);
            }
        }
        OperatorHint::from_clauses(clauses)
    }

    pub fn complete_hints(&self, hints: &[OperatorHint]) -> Vec<OperatorHint> {
        hints.iter().map(|hint| self.complete_hint(hint)).collect()
    }

    /// Builds the last event of a run, with the completed `hints` as its next steps.
    pub fn build_end_event(
        &self,
        end: RunEnd,
        exit_code: u8,
        message: Option<String>,
        hints: &[OperatorHint],
    ) -> RunEvent {
        let hints = self.complete_hints(hints);
        RunEvent::RunFinished {
            end,
            exit_code,
            message,
            next: list_texts(&hints),
            commands: (!hints.is_empty()).then(|| list_commands(&hints)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn list_argvs(hint: &OperatorHint) -> Vec<String> {
        let commands = list_commands(std::slice::from_ref(hint));
        commands.iter().map(|one| one.argv.join("|")).collect()
    }

    #[test]
    fn a_name_is_one_argument_of_another_program() {
        assert_eq!(quote_value("node3"), "node3");
        assert_eq!(quote_value("a; reboot"), "'a; reboot'");
        assert_eq!(quote_value("--all"), "NAME");
        assert_eq!(quote_value("a\nreboot"), "NAME");
    }

    #[test]
    fn a_name_from_a_host_stays_one_argument() {
        let remove = |name: &str| suggest_command("remove it", "kopsrun remove-node").value(name);
        let hostile = remove("a; reboot");
        assert_eq!(hostile, "remove it: kopsrun remove-node 'a; reboot'");
        assert_eq!(list_argvs(&hostile), ["kopsrun|remove-node|a; reboot"]);

        for name in ["--yes", "a\nreboot"] {
            assert_eq!(remove(name), "remove it: kopsrun remove-node NAME");
            assert!(list_argvs(&remove(name)).is_empty());
        }
        assert_eq!(list_argvs(&remove("DB")), ["kopsrun|remove-node|DB"]);
        assert!(list_argvs(&"etcd says: kopsrun remove-node a".into()).is_empty());
    }

    #[test]
    fn each_command_of_a_hint_is_completed() {
        let completer = HintCompleter::new(|_| vec!["-i".to_owned(), "my hosts".to_owned()]);
        let hint = suggest_command("list them", "kopsrun backup list")
            .followed_by(suggest_command("then", "kopsrun restore etcd SET"))
            .followed_by(suggest_options("or add", "--force"));

        let hint = completer.complete_hint(&hint);
        assert_eq!(
            hint,
            "list them: kopsrun backup list -i 'my hosts'; then: kopsrun restore etcd SET -i 'my hosts'; or add: --force"
        );
        assert_eq!(
            list_argvs(&hint),
            ["kopsrun|backup|list|-i|my hosts", "--force"]
        );
    }

    #[test]
    fn a_repeated_hint_keeps_its_command() {
        let hint = suggest_command("see why", "kopsrun doctor");
        let once = deduplicate_hints([&hint, &hint]);
        assert_eq!(once, [hint]);
    }

    #[test]
    fn a_later_completer_sees_the_options_of_the_first() {
        let add = |name: &'static str| {
            HintCompleter::new(move |arguments| {
                let is_missing = !arguments.iter().any(|word| word == name);
                if is_missing {
                    vec![name.to_owned()]
                } else {
                    Vec::new()
                }
            })
        };
        let completer = add("-b").followed_by(add("-b")).followed_by(add("-K"));
        let hint = completer.complete_hint(&suggest_command("look", "kopsrun status"));
        assert_eq!(hint.to_string(), "look: kopsrun status -b -K");
    }
}
