//! Filters of the collection `community.general` that read and write tables and INI files.

use super::text::{only_text, with_trust_of};
use super::{FilterEntry, filter};
use crate::configparser;
use crate::template::TemplateError;
use crate::template::eval::args::{CallArgs, text_of};
use crate::template::eval::{EvalResult, TemplateInterpreter};
use crate::template::formats::csv;
use crate::value::{Key, Value};
use indexmap::IndexMap;

pub(super) const FILTERS: &[FilterEntry] = &[
    filter(
        "from_csv",
        from_csv,
        (
            "'a,b\\n1,2\\n' | community.general.from_csv",
            "[{'a': '1', 'b': '2'}]",
        ),
    ),
    filter(
        "from_ini",
        from_ini,
        (
            "'[s]\\nk = v\\n' | community.general.from_ini",
            "{'s': {'k': 'v'}}",
        ),
    ),
    filter(
        "to_ini",
        to_ini,
        (
            "{'s': {'k': 1}} | community.general.to_ini",
            "'[s]\\nk = 1\\n'",
        ),
    ),
];

fn from_csv(_: &mut TemplateInterpreter, value: &Value, args: CallArgs) -> EvalResult {
    let names = [
        "dialect",
        "fieldnames",
        "delimiter",
        "skipinitialspace",
        "strict",
    ];
    let [dialect, fields, delimiter, skip, _strict] = args.bind("from_csv", names)?;
    let dialect = dialect.map_or_else(|| Ok("excel".to_owned()), |dialect| text_of(&dialect))?;
    let default = match dialect.as_str() {
        "excel" | "unix" => ",",
        "excel-tab" => "\t",
        other => {
            return Err(TemplateError::new(format!(
                "from_csv: Dialect '{other}' is not supported"
            )));
        }
    };
    let delimiter = match delimiter {
        None | Some(Value::None) => default.to_owned(),
        Some(delimiter) => text_of(&delimiter)?,
    };
    let Some(delimiter) = delimiter.chars().next() else {
        return Err(TemplateError::new(
            "from_csv: the delimiter must be one character",
        ));
    };
    let skip = skip.is_some_and(|skip| skip.truthy());
    let mut rows = csv::rows(only_text("from_csv", value)?, delimiter);
    rows.retain(|row| !row.is_empty());
    if skip {
        for cell in rows.iter_mut().flatten() {
            *cell = cell.trim_start().to_owned();
        }
    }
    let mut rows = rows.into_iter();
    let fields: Vec<String> = match fields {
        None | Some(Value::None) => rows.next().unwrap_or_default(),
        Some(fields) => fields.iterate()?.iter().map(Value::to_text).collect(),
    };
    let found = rows.map(|row| {
        let cell = |at: usize| match row.get(at) {
            Some(cell) => with_trust_of(value, cell.as_str()),
            None => Value::None,
        };
        let cells = fields.iter().enumerate();
        Value::dict(
            cells
                .map(|(at, name)| (Key::from(name.as_str()), cell(at)))
                .collect(),
        )
    });
    Ok(Value::list(found.collect()))
}

fn from_ini(_: &mut TemplateInterpreter, value: &Value, args: CallArgs) -> EvalResult {
    args.none("from_ini")?;
    let options = configparser::IniOptions {
        config_file: false,
        case_sensitive: true,
        no_value: false,
    };
    let ini = configparser::read(only_text("from_ini", value)?, options).map_err(|problem| {
        TemplateError::new(format!("from_ini failed to parse given string: {problem}"))
    })?;
    let entries = |name: &str| {
        let entries = ini.entries(name).unwrap_or_default().into_iter();
        let entries = entries.map(|(name, text)| {
            (
                Key::text(name),
                text.map_or(Value::None, |text| with_trust_of(value, text)),
            )
        });
        Value::dict(entries.collect())
    };
    let mut found: IndexMap<Key, Value> = IndexMap::new();
    for name in ini.sections.keys() {
        found.insert(Key::from(name.as_str()), entries(name));
    }
    if !ini.defaults().is_empty() {
        found.insert(Key::from("DEFAULT"), entries("DEFAULT"));
    }
    Ok(Value::dict(found))
}

fn to_ini(_: &mut TemplateInterpreter, value: &Value, args: CallArgs) -> EvalResult {
    args.none("to_ini")?;
    let Some(sections) = value.entries().filter(|sections| !sections.is_empty()) else {
        return Err(TemplateError::new(
            "to_ini takes a dictionary with at least one section",
        ));
    };
    let mut out = String::new();
    for (name, section) in sections {
        let Some(entries) = section.entries() else {
            return Err(TemplateError::new(format!(
                "to_ini failed to parse given dict: section {} is not a dictionary",
                name.0.repr()
            )));
        };
        out.push_str(&format!("[{}]\n", text_of(&name.0)?));
        for (name, value) in entries {
            let text = text_of(&value)?.replace('\n', "\n\t");
            out.push_str(&format!("{} = {text}\n", text_of(&name.0)?));
        }
        out.push('\n');
    }
    out.pop();
    Ok(with_trust_of(value, out))
}
