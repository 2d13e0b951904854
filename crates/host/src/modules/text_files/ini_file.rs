//! `ini_file`: one option of a section in a file of settings.

use super::{EditedFile, SHARED};
use crate::modules::ownership::{OwnershipArgs, describe};
use crate::modules::replace_file::RewriteOptions;
use crate::spec::join;
use crate::{
    ArgKind, ArgRule, ArgSpec, Module, ModuleContext, ModuleFailure, ModuleOutcome, ModuleSpec,
    ReturnSpec,
};
use serde::Deserialize;
use serde_json::Value;

#[derive(Deserialize)]
pub struct IniFile {
    path: String,
    section: Option<String>,
    option: Option<String>,
    value: Option<String>,
    values: Option<Vec<String>>,
    state: String,
    exclusive: bool,
    no_extra_spaces: bool,
    ignore_spaces: bool,
    allow_no_value: bool,
    modify_inactive_option: bool,
    create: bool,
    follow: bool,
    section_has_values: Option<Vec<WantedOptions>>,
    #[serde(flatten)]
    ownership: OwnershipArgs,
    #[serde(flatten)]
    rewrite: RewriteOptions,
}

/// What the section has to say.
#[derive(Deserialize)]
struct WantedOptions {
    option: String,
    value: Option<String>,
    #[serde(default)]
    values: Vec<String>,
}

impl WantedOptions {
    fn wanted_values(&self) -> impl Iterator<Item = &String> {
        self.value.iter().chain(&self.values)
    }
}

const ARGS: [ArgSpec; 25] = join(
    [
        ArgSpec::new(
            "section",
            ArgKind::Str,
            "The section. Without it, the option is placed before the first section.",
        ),
        ArgSpec::new(
            "option",
            ArgKind::Str,
            "The option. Omit it only to remove the whole section.",
        ),
        ArgSpec::new("value", ArgKind::Str, "Its value."),
        ArgSpec::new(
            "values",
            ArgKind::List,
            "Values of an option that occurs several times.",
        ),
        ArgSpec::new("state", ArgKind::Str, "Whether the option or section should exist.")
            .choices(&["absent", "present"])
            .default("present"),
        ArgSpec::new(
            "exclusive",
            ArgKind::Bool,
            "Remove all other values of the option.",
        )
        .default("yes"),
        ArgSpec::new(
            "no_extra_spaces",
            ArgKind::Bool,
            "Write no spaces around the equals sign.",
        )
        .default("no"),
        ArgSpec::new("ignore_spaces", ArgKind::Bool, "Do not change a line that differs only in spaces.").default("no"),
        ArgSpec::new(
            "allow_no_value",
            ArgKind::Bool,
            "Allow an option without a value.",
        )
        .default("no"),
        ArgSpec::new(
            "modify_inactive_option",
            ArgKind::Bool,
            "Replace a commented-out line of the option.",
        )
        .default("yes"),
        ArgSpec::new("create", ArgKind::Bool, "Create the file if it does not exist.").default("yes"),
        ArgSpec::new(
            "section_has_values",
            ArgKind::List,
            "Among sections with the same name, use the first that has all these entries. Each has option, and value or values.",
        )
        .with_elements(ArgKind::Dict),
        ArgSpec::new("follow", ArgKind::Bool, "If the file is a symbolic link, write to its target.").default("no"),
    ],
    SHARED,
);

impl Module for IniFile {
    const SPEC: ModuleSpec =
        ModuleSpec::new("ini_file", "Manages an option in an INI file.", &ARGS)
            .rules(&[ArgRule::Exclusive(&["value", "values"])])
            .with_return_values(&[
                ReturnSpec::new("path", "Path of the file."),
                ReturnSpec::new(
                    "backup_file",
                    "Path of the backup file, with backup: true and a change.",
                ),
            ]);

    fn run(self, cx: &ModuleContext) -> Result<ModuleOutcome, ModuleFailure> {
        let values = self.values()?;
        let mut file = EditedFile::open_or_create(
            cx,
            &self.path,
            self.create,
            "Destination {} does not exist!",
        )?;
        if !self.follow {
            // As in Ansible the link becomes a file.
            file.real.clone_from(&file.path);
        }
        let text = std::str::from_utf8(file.content())
            .map_err(|_| ModuleFailure::new(format!("{} is not UTF-8", file.path.display())))?;
        let mut lines: Vec<String> = text
            .trim_start_matches('\u{feff}')
            .lines()
            .map(ToOwned::to_owned)
            .collect();
        if lines.is_empty() {
            lines.push(String::new());
        }
        let said = if self.state == "present" {
            self.put(&mut lines, &values)
        } else {
            self.remove(&mut lines, &values)
        };
        let mut new = lines.join("\n");
        if !new.is_empty() {
            new.push('\n');
        }
        let done = file.finish(
            cx,
            said.map(|_| new.as_bytes()),
            said.unwrap_or_default(),
            &self.ownership,
            &self.rewrite,
        )?;
        let mut outcome = done
            .outcome
            .with("path", file.path.to_string_lossy())
            .msg(said.unwrap_or("OK"));
        outcome.data.extend(describe(&file.path));
        // What a new file got is no difference that check mode could know.
        if let (None, Some(Value::Array(parts))) = (&file.before, outcome.data.get_mut("diff")) {
            parts.truncate(1);
        }
        Ok(match done.backup {
            Some(backup) => outcome.with("backup_file", backup.to_string_lossy()),
            None => outcome,
        })
    }
}

impl IniFile {
    /// The values that are asked for.
    fn values(&self) -> Result<Vec<String>, ModuleFailure> {
        let values = match (&self.value, &self.values) {
            (Some(value), _) => vec![value.clone()],
            (None, Some(values)) => values.clone(),
            (None, None) => Vec::new(),
        };
        let missing = self.state == "present" && values.is_empty();
        if missing && !self.allow_no_value {
            return Err(ModuleFailure::new(
                "ini_file needs value or values (or allow_no_value: true) with state present",
            )
            .words(
                "Parameter 'value(s)' must be defined if state=present and allow_no_value=False.",
            ));
        }
        Ok(values)
    }

    /// Where the lines of the section are, without its head; `None` when it isn't there.
    fn section(&self, lines: &[String]) -> Option<(usize, usize)> {
        let end = |start: usize| {
            let length = lines[start..].iter().position(|line| head(line).is_some());
            length.map_or(lines.len(), |length| start + length)
        };
        let Some(name) = &self.section else {
            return Some((0, end(0)));
        };
        lines
            .iter()
            .enumerate()
            .filter(|(_, line)| head(line) == Some(name.as_str()))
            .map(|(at, _)| (at + 1, end(at + 1)))
            .find(|(start, end)| self.matches_section(&lines[*start..*end]))
    }

    /// Whether a section says what it has to say.
    fn matches_section(&self, section: &[String]) -> bool {
        let says = |option: &str, value: Option<&str>| {
            section.iter().any(|line| match value {
                Some(value) => active(line, option) == Some(Some(value)),
                None => active(line, option).is_some(),
            })
        };
        self.section_has_values.iter().flatten().all(|having| {
            let mut wanted = having.wanted_values().peekable();
            if wanted.peek().is_none() {
                return says(&having.option, None);
            }
            wanted.all(|value| says(&having.option, Some(value)))
        })
    }

    /// A new section: its head, and what it has to say.
    fn begin(&self, lines: &mut Vec<String>) {
        if let Some(name) = &self.section {
            lines.push(format!("[{name}]"));
        }
        for having in self.section_has_values.iter().flatten() {
            let values: Vec<Option<&String>> = having.wanted_values().map(Some).collect();
            let values = if values.is_empty() {
                vec![None]
            } else {
                values
            };
            let line =
                |value: Option<&String>| self.line(&having.option, value.map(String::as_str));
            lines.extend(values.into_iter().map(line));
        }
    }

    /// Whether a line is of the option, commented out or not as the task says.
    fn sets(&self, line: &str, option: &str) -> bool {
        active(line, option).is_some() || (self.modify_inactive_option && inactive(line, option))
    }

    fn line(&self, option: &str, value: Option<&str>) -> String {
        match value {
            None => option.to_owned(),
            Some(value) if self.no_extra_spaces => format!("{option}={value}"),
            Some(value) => format!("{option} = {value}"),
        }
    }

    /// Whether a line says the same already.
    fn line_has_value(&self, line: &str, option: &str, value: Option<&str>) -> bool {
        if !self.ignore_spaces {
            return line == self.line(option, value);
        }
        active(line, option) == Some(value)
    }

    fn put(&self, lines: &mut Vec<String>, values: &[String]) -> Option<&'static str> {
        let Some(option) = self.option.as_deref() else {
            return self
                .section
                .as_ref()
                .filter(|_| self.section(lines).is_none())
                .map(|_| {
                    self.begin(lines);
                    "only section added"
                });
        };
        let wanted: Vec<Option<&str>> = if values.is_empty() {
            vec![None]
        } else {
            values.iter().map(|value| Some(value.as_str())).collect()
        };
        let Some((start, end)) = self.section(lines) else {
            self.begin(lines);
            lines.extend(wanted.iter().map(|value| self.line(option, *value)));
            return Some("section and option added");
        };
        let mut section: Vec<String> = lines[start..end].to_vec();
        let mut left = wanted;
        // Lines that say one of the values stay, wherever they are.
        let mut kept = vec![false; section.len()];
        for (line, kept) in section.iter().zip(&mut kept) {
            if let Some(at) = left
                .iter()
                .position(|value| self.line_has_value(line, option, *value))
            {
                left.remove(at);
                *kept = true;
            }
        }
        let mut added = false;
        // Then other lines of the option become what is still missing.
        for (at, line) in section.iter_mut().enumerate() {
            let is_old =
                self.sets(line, option) && (self.exclusive || active(line, option).is_none());
            if left.is_empty() || kept[at] || !is_old {
                continue;
            }
            *line = self.line(option, left.remove(0));
            kept[at] = true;
        }
        if self.exclusive {
            let mut at = 0;
            section.retain(|line| {
                at += 1;
                kept[at - 1] || !self.sets(line, option)
            });
        }
        if !left.is_empty() {
            added = true;
            let filled = section
                .iter()
                .rposition(|line| !line.trim().is_empty())
                .map_or(0, |at| at + 1);
            let new = left.iter().map(|value| self.line(option, *value));
            section.splice(filled..filled, new);
        }
        if lines[start..end] == section[..] {
            return None;
        }
        lines.splice(start..end, section);
        Some(if added {
            "option added"
        } else {
            "option changed"
        })
    }

    fn remove(&self, lines: &mut Vec<String>, values: &[String]) -> Option<&'static str> {
        let (start, end) = self.section(lines)?;
        let Some(option) = self.option.as_deref() else {
            let from = start - usize::from(self.section.is_some());
            if from == end {
                return None;
            }
            lines.drain(from..end);
            return Some("section removed");
        };
        let goes = |line: &String| match active(line, option) {
            None => false,
            Some(_) if self.exclusive || values.is_empty() => true,
            Some(value) => value.is_some_and(|value| values.iter().any(|known| known == value)),
        };
        let section: Vec<String> = lines[start..end]
            .iter()
            .filter(|line| !goes(line))
            .cloned()
            .collect();
        if section.len() == end - start {
            return None;
        }
        lines.splice(start..end, section);
        Some("option changed")
    }
}

/// The name of a section that a line begins.
fn head(line: &str) -> Option<&str> {
    line.trim_end().strip_prefix('[')?.strip_suffix(']')
}

/// The value of an option that a line sets; `Some(None)` for one without a value.
fn active<'l>(line: &'l str, option: &str) -> Option<Option<&'l str>> {
    let rest = line.trim_start().strip_prefix(option)?.trim_start();
    if rest.is_empty() {
        return Some(None);
    }
    Some(Some(rest.strip_prefix('=')?.trim()))
}

/// Whether a line sets the option and is commented out.
fn inactive(line: &str, option: &str) -> bool {
    let line = line.trim_start();
    let bare = line.trim_start_matches(['#', ';']);
    bare.len() < line.len() && active(bare, option).is_some()
}
