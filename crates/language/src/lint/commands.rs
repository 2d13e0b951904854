//! Rules about tasks that run commands.

use crate::playbook::Task;

/// Programs that a module does the work of, and what they are needed for all the same.
const MODULES: &[(&str, &str, &[&str])] = &[
    ("apt-get", "apt", &[]),
    ("chkconfig", "service", &[]),
    ("curl", "get_url or uri", &[]),
    ("git", "git", &["branch", "log", "lfs", "rev-parse"]),
    ("mktemp", "tempfile", &[]),
    ("mount", "mount", &[]),
    ("patch", "patch", &[]),
    ("rpm", "package or rpm_key", &["--nodeps"]),
    ("rsync", "synchronize", &[]),
    ("sed", "template, replace or lineinfile", &[]),
    ("service", "service", &[]),
    (
        "systemctl",
        "systemd",
        &[
            "get-default",
            "kill",
            "reset-failed",
            "set-default",
            "set-property",
            "show-environment",
            "status",
        ],
    ),
    ("tar", "unarchive", &[]),
    ("unzip", "unarchive", &[]),
    ("wget", "get_url or uri", &[]),
    ("yum", "yum", &["clean"]),
];

pub(super) fn runs_one(task: &Task) -> bool {
    ["command", "raw", "script", "shell"].contains(&&*task.module)
}

/// The command line as it is written.
fn line(task: &Task) -> Option<String> {
    let line = task
        .args
        .free_form
        .as_ref()
        .or_else(|| task.args.get("cmd"));
    line.map(|line| line.value.to_text())
}

pub(super) fn module_instead(task: &Task) -> Option<String> {
    let line = line(task).filter(|_| ["command", "shell"].contains(&&*task.module))?;
    let mut words = line.split_whitespace();
    let program = words.next()?.rsplit('/').next()?;
    let (_, module, needed) = MODULES.iter().find(|(name, ..)| *name == program)?;
    let first = words.next().unwrap_or_default();
    (!needed.contains(&first))
        .then(|| format!("`{program}` is run as a command instead of a module: {module}"))
}

pub(super) fn needs_no_shell(task: &Task) -> bool {
    const SHELL: &[char] = &[
        '&', '|', '<', '>', ';', '$', '`', '*', '?', '[', '~', '\n', '(', '\\',
    ];
    let executable = task.args.get("executable").is_some();
    &*task.module == "shell"
        && !executable
        && line(task).is_some_and(|line| !without_templates(&line).contains(SHELL))
}

/// A pipe whose first commands may fail without anybody hearing of it.
pub(super) fn pipes_unseen(task: &Task) -> bool {
    // Who says what a failure is has looked at the line.
    let looked_at = !task.failed_when.is_empty();
    let line = line(task).filter(|_| &*task.module == "shell" && !looked_at);
    line.is_some_and(|line| {
        let line = without_templates(&line).replace("||", "");
        line.contains('|') && !line.contains("pipefail")
    })
}

/// The bars of filters are no pipes.
fn without_templates(line: &str) -> String {
    let mut rest = line;
    let mut text = String::new();
    for (open, close) in std::iter::repeat(("{{", "}}")) {
        let Some((before, inside)) = rest.split_once(open) else {
            break;
        };
        text.push_str(before);
        rest = inside.split_once(close).map_or("", |(_, after)| after);
    }
    text + rest
}
