//! Lookups in files of entries: `csvfile` and `ini`.

use super::files::{read_raw_text, read_text_in};
use super::split_term;
use crate::configparser;
use crate::playbook::inline_args::InlineArgs;
use crate::template::TemplateError;
use crate::template::eval::args::{CallArgs, text_of};
use crate::template::eval::{EvalResult, TemplateInterpreter};
use crate::template::filters::{CompiledPattern, RegexFlags};
use crate::template::formats::csv;
use crate::value::Value;
use indexmap::IndexMap;

/// Options of a lookup: by name in the call, and once more as `name=value` in a term.
struct LookupOptions {
    given: IndexMap<&'static str, Value>,
}

impl LookupOptions {
    fn take(args: &mut CallArgs, names: &[&'static str]) -> EvalResult<Self> {
        let mut given = IndexMap::new();
        for name in names {
            // Null counts as not given, as in all settings of Ansible's plugins.
            if let Some(value) = args.take(name).filter(|value| *value != Value::None) {
                given.insert(*name, value);
            }
        }
        Ok(Self { given })
    }

    /// The key of a term; what it says about options counts for this term and those behind it.
    fn key(&mut self, what: &str, term: InlineArgs, names: &[&'static str]) -> EvalResult<String> {
        for (name, value) in term.options {
            let Some(name) = names.iter().find(|known| **known == name) else {
                return Err(
                    TemplateError::new(format!("{what}: {name} is not a valid option"))
                        .hint(format!("Known: {}.", names.join(", "))),
                );
            };
            self.given.insert(name, Value::from(value));
        }
        term.free.ok_or_else(|| missing_key(what))
    }

    fn text(&self, name: &str, default: &str) -> EvalResult<String> {
        self.given
            .get(name)
            .map_or_else(|| Ok(default.to_owned()), |value| Ok(text_of(value)?))
    }

    fn flag(&self, name: &str, default: bool) -> bool {
        match self.given.get(name) {
            None => default,
            Some(Value::Str(text)) => host::parse_boolean(&text.text) == Some(true),
            Some(other) => other.truthy(),
        }
    }

    fn column(&self, what: &str, name: &str, default: isize) -> EvalResult<isize> {
        let text = self.text(name, &default.to_string())?;
        text.parse().map_err(|_| {
            TemplateError::new(format!("{what}: {name} must be a number, not '{text}'"))
        })
    }
}

fn missing_key(what: &str) -> TemplateError {
    TemplateError::new(format!("{what}: Search key is required but was not found"))
}

/// What a key gives: null is nothing, and a list is its items.
fn result_items(value: Value) -> EvalResult<Vec<Value>> {
    Ok(match value {
        Value::None => Vec::new(),
        Value::List(_) => value.iterate()?,
        other => vec![other],
    })
}

const CSVFILE: [&str; 6] = ["col", "default", "delimiter", "file", "encoding", "keycol"];

/// The cell of the row whose first cell (or that of `keycol`) is the key.
pub(super) fn csvfile(
    interp: &mut TemplateInterpreter,
    args: &mut CallArgs,
) -> EvalResult<Vec<Value>> {
    let mut options = LookupOptions::take(args, &CSVFILE)?;
    if args.positional.is_empty() {
        return Err(missing_key("csvfile"));
    }
    let mut found = Vec::new();
    for term in &args.positional {
        let key = options.key("csvfile", split_term(&text_of(term)?)?, &CSVFILE)?;
        let delimiter = match options.text("delimiter", "TAB")?.as_str() {
            "TAB" | "\\t" => '\t',
            other if other.chars().count() == 1 => other.chars().next().unwrap_or(','),
            other => {
                return Err(TemplateError::new(format!(
                    "csvfile: \"delimiter\" must be a 1-character string, not '{other}'"
                )));
            }
        };
        let (key_column, column) = (
            options.column("csvfile", "keycol", 0)?,
            options.column("csvfile", "col", 1)?,
        );
        let encoding = options.text("encoding", "utf-8")?;
        // Unlike `ini`, Ansible's `csvfile` doesn't decrypt.
        let text = read_raw_text(interp, &options.text("file", "ansible.csv")?, &encoding)?;
        let mut value = options.given.get("default").cloned();
        for row in csv::rows(&text, delimiter)
            .into_iter()
            .filter(|row| !row.is_empty())
        {
            let cell = |at: isize| {
                let from = if at < 0 { row.len() } else { 0 };
                from.checked_add_signed(at)
                    .and_then(|at| row.get(at))
                    .ok_or_else(|| TemplateError::new(format!("csvfile: there is no column {at}")))
            };
            if *cell(key_column)? == key {
                value = Some(Value::untrusted(cell(column)?.as_str()));
                break;
            }
        }
        found.extend(result_items(value.unwrap_or(Value::None))?);
    }
    Ok(found)
}

const INI: [&str; 10] = [
    "type",
    "file",
    "section",
    "re",
    "encoding",
    "default",
    "case_sensitive",
    "allow_no_value",
    "allow_none",
    "interpolation",
];

/// A term of `ini`, which Ansible splits by other rules than a line: quotes mean nothing, and a value reaches to the next option.
fn split_ini_term(term: &str) -> EvalResult<InlineArgs> {
    let mut line = InlineArgs::default();
    for word in term.split_whitespace() {
        match (
            word.split_once('='),
            line.options.last_mut(),
            &mut line.free,
        ) {
            (Some((name, value)), ..) if value.contains('=') => {
                return Err(TemplateError::new(format!(
                    "ini: Could not use '{name}': its value contains `=`"
                ))
                .hint("Give the option as an argument of the lookup."));
            }
            (Some((name, value)), ..) => line.options.push((name.to_owned(), value.to_owned())),
            (None, Some((_, text)), _) | (None, None, Some(text)) => text.extend([" ", word]),
            (None, None, key) => *key = Some(word.to_owned()),
        }
    }
    Ok(line)
}

/// Entries of an INI file by their names, or by a pattern.
pub(super) fn entries(
    interp: &mut TemplateInterpreter,
    args: &mut CallArgs,
) -> EvalResult<Vec<Value>> {
    let mut options = LookupOptions::take(args, &INI)?;
    // Ansible makes its parser before it reads the terms, so these count only as arguments.
    let reading = configparser::IniOptions {
        config_file: false,
        case_sensitive: options
            .given
            .get("case_sensitive")
            .is_some_and(Value::truthy),
        no_value: options.flag("allow_no_value", false) || options.flag("allow_none", false),
    };
    let interpolate = options.flag("interpolation", true);
    let mut found = Vec::new();
    for term in &args.positional {
        let key = options.key("ini", split_ini_term(&text_of(term)?)?, &INI)?;
        let file = options.text("file", "ansible.ini")?;
        let mut text = read_text_in(interp, &file, &options.text("encoding", "utf-8")?)?;
        let mut section = options.text("section", "global")?;
        match options.text("type", "ini")?.as_str() {
            "ini" => {}
            "properties" => {
                text = format!("[java_properties]\n{text}");
                "java_properties".clone_into(&mut section);
            }
            other => {
                return Err(
                    TemplateError::new(format!("ini: there is no type '{other}'"))
                        .hint("Known: ini, properties."),
                );
            }
        }
        let wrong = |problem: String| TemplateError::new(format!("ini: {file}: {problem}"));
        let ini = configparser::read(&text, reading).map_err(|error| wrong(error.to_string()))?;
        let Some(entries) = ini.entries(&section) else {
            return Err(TemplateError::new(format!(
                "ini: No section '{section}' in {file}"
            )));
        };
        let value = |value: Option<&str>| match value {
            None => Ok(Value::None),
            Some(text) if interpolate => {
                configparser::ParsedIni::interpolate_value(&entries, text, 0)
                    .map(Value::untrusted)
                    .map_err(wrong)
            }
            Some(text) => Ok(Value::untrusted(text)),
        };
        if options.flag("re", false) {
            let pattern = CompiledPattern::new(&key, RegexFlags::default())?;
            for (name, text) in &entries {
                if pattern.is_at_start(name)? {
                    found.push(value(text.as_deref().or(interpolate.then_some("")))?);
                }
            }
            continue;
        }
        let name = if reading.case_sensitive {
            key
        } else {
            key.to_lowercase()
        };
        found.extend(result_items(match entries.get(&name) {
            Some(text) => value(text.as_deref())?,
            None => options
                .given
                .get("default")
                .cloned()
                .unwrap_or_else(|| Value::from("")),
        })?);
    }
    Ok(found)
}
