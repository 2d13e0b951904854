//! Finds the command and the argument at the cursor of an unfinished command line.

use clap::{Arg, ArgAction, Command};
use std::ffi::OsString;

pub(super) struct CursorPosition<'a> {
    pub command: &'a Command,
    /// The option whose value comes next.
    pub open_option: Option<&'a Arg>,
    /// The long names and the values of the options so far.
    pub options: Vec<(&'a str, String)>,
    /// True if the cursor is after `--`.
    pub is_after_options: bool,
    /// The number of positional arguments before the cursor.
    positionals: usize,
}

impl<'a> CursorPosition<'a> {
    /// Returns the position after `words`. The first word is the program name.
    pub(super) fn locate(grammar: &'a Command, words: &[OsString]) -> Self {
        let mut position = Self {
            command: grammar,
            open_option: None,
            options: Vec::new(),
            is_after_options: false,
            positionals: 0,
        };
        for word in words.iter().skip(1) {
            position.advance(&word.to_string_lossy());
        }
        position
    }

    fn advance(&mut self, word: &str) {
        if let Some(option) = self.open_option.take() {
            self.options
                .extend(option.get_long().map(|long| (long, word.to_owned())));
        } else if word == "--" {
            self.is_after_options = true;
        } else if word.starts_with('-') {
            let (name, value) = if word.starts_with("--") {
                word.split_once('=').unwrap_or((word, ""))
            } else {
                word.split_at_checked(2).unwrap_or((word, ""))
            };
            self.open_option = find_option(self.command, name).filter(|option| {
                option.get_action().takes_values() && !option.is_require_equals_set()
            });
            if self.open_option.is_some() && !value.is_empty() {
                self.advance(value);
            }
        } else if let Some(subcommand) = self.command.find_subcommand(word) {
            self.command = subcommand;
        } else {
            self.positionals += 1;
        }
    }

    /// Returns the argument that would take the next word without a dash, or `None` if none is
    /// left.
    pub(super) fn positional(&self) -> Option<&'a Arg> {
        let arguments = || {
            self.command
                .get_positionals()
                .filter(|argument| !argument.is_last_set())
        };
        // An argument that takes several values also takes all further words.
        let repeatable =
            arguments().find(|argument| matches!(argument.get_action(), ArgAction::Append));
        arguments().nth(self.positionals).or(repeatable)
    }
}

/// Finds an option of `command` by a name like `--long` or `-s`.
pub(super) fn find_option<'a>(command: &'a Command, name: &str) -> Option<&'a Arg> {
    command
        .get_arguments()
        .find(|option| match name.strip_prefix("--") {
            Some(long) => {
                option.get_long() == Some(long)
                    || option
                        .get_all_aliases()
                        .is_some_and(|all| all.contains(&long))
            }
            None => option
                .get_short()
                .is_some_and(|short| name.ends_with(short)),
        })
}

/// Splits a line into its finished words and the word at the cursor, whose quote may still be open.
pub(super) fn split_line(line: &str) -> (Vec<String>, String) {
    // The `_` makes sure that there is a last word, even an empty one. It is removed below.
    let close = |quote| host::words::split(&format!("{line}_{quote}")).ok();
    let mut words = ["", "'", "\""]
        .into_iter()
        .find_map(close)
        .unwrap_or_default();
    let mut last = words.pop().unwrap_or_default();
    last.pop();
    (words, last)
}
