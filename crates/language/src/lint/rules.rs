//! The rules, each a small question about one task.

use super::commands::{self, needs_no_shell, pipes_unseen};
use crate::playbook::{InheritedKeyword, Task};
use crate::value::Value;

/// How bad it is; the names are those of SARIF.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum LintLevel {
    Note,
    Warning,
    /// It doesn't run.
    Error,
}

/// One rule.
#[derive(Debug)]
pub struct LintRule {
    /// As ansible-lint names it, where it has it.
    pub name: &'static str,
    pub level: LintLevel,
    pub advice: &'static str,
    /// What is the matter with a task. None: the rule isn't about single tasks.
    pub(super) check: Option<fn(&Task) -> Option<String>>,
}

impl PartialEq for LintRule {
    fn eq(&self, other: &Self) -> bool {
        self.name == other.name
    }
}

impl Eq for LintRule {}

const fn about_tasks(
    name: &'static str,
    level: LintLevel,
    advice: &'static str,
    check: fn(&Task) -> Option<String>,
) -> LintRule {
    LintRule {
        name,
        level,
        advice,
        check: Some(check),
    }
}

const fn about_files(name: &'static str, level: LintLevel, advice: &'static str) -> LintRule {
    LintRule {
        name,
        level,
        advice,
        check: None,
    }
}

/// What can't be read at all.
pub(super) const SYNTAX: LintRule = about_files(
    "syntax-check",
    LintLevel::Error,
    "neither kopsrun nor Ansible can run this as written",
);

/// What only Ansible can do.
pub(super) const UNSUPPORTED: LintRule = about_files(
    "unsupported",
    LintLevel::Error,
    "Ansible supports this, but kopsrun does not: see docs/language.md",
);

pub(super) const UNUSED: LintRule = about_files(
    "unused-variable",
    LintLevel::Note,
    "remove the variable, or correct its name where it should be used",
);

/// All rules, by name.
pub const RULES: &[LintRule] = &[
    about_tasks(
        "command-instead-of-module",
        LintLevel::Warning,
        "use the module: it is idempotent and reports what changed",
        commands::module_instead,
    ),
    about_tasks(
        "command-instead-of-shell",
        LintLevel::Note,
        "use `command`: nothing in the line needs a shell",
        |task| needs_no_shell(task).then(|| "a shell is started for a plain command".to_owned()),
    ),
    about_tasks(
        "ignore-errors",
        LintLevel::Warning,
        "define failure with failed_when, or register the result and check it",
        |task| {
            let ignored = own_keyword(task, InheritedKeyword::IgnoreErrors).is_some_and(is_true);
            (ignored && task.register.is_none())
                .then(|| "every failure of this task is ignored".to_owned())
        },
    ),
    about_tasks(
        "literal-compare",
        LintLevel::Note,
        "write `when: x` or `when: not x`",
        |task| {
            let conditions = task.frame.keywords.when.iter();
            let mut conditions = conditions.map(|var| var.value.to_text());
            conditions
                .find(|text| compares_a_literal(text))
                .map(|text| format!("`{text}` compares with a literal true or false"))
        },
    ),
    about_tasks(
        "name[missing]",
        LintLevel::Note,
        "name the task: the name is shown while it runs",
        |task| {
            let named = task.name.is_some() || ["meta", "include_tasks"].contains(&&*task.module);
            (!named).then(|| format!("a `{}` task has no name", task.action))
        },
    ),
    about_tasks(
        "no-changed-when",
        LintLevel::Warning,
        "set changed_when, or use creates or removes to skip the command when there is nothing to do",
        |task| {
            let tells = !task.changed_when.is_empty()
                || ["creates", "removes"]
                    .map(|arg| task.args.get(arg))
                    .iter()
                    .any(Option::is_some);
            (commands::runs_one(task) && !tells && !task.handler)
                .then(|| "the command reports a change on every run".to_owned())
        },
    ),
    about_tasks(
        "no-handler",
        LintLevel::Note,
        "make it a handler and notify it",
        |task| {
            let conditions = &task.frame.keywords.when;
            let [only] = &conditions[..] else { return None };
            let text = only.value.to_text();
            let ends = [
                ".changed",
                " is changed",
                "['changed']",
                " is succeeded and changed",
            ];
            (!task.handler && ends.iter().any(|end| text.trim().ends_with(end)))
                .then(|| format!("the task runs when another task reports a change (`{text}`)"))
        },
    ),
    about_tasks(
        "no-log-password",
        LintLevel::Warning,
        "set no_log: true, so that no item is shown",
        |task| {
            let secret = task.args.map.keys().find(|name| name.contains("password"));
            let hidden = task.frame.get(InheritedKeyword::NoLog).is_some();
            let secret = secret.filter(|_| task.looping.is_some() && !hidden)?;
            Some(format!(
                "a loop with `{secret}` prints its items, which may be secret"
            ))
        },
    ),
    about_tasks(
        "package-latest",
        LintLevel::Warning,
        "pin a version, or use state: present",
        |task| {
            const MANAGERS: &[&str] = &["apt", "dnf", "dnf5", "package", "pip", "yum", "zypper"];
            let latest = task.args.get("state").map(|var| var.value.to_text());
            (MANAGERS.contains(&&*task.module) && latest.as_deref() == Some("latest"))
                .then(|| "with state: latest, any run may upgrade packages".to_owned())
        },
    ),
    about_tasks(
        "partial-become",
        LintLevel::Warning,
        "add become: true",
        |task| {
            let user = own_keyword(task, InheritedKeyword::BecomeUser).is_some();
            (user && task.frame.get(InheritedKeyword::Become).is_none())
                .then(|| "become_user does nothing without become".to_owned())
        },
    ),
    about_tasks(
        "risky-file-permissions",
        LintLevel::Warning,
        "set mode",
        |task| {
            let state = task.args.get("state").map(|var| var.value.to_text());
            let creates = task
                .args
                .get("create")
                .is_some_and(|var| is_true(&var.value));
            let makes = match &*task.module {
                "assemble" | "copy" | "get_url" | "template" => true,
                "file" => state.is_some_and(|state| state == "touch"),
                "blockinfile" | "lineinfile" => creates,
                _ => false,
            };
            (makes && task.args.get("mode").is_none() && task.args.whole.is_none())
                .then(|| "the mode of a new file depends on the host's umask".to_owned())
        },
    ),
    about_tasks(
        "risky-shell-pipe",
        LintLevel::Warning,
        "begin with `set -o pipefail`, and run it with bash (executable: /bin/bash)",
        |task| {
            pipes_unseen(task)
                .then(|| "failures are ignored in all but the last command of the pipe".to_owned())
        },
    ),
    SYNTAX,
    UNSUPPORTED,
    UNUSED,
];

/// What the task itself says of a keyword.
fn own_keyword(task: &Task, keyword: InheritedKeyword) -> Option<&Value> {
    let mut set = task.frame.keywords.set.iter();
    let found = set.find(|(key, _)| *key == keyword);
    found.map(|(_, var)| &var.value)
}

fn is_true(value: &Value) -> bool {
    matches!(value, Value::Bool(true))
}

fn compares_a_literal(text: &str) -> bool {
    let mut words = text.split_whitespace();
    while let Some(word) = words.next() {
        if ["==", "!="].contains(&word)
            && let Some(next) = words.next()
            && ["true", "false", "True", "False"].contains(&next.trim_end_matches(')'))
        {
            return true;
        }
    }
    false
}
