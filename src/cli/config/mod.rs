//! The settings from ansible.cfg and from `ANSIBLE_*` variables, each with its origin. They are
//! found in the same way as in Ansible.

pub(crate) mod ini;
pub(crate) mod table;
mod unsupported;
mod values;

use super::failure::{CliFailure, ExitKind};
use super::resource_limits;
use std::collections::BTreeMap;
use std::fmt;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use table::{SETTINGS, SettingKind as Type, SettingSpec};

/// The source of a setting's value.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum SettingOrigin {
    Default,
    File(PathBuf),
    Environment(String),
}

/// Formats the origin as `ansible-config dump` does.
impl fmt::Display for SettingOrigin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Default => f.write_str("default"),
            Self::File(path) => write!(f, "{}", path.display()),
            Self::Environment(name) => write!(f, "env: {name}"),
        }
    }
}

#[derive(Debug, Clone)]
struct GivenValue {
    text: String,
    origin: SettingOrigin,
}

/// A setting that is configured, but that kopsrun ignores.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct IgnoredSetting {
    /// `[section] key`, or the name of the variable.
    pub name: String,
    pub origin: SettingOrigin,
    /// The reason why the setting is ignored, or `None` if it is not a setting of ansible-core.
    pub reason: Option<&'static str>,
    /// The name in `ansible-config list`, if the setting changes what Ansible does with a playbook.
    pub meaningful: Option<&'static str>,
}

/// All settings.
#[derive(Debug, Clone, Default)]
pub(crate) struct AnsibleConfig {
    pub file: Option<PathBuf>,
    given: BTreeMap<&'static str, GivenValue>,
    pub ignored: Vec<IgnoredSetting>,
    pub warnings: Vec<String>,
    home: PathBuf,
    directory: PathBuf,
    environment: BTreeMap<String, String>,
}

impl AnsibleConfig {
    /// Reads the file that Ansible would read, then the environment, which takes precedence.
    pub(crate) fn load(
        environment: &BTreeMap<String, String>,
        directory: &Path,
        home: &Path,
    ) -> Result<Self, CliFailure> {
        let mut config = Self {
            home: home.to_owned(),
            directory: directory.to_owned(),
            environment: environment.clone(),
            ..Self::default()
        };
        config.file = config.find(environment);
        if let Some(path) = config.file.clone() {
            config.read(&path)?;
        }
        config.take_environment(environment);
        config.check()?;
        Ok(config)
    }

    /// Returns the first configuration file that exists: `$ANSIBLE_CONFIG` (a file, or a directory
    /// with an ansible.cfg), `./ansible.cfg` unless the directory is world-writable,
    /// `~/.ansible.cfg`, `/etc/ansible/ansible.cfg`.
    fn find(&mut self, environment: &BTreeMap<String, String>) -> Option<PathBuf> {
        let mut candidates = Vec::new();
        if let Some(named) = environment.get("ANSIBLE_CONFIG") {
            let path = self.resolve(named, &self.directory);
            candidates.push(if path.is_dir() {
                path.join("ansible.cfg")
            } else {
                path
            });
        }

        let here = self.directory.join("ansible.cfg");
        let writable = std::fs::metadata(&self.directory)
            .is_ok_and(|meta| meta.permissions().mode() & 0o002 != 0);
        if !writable {
            candidates.push(here);
        } else if here.exists() && !candidates.contains(&here) {
            self.warnings.push(format!(
                "Ansible is being run in a world writable directory ({}), ignoring it as an ansible.cfg source. For more \
                 information see https://docs.ansible.com/ansible/devel/reference_appendices/config.html#cfg-in-world-writable-dir",
                self.directory.display()
            ));
        }

        candidates.push(self.home.join(".ansible.cfg"));
        candidates.push(PathBuf::from("/etc/ansible/ansible.cfg"));
        candidates.into_iter().find(|path| path.is_file())
    }

    fn read(&mut self, path: &Path) -> Result<(), CliFailure> {
        let text = std::fs::read_to_string(path).map_err(|error| {
            CliFailure::new(
                ExitKind::Input,
                format!("{} can't be read: {error}", path.display()),
            )
        })?;

        for entry in ini::parse(&text, path)? {
            let key = (entry.section.as_str(), entry.key.as_str());
            let known = table::all().find(|setting| setting.ini.contains(&key));
            let origin = SettingOrigin::File(path.to_owned());
            self.note_ignored(known, format!("[{}] {}", key.0, key.1), &origin);
            if let Some(setting) = known {
                let text = entry.value;
                self.given.insert(setting.name, GivenValue { text, origin });
            }
        }
        Ok(())
    }

    fn take_environment(&mut self, environment: &BTreeMap<String, String>) {
        for setting in table::all() {
            // If several of a setting's variables are set, the last one wins, as in Ansible.
            for name in setting.env {
                if let Some(text) = environment.get(*name) {
                    let origin = SettingOrigin::Environment((*name).to_owned());
                    let text = text.clone();
                    self.given.insert(setting.name, GivenValue { text, origin });
                }
            }
        }

        for name in environment.keys() {
            if name.trim_start_matches('_').starts_with("ANSIBLE_") && name != "ANSIBLE_CONFIG" {
                let known = table::all().find(|setting| setting.env.contains(&name.as_str()));
                let origin = SettingOrigin::Environment(name.clone());
                self.note_ignored(known, name.clone(), &origin);
            }
        }
    }

    /// Records the setting `name` as ignored, unless kopsrun supports it.
    fn note_ignored(&mut self, known: Option<&SettingSpec>, name: String, origin: &SettingOrigin) {
        let unsupported = match known {
            None => None,
            Some(known) => match unsupported::all().find(|other| other.spec.name == known.name) {
                None => return,
                found => found,
            },
        };

        self.ignored.push(IgnoredSetting {
            name,
            origin: origin.clone(),
            reason: unsupported.as_ref().map(|setting| setting.reason),
            meaningful: unsupported
                .filter(|setting| setting.changes_meaning)
                .map(|setting| setting.spec.name),
        });
    }

    /// Refuses values of the wrong type, so that they are reported before anything starts.
    fn check(&self) -> Result<(), CliFailure> {
        for (name, given) in &self.given {
            let Some(setting) = SETTINGS.iter().find(|setting| setting.name == *name) else {
                continue;
            };
            // An empty value is valid for every type.
            if given.text.trim().is_empty() {
                continue;
            }

            let wrong = match setting.kind {
                Type::Integer => given.text.trim().parse::<i64>().is_err(),
                Type::OneOf(choices) => !choices.contains(&strip_quotes(&given.text)),
                _ => false,
            };
            if wrong {
                let expected = match setting.kind {
                    Type::OneOf(choices) => format!("one of {}", choices.join(", ")),
                    _ => "an integer".to_owned(),
                };
                return Err(CliFailure::new(
                    ExitKind::Usage,
                    format!(
                        "{name} must be {expected}, it is {:?} (from {})",
                        given.text, given.origin
                    ),
                ));
            }
        }
        Ok(())
    }

    /// Returns the configured value, or `None` if the default applies. It also applies to an
    /// integer setting whose value is empty.
    pub(crate) fn given_value(&self, name: &str) -> Option<String> {
        let given = self.given.get(name)?;
        let text = strip_quotes(&given.text);
        if text.is_empty() && matches!(table::find(name)?.kind, Type::Integer) {
            return None;
        }
        Some(text.to_owned())
    }

    pub(crate) fn origin(&self, name: &str) -> SettingOrigin {
        let given = self.given.get(name);
        given.map_or(SettingOrigin::Default, |given| given.origin.clone())
    }

    /// Returns whether the value of the setting came from this environment variable.
    pub(crate) fn is_from(&self, name: &str, variable: &str) -> bool {
        self.origin(name) == SettingOrigin::Environment(variable.to_owned())
    }

    /// Returns the value of the setting, or its default.
    pub(crate) fn text(&self, name: &str) -> String {
        self.given_value(name).unwrap_or_else(|| {
            if name == "DEFAULT_FORKS" {
                return resource_limits::forks().to_string();
            }
            let setting = table::find(name);
            setting.map_or_else(String::new, |setting| setting.default.to_owned())
        })
    }

    /// Returns whether the value is one of the words that Ansible reads as true.
    pub(crate) fn flag(&self, name: &str) -> bool {
        is_true(&self.text(name))
    }

    /// Returns the value or its default as an integer, or `None` if neither is a number.
    pub(crate) fn integer(&self, name: &str) -> Option<i64> {
        self.text(name).trim().parse().ok()
    }

    /// Returns the non-empty items of a comma-separated value.
    pub(crate) fn list(&self, name: &str) -> Vec<String> {
        let text = self.text(name);
        let words = text
            .split(',')
            .map(|word| strip_quotes(word.trim()).to_owned());
        words.filter(|word| !word.is_empty()).collect()
    }

    /// Returns the value or its default as a path, or `None` if it is empty. Expands `~` and
    /// `{{CWD}}`. A relative path starts at the directory of the configuration file, or at the
    /// current directory if it comes from a variable.
    pub(crate) fn path(&self, name: &str) -> Option<PathBuf> {
        let text = self.text(name);
        let path = Some(text).filter(|text| !text.is_empty())?;
        Some(self.resolve(&path, &self.base(name)))
    }

    /// Returns the paths in the value or its default. They are separated by colons (`pathspec`) or
    /// by commas (`pathlist`).
    pub(crate) fn paths(&self, name: &str) -> Vec<PathBuf> {
        let separator = match table::find(name).map(|setting| setting.kind) {
            Some(Type::PathList) => ',',
            _ => ':',
        };
        let text = self.text(name);
        let base = self.base(name);
        text.split(separator)
            .map(str::trim)
            .filter(|word| !word.is_empty())
            .map(|word| self.resolve(word, &base))
            .collect()
    }

    /// Returns the directory at which relative paths in this setting start.
    fn base(&self, name: &str) -> PathBuf {
        match self.origin(name) {
            SettingOrigin::File(path) => path.parent().map_or_else(PathBuf::new, Path::to_path_buf),
            _ => self.directory.clone(),
        }
    }

    /// Expands variables and `~` in a configured path, and resolves it relative to `base`.
    fn resolve(&self, text: &str, base: &Path) -> PathBuf {
        let text = self.expand_path(text);
        let Some(rest) = strip_home(&text) else {
            return self.make_absolute(&text, base);
        };

        // The placeholder is not replaced in the home itself, because that would never end.
        let home = self.expand_path(&self.text("ANSIBLE_HOME"));
        let home = self.make_absolute(&home, &self.base("ANSIBLE_HOME"));
        self.make_absolute(&format!("{}{rest}", home.display()), base)
    }

    fn expand_path(&self, text: &str) -> String {
        let text = strip_quotes(text).replace("{{CWD}}", &self.directory.to_string_lossy());
        expand(&text, &self.environment)
    }

    fn make_absolute(&self, text: &str, base: &Path) -> PathBuf {
        let path = match text.strip_prefix('~') {
            Some(rest) if rest.is_empty() || rest.starts_with('/') => {
                self.home.join(rest.trim_start_matches('/'))
            }
            _ => PathBuf::from(text),
        };
        base.join(path)
    }
}

/// Returns the text after a leading `{{ ANSIBLE_HOME }}`, with which Ansible's settings may begin.
/// Returns `None` if there is no such prefix.
fn strip_home(text: &str) -> Option<&str> {
    let (name, rest) = text.strip_prefix("{{")?.split_once("}}")?;
    (name.trim() == "ANSIBLE_HOME").then_some(rest)
}

/// Removes the quotation marks around `text`, as Ansible does.
fn strip_quotes(text: &str) -> &str {
    let text = text.trim();
    for mark in ['\'', '"'] {
        if let Some(inner) = text
            .strip_prefix(mark)
            .and_then(|rest| rest.strip_suffix(mark))
        {
            return inner;
        }
    }
    text
}

/// Expands `$NAME` and `${NAME}`. Unset variables are left unchanged, as in Python's `expandvars`.
fn expand(text: &str, environment: &BTreeMap<String, String>) -> String {
    let mut expanded = String::new();
    let mut rest = text;
    while let Some(at) = rest.find('$') {
        expanded.push_str(&rest[..at]);
        let after = &rest[at + 1..];
        let is_name = |letter: char| letter.is_ascii_alphanumeric() || letter == '_';
        let (name, length) = match after
            .strip_prefix('{')
            .and_then(|inner| inner.split_once('}'))
        {
            Some((name, _)) => (name, name.len() + 2),
            None => {
                let end = after.find(|letter| !is_name(letter)).unwrap_or(after.len());
                (&after[..end], end)
            }
        };

        match environment.get(name) {
            Some(value) if !name.is_empty() => expanded.push_str(value),
            _ => expanded.push_str(&rest[at..=at + length]),
        }
        rest = &after[length..];
    }
    expanded.push_str(rest);
    expanded
}

/// Returns whether `text` is one of the words that Ansible reads as true.
pub(crate) fn is_true(text: &str) -> bool {
    host::parse_boolean(text) == Some(true)
}

#[cfg(test)]
mod tests;
