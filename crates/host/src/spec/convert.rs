//! Values brought into the types of arguments, by the rules of Ansible's argument specifications
//! (`ansible.module_utils.common.validation`).

use super::check::{ArgumentProblem, CheckMoment, TemplatePolicy, is_template};
use crate::suggestions::nearest;
use crate::{ArgKind, ArgSpec};
use serde_json::{Map, Number, Value};

pub(super) fn convert_arg(
    arg: &ArgSpec,
    name: &str,
    value: &Value,
    templates: TemplatePolicy,
) -> Result<Value, ArgumentProblem> {
    // The choices of a mode are words that can stand in its place (`preserve`).
    if arg.kind == ArgKind::Mode
        && value
            .as_str()
            .is_some_and(|word| arg.choices.contains(&word))
    {
        return Ok(value.clone());
    }
    let mut value = convert_at(name, arg.kind, value)?;
    if let (ArgKind::List, Value::Array(items)) = (arg.kind, &mut value) {
        for item in items.iter_mut() {
            if templates == TemplatePolicy::Rendered || !is_template(item) {
                *item = convert_at(name, arg.elements, item)?;
            }
        }
    }
    check_choice(arg, name, value)
}

/// Checks the choices; as in Ansible, a YAML boolean means the choice that is spelled like it (`state: yes`).
fn check_choice(arg: &ArgSpec, name: &str, value: Value) -> Result<Value, ArgumentProblem> {
    if arg.choices.is_empty() || arg.kind == ArgKind::Mode {
        return Ok(value);
    }
    let wrong = |given: &str| {
        let near = nearest(given, arg.choices.iter().copied(), 1)
            .first()
            .map(|near| format!("; did you mean {near}?"))
            .unwrap_or_default();
        let choices = arg.choices.join(", ");
        let words = if arg.kind == ArgKind::List {
            format!("value of {name} must be one or more of: {choices}. Got no match for: {given}")
        } else {
            format!("value of {name} must be one of: {choices}, got: {given}")
        };
        let message = format!("{name} must be one of {choices}; got {given:?}{near}");
        ArgumentProblem::new(CheckMoment::Choice, name, message, words)
    };
    let fits = |item: &Value| {
        item.as_str()
            .is_none_or(|text| arg.choices.contains(&text) || is_template(item))
    };
    match &value {
        Value::String(text) if !fits(&value) => {
            let spelled: &[&str] = match text.as_str() {
                "True" => &["yes", "true", "on"],
                "False" => &["no", "false", "off"],
                _ => &[],
            };
            match spelled.iter().find(|word| arg.choices.contains(word)) {
                Some(word) => Ok(Value::from(*word)),
                None => Err(wrong(text)),
            }
        }
        Value::Array(items) => match items.iter().find(|item| !fits(item)) {
            Some(item) => Err(wrong(item.as_str().unwrap_or_default())),
            None => Ok(value),
        },
        _ => Ok(value),
    }
}

pub(super) fn convert_at(
    name: &str,
    kind: ArgKind,
    value: &Value,
) -> Result<Value, ArgumentProblem> {
    convert(kind, value).ok_or_else(|| {
        ArgumentProblem::new(
            CheckMoment::Type,
            name,
            format!("{name} must be {}; got {}", describe(kind), show(value)),
            words_of(name, kind, value),
        )
    })
}

/// What Ansible says of a value that isn't of a type.
fn words_of(name: &str, kind: ArgKind, value: &Value) -> String {
    let class = match value {
        Value::Null => "NoneType",
        Value::Bool(_) => "bool",
        Value::Number(number) if number.is_f64() => "float",
        Value::Number(_) => "int",
        Value::String(_) => "str",
        Value::Array(_) => "list",
        Value::Object(_) => "dict",
    };
    let (wanted, why) = match (kind, value) {
        (ArgKind::Bool, Value::String(text)) => (
            "bool",
            format!(
                "The value '{text}' is not a valid boolean.  Valid booleans include: 'yes', 'on', '1', 'true', 't', 'y', \
                 1, 'no', 'off', '0', 'false', 'f', 'n', 0"
            ),
        ),
        (ArgKind::Bool, _) => (
            "bool",
            format!("<class '{class}'> cannot be converted to a bool"),
        ),
        (ArgKind::Int, Value::String(text)) => {
            ("int", format!("\"'{text}'\" cannot be converted to an int"))
        }
        (ArgKind::Int, _) => (
            "int",
            format!("<class '{class}'> cannot be converted to an int"),
        ),
        (ArgKind::Float, _) => (
            "float",
            format!("<class '{class}'> cannot be converted to a float"),
        ),
        (ArgKind::Dict, Value::String(_)) => (
            "dict",
            "dictionary requested, could not parse JSON or key=value".to_owned(),
        ),
        (ArgKind::Dict, _) => (
            "dict",
            format!("<class '{class}'> cannot be converted to a dict"),
        ),
        (ArgKind::List, _) => (
            "list",
            format!("<class '{class}'> cannot be converted to a list"),
        ),
        (ArgKind::Mode, _) => return "mode must be in octal or symbolic form".to_owned(),
        (ArgKind::Raw | ArgKind::Str | ArgKind::Path, _) => (
            "str",
            format!("<class '{class}'> cannot be converted to a str"),
        ),
    };
    format!(
        "argument '{name}' is of type <class '{class}'> and we were unable to convert to {wanted}: {why}"
    )
}

fn convert(kind: ArgKind, value: &Value) -> Option<Value> {
    match kind {
        ArgKind::Raw => Some(value.clone()),
        ArgKind::Str | ArgKind::Path => Some(Value::String(text_of(value))),
        ArgKind::Bool => to_bool(value).map(Value::Bool),
        ArgKind::Int => to_int(value).map(Value::from),
        ArgKind::Float => match value {
            Value::Number(number) => Some(Value::from(number.as_f64()?)),
            Value::String(text) => Number::from_f64(text.trim().parse().ok()?).map(Value::Number),
            _ => None,
        },
        ArgKind::List => Some(Value::Array(match value {
            Value::Array(items) => items.clone(),
            Value::String(text) => text
                .split(',')
                .map(|item| Value::from(item.trim()))
                .collect(),
            Value::Number(_) | Value::Bool(_) => vec![Value::String(text_of(value))],
            Value::Object(_) => vec![value.clone()],
            Value::Null => Vec::new(),
        })),
        ArgKind::Dict => match value {
            Value::Object(_) => Some(value.clone()),
            Value::String(text) => to_dict(text),
            _ => None,
        },
        ArgKind::Mode => match value {
            Value::String(text) if crate::files::FileMode::parse(text).is_some() => {
                Some(value.clone())
            }
            // YAML has already read 0644 as the number 420.
            Value::Number(number) => {
                let bits = number.as_u64().filter(|bits| *bits <= 0o7777)?;
                Some(Value::String(format!("{bits:04o}")))
            }
            _ => None,
        },
    }
}

/// Text as Python's `str()` gives it for scalars; containers as JSON, as Ansible does for `content:`.
fn text_of(value: &Value) -> String {
    match value {
        Value::String(text) => text.clone(),
        Value::Bool(true) => "True".to_owned(),
        Value::Bool(false) => "False".to_owned(),
        Value::Null => String::new(),
        other => other.to_string(),
    }
}

/// What a text says, if it is one of Ansible's words for true and false.
pub fn parse_boolean(text: &str) -> Option<bool> {
    match text.trim().to_lowercase().as_str() {
        "y" | "yes" | "on" | "1" | "true" | "t" => Some(true),
        "n" | "no" | "off" | "0" | "false" | "f" => Some(false),
        _ => None,
    }
}

fn to_bool(value: &Value) -> Option<bool> {
    match value {
        Value::Bool(known) => Some(*known),
        Value::Number(number) => match number.as_f64()? {
            0.0 => Some(false),
            1.0 => Some(true),
            _ => None,
        },
        Value::String(text) => parse_boolean(text),
        _ => None,
    }
}

fn to_int(value: &Value) -> Option<i64> {
    match value {
        Value::Number(number) => number.as_i64().or_else(|| {
            number
                .as_f64()
                .filter(|float| float.fract() == 0.0 && float.abs() < 9e15)
                .map(|float| float as i64)
        }),
        Value::String(text) => text.trim().parse().ok(),
        _ => None,
    }
}

/// `{"a": 1}` as JSON, else `a=1, b=2` or `a=1 b=2`.
fn to_dict(text: &str) -> Option<Value> {
    if text.trim_start().starts_with('{') {
        return serde_json::from_str(text).ok().filter(Value::is_object);
    }
    text.split([',', ' '])
        .filter(|part| !part.is_empty())
        .map(|part| {
            let (key, value) = part.split_once('=')?;
            Some((key.trim().to_owned(), Value::from(value.trim())))
        })
        .collect::<Option<Map<_, _>>>()
        .map(Value::Object)
}

fn describe(kind: ArgKind) -> &'static str {
    match kind {
        ArgKind::Str => "a string",
        ArgKind::Path => "a path",
        ArgKind::Bool => "a boolean (yes or no)",
        ArgKind::Int => "a whole number",
        ArgKind::Float => "a number",
        ArgKind::List => "a list",
        ArgKind::Dict => "a dictionary",
        ArgKind::Raw => "anything",
        ArgKind::Mode => {
            "a file mode (\"0644\" or u=rw,g=r,o=r; octal numbers need quotes or a leading zero)"
        }
    }
}

fn show(value: &Value) -> String {
    let text = value.to_string();
    if text.chars().count() <= 60 {
        return text;
    }
    text.chars().take(57).chain("...".chars()).collect()
}
