//! Every keyword of Ansible's playbooks, and where it may stand.

use super::model::InheritedKeyword;
use crate::source_location::{Diagnostic, SourceLocation};
use host::suggestions::nearest;

/// Where a keyword stands.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeywordLevel {
    Play = 1,
    Role = 2,
    Block = 4,
    Task = 8,
    Handler = 16,
    ImportPlaybook = 32,
}

impl KeywordLevel {
    /// What Ansible calls it.
    fn class(self) -> &'static str {
        match self {
            Self::Play => "Play",
            Self::Role => "RoleInclude",
            Self::Block => "Block",
            Self::Task => "Task",
            Self::Handler => "Handler",
            Self::ImportPlaybook => "PlaybookInclude",
        }
    }

    fn name(self) -> &'static str {
        match self {
            Self::Play => "a play",
            Self::Role => "a role entry",
            Self::Block => "a block",
            Self::Task => "a task",
            Self::Handler => "a handler",
            Self::ImportPlaybook => "import_playbook",
        }
    }
}

const P: u8 = KeywordLevel::Play as u8;
const R: u8 = KeywordLevel::Role as u8;
const B: u8 = KeywordLevel::Block as u8;
const T: u8 = KeywordLevel::Task as u8 | KeywordLevel::Handler as u8;
const H: u8 = KeywordLevel::Handler as u8;
const I: u8 = KeywordLevel::ImportPlaybook as u8;
const ALL: u8 = P | R | B | T;

/// The word that is written for a keyword.
pub fn word_of(keyword: InheritedKeyword) -> &'static str {
    let is = |means: &KeywordSupport| matches!(means, Inherited(found) if *found == keyword);
    KEYWORDS
        .iter()
        .find(|(_, _, means)| is(means))
        .map_or("", |(word, ..)| word)
}

/// What the value of a keyword is, once its templates are rendered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeywordType {
    Switch,
    Number,
    Text,
}

/// Kinds of values as ansible-core declares them.
pub fn keyword_type(keyword: InheritedKeyword) -> KeywordType {
    match keyword {
        InheritedKeyword::BecomeExe
        | InheritedKeyword::BecomeFlags
        | InheritedKeyword::BecomeMethod
        | InheritedKeyword::BecomeUser
        | InheritedKeyword::Connection
        | InheritedKeyword::DelegateTo
        | InheritedKeyword::RemoteUser => KeywordType::Text,
        InheritedKeyword::Port | InheritedKeyword::Throttle | InheritedKeyword::Timeout => {
            KeywordType::Number
        }
        InheritedKeyword::AnyErrorsFatal
        | InheritedKeyword::Become
        | InheritedKeyword::CheckMode
        | InheritedKeyword::DelegateFacts
        | InheritedKeyword::Diff
        | InheritedKeyword::IgnoreErrors
        | InheritedKeyword::IgnoreUnreachable
        | InheritedKeyword::NoLog
        | InheritedKeyword::RunOnce => KeywordType::Switch,
    }
}

/// What is done with a keyword.
#[derive(Clone, Copy)]
enum KeywordSupport {
    /// Reaches down to tasks as it is.
    Inherited(InheritedKeyword),
    /// Has a field of its own.
    Own,
}

use KeywordSupport::{Inherited, Own};

const KEYWORDS: &[(&str, u8, KeywordSupport)] = &[
    ("action", T, Own),
    ("always", B, Own),
    (
        "any_errors_fatal",
        ALL,
        Inherited(InheritedKeyword::AnyErrorsFatal),
    ),
    ("args", T, Own),
    ("async", T, Own),
    ("become", ALL, Inherited(InheritedKeyword::Become)),
    ("become_exe", ALL, Inherited(InheritedKeyword::BecomeExe)),
    (
        "become_flags",
        ALL,
        Inherited(InheritedKeyword::BecomeFlags),
    ),
    (
        "become_method",
        ALL,
        Inherited(InheritedKeyword::BecomeMethod),
    ),
    ("become_user", ALL, Inherited(InheritedKeyword::BecomeUser)),
    ("block", B, Own),
    ("changed_when", T, Own),
    ("check_mode", ALL, Inherited(InheritedKeyword::CheckMode)),
    ("collections", ALL, Own),
    ("connection", ALL, Inherited(InheritedKeyword::Connection)),
    ("debugger", ALL, Own),
    ("delay", T, Own),
    (
        "delegate_facts",
        R | B | T,
        Inherited(InheritedKeyword::DelegateFacts),
    ),
    (
        "delegate_to",
        R | B | T,
        Inherited(InheritedKeyword::DelegateTo),
    ),
    ("diff", ALL, Inherited(InheritedKeyword::Diff)),
    ("environment", ALL, Own),
    ("fact_path", P, Own),
    ("failed_when", T, Own),
    ("force_handlers", P, Own),
    ("gather_facts", P, Own),
    ("gather_subset", P, Own),
    ("gather_timeout", P, Own),
    ("handlers", P, Own),
    ("hosts", P, Own),
    (
        "ignore_errors",
        ALL,
        Inherited(InheritedKeyword::IgnoreErrors),
    ),
    (
        "ignore_unreachable",
        ALL,
        Inherited(InheritedKeyword::IgnoreUnreachable),
    ),
    ("import_playbook", I, Own),
    ("listen", H, Own),
    ("local_action", T, Own),
    ("loop", T, Own),
    ("loop_control", T, Own),
    ("max_fail_percentage", P, Own),
    ("module_defaults", ALL, Own),
    ("name", ALL | I, Own),
    ("no_log", ALL, Inherited(InheritedKeyword::NoLog)),
    ("notify", B | T, Own),
    ("order", P, Own),
    ("poll", T, Own),
    ("port", ALL, Inherited(InheritedKeyword::Port)),
    ("post_tasks", P, Own),
    ("pre_tasks", P, Own),
    ("register", T, Own),
    ("remote_user", ALL, Inherited(InheritedKeyword::RemoteUser)),
    ("rescue", B, Own),
    ("retries", T, Own),
    ("role", R, Own),
    ("roles", P, Own),
    ("run_once", ALL, Inherited(InheritedKeyword::RunOnce)),
    ("serial", P, Own),
    ("strategy", P, Own),
    ("tags", ALL | I, Own),
    ("tasks", P, Own),
    ("throttle", ALL, Inherited(InheritedKeyword::Throttle)),
    ("timeout", ALL, Inherited(InheritedKeyword::Timeout)),
    ("until", T, Own),
    ("user", P, Inherited(InheritedKeyword::RemoteUser)),
    ("vars", ALL | I, Own),
    ("vars_files", P, Own),
    ("vars_prompt", P, Own),
    ("when", R | B | T | I, Own),
];

/// All keywords that may stand at a place.
pub fn words(on: KeywordLevel) -> impl Iterator<Item = &'static str> {
    let here = KEYWORDS
        .iter()
        .filter(move |(_, scopes, _)| scopes & on as u8 != 0);
    here.map(|(word, ..)| *word)
}

/// What a word is at a place where keywords stand.
pub enum KeywordMatch {
    Inherited(InheritedKeyword),
    Own(&'static str),
    /// Not a keyword here: a module, a loop, a role's parameter, or a mistake.
    Other,
}

/// Recognises a keyword.
pub fn recognise(name: &str, on: KeywordLevel) -> KeywordMatch {
    let known = KEYWORDS.iter().find(|(known, ..)| *known == name);
    match known.filter(|(_, scopes, _)| scopes & on as u8 != 0) {
        Some((_, _, Inherited(keyword))) => KeywordMatch::Inherited(*keyword),
        Some((known, _, Own)) => KeywordMatch::Own(known),
        None => KeywordMatch::Other,
    }
}

/// The fault for a word that means nothing here, with what may have been meant.
pub fn unknown(
    name: &str,
    on: KeywordLevel,
    others: &[&str],
    place: &SourceLocation,
) -> Diagnostic {
    let fault = Diagnostic::new(format!("`{name}` is not a keyword of {}", on.name()))
        .words(format!(
            "'{name}' is not a valid attribute for a {}",
            on.class()
        ))
        .at(place);
    if let Some((_, scopes, _)) = KEYWORDS.iter().find(|(known, ..)| *known == name) {
        let owners: Vec<&str> = [
            KeywordLevel::Play,
            KeywordLevel::Role,
            KeywordLevel::Block,
            KeywordLevel::Task,
            KeywordLevel::Handler,
        ]
        .into_iter()
        .filter(|owner| scopes & *owner as u8 != 0)
        .map(KeywordLevel::name)
        .collect();
        if !owners.is_empty() {
            return fault.hint(format!("It belongs to {}.", owners.join(", ")));
        }
    }
    let known = KEYWORDS
        .iter()
        .filter(|(_, scopes, _)| scopes & on as u8 != 0)
        .map(|(known, ..)| *known);
    let near = nearest(name, known.chain(others.iter().copied()), 3);
    if near.is_empty() {
        return fault.hint(format!(
            "Valid keywords here: {}.",
            KEYWORDS
                .iter()
                .filter(|(_, scopes, _)| scopes & on as u8 != 0)
                .map(|(known, ..)| *known)
                .collect::<Vec<_>>()
                .join(", ")
        ));
    }
    fault.hint(format!("Did you mean `{}`?", near.join("` or `")))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::path::Path;

    fn place() -> SourceLocation {
        SourceLocation::file(Path::new("site.yml"))
    }

    #[test]
    fn the_table_is_sorted_and_has_no_twins() {
        assert!(KEYWORDS.windows(2).all(|pair| pair[0].0 < pair[1].0));
    }

    #[test]
    fn a_keyword_at_the_wrong_place_is_told_where_it_belongs() {
        let fault = unknown("serial", KeywordLevel::Task, &[], &place());
        assert_eq!(fault.message, "`serial` is not a keyword of a task");
        assert_eq!(fault.hints, ["It belongs to a play."]);
        assert_eq!(
            unknown("becom", KeywordLevel::Block, &[], &place()).hints,
            ["Did you mean `become`?"]
        );
    }
}
