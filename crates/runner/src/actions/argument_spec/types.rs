//! Values converted to the types of options, by the rules of `ansible.module_utils.common.validation`.

use super::python_text;
use kopsrun_language::inventory::python_literal;
use kopsrun_language::source_location::SourceLocation;
use kopsrun_language::template::filters::parse_size;
use kopsrun_language::value::Value;
use serde_json::Value as Json;
use std::path::Path;

/// The value as one of the type. The error is why it can't be made one.
pub(super) fn convert(wanted: &str, value: &Json) -> Result<Json, String> {
    let refusal = |what: &str| format!("{} cannot be converted to a {what}", class(value));
    let size = |bits| parse_size(&python_text(value), "", bits).map(|size| size.round().into());
    match (wanted, value) {
        ("raw", _) | ("list", Json::Array(_)) | ("dict", Json::Object(_)) => Ok(value.clone()),
        ("str" | "path", Json::Null) => {
            Err("'None' is not a string and conversion is not allowed".to_owned())
        }
        ("str" | "path", _) => Ok(python_text(value).into()),
        ("list", Json::String(text)) => Ok(text.split(',').collect()),
        ("list", Json::Number(_) | Json::Bool(_)) => Ok(vec![python_text(value)].into()),
        ("dict", Json::String(text)) => to_dict(text).map_err(str::to_owned),
        ("bool", Json::Bool(_) | Json::Number(_) | Json::String(_)) => to_bool(value),
        ("list" | "dict" | "bool", _) => Err(refusal(wanted)),
        ("int", Json::Number(number)) if !number.is_f64() => Ok(value.clone()),
        ("int", _) => match to_float(value).filter(|number| number.fract() == 0.0) {
            Some(number) => Ok((number as i64).into()),
            None => Err(format!(
                "\"{}\" cannot be converted to an int",
                Value::from_json(value).repr()
            )),
        },
        ("float", _) => to_float(value)
            .map(Json::from)
            .ok_or_else(|| refusal("float")),
        ("bytes", _) => size(false).ok_or_else(|| refusal("Byte value")),
        ("bits", _) => size(true).ok_or_else(|| refusal("Bit value")),
        ("json" | "jsonarg", Json::String(text)) => Ok(text.trim().into()),
        ("json" | "jsonarg", Json::Array(_) | Json::Object(_)) => Ok(value.to_string().into()),
        ("json" | "jsonarg", _) => Err(refusal("json string")),
        _ => Err(format!("unknown type '{wanted}'")),
    }
}

fn to_float(value: &Json) -> Option<f64> {
    match value {
        Json::Number(number) => number.as_f64(),
        Json::String(text) => text.trim().replace('_', "").parse().ok(),
        Json::Bool(flag) => Some(f64::from(u8::from(*flag))),
        _ => None,
    }
}

fn to_bool(value: &Json) -> Result<Json, String> {
    let text = python_text(value);
    match (host::parse_boolean(&text), value.as_f64()) {
        (Some(said), _) => Ok(said.into()),
        (_, Some(1.0)) => Ok(true.into()),
        (_, Some(0.0)) => Ok(false.into()),
        _ => Err(format!(
            "The value '{text}' is not a valid boolean.  Valid booleans include: 'yes', 'on', '1', 'true', 't', 'y', 1, \
             'no', 'off', '0', 'false', 'f', 'n', 0"
        )),
    }
}

/// JSON, a Python literal, or `key=value` pairs.
fn to_dict(text: &str) -> Result<Json, &'static str> {
    if text.starts_with('{') {
        let literal = || {
            let node = python_literal::value(text, &SourceLocation::file(Path::new("argument")));
            node.value().ok().map(|value| value.to_json())
        };
        let parsed = serde_json::from_str(text).ok().or_else(literal);
        return parsed
            .filter(Json::is_object)
            .ok_or("unable to evaluate string as dictionary");
    }
    if !text.contains('=') {
        return Err("dictionary requested, could not parse JSON or key=value");
    }
    let pairs = split_fields(text.trim()).into_iter().map(|field| {
        let (key, value) = field.split_once('=')?;
        Some((key.to_owned(), Json::from(value)))
    });
    let pairs = pairs.collect::<Option<_>>().map(Json::Object);
    pairs.ok_or("unable to evaluate string in the \"key=value\" format as dictionary")
}

/// Cuts at commas and blanks that are neither quoted nor escaped.
fn split_fields(text: &str) -> Vec<String> {
    let (mut fields, mut field, mut quote) = (Vec::new(), String::new(), None);
    let mut letters = text.chars();
    while let Some(letter) = letters.next() {
        match (letter, quote) {
            ('\\', _) => field.extend(letters.next()),
            ('\'' | '"', None) => quote = Some(letter),
            (_, Some(open)) if letter == open => quote = None,
            (',' | ' ', None) => fields.push(std::mem::take(&mut field)),
            _ => field.push(letter),
        }
    }
    fields.push(field);
    fields.retain(|field| !field.is_empty());
    fields
}

/// A value's class, as Python prints it.
pub(super) fn class(value: &Json) -> String {
    format!("<class '{}'>", class_name(value))
}

pub(super) fn class_name(value: &Json) -> &'static str {
    match value {
        Json::Null => "NoneType",
        Json::Bool(_) => "bool",
        Json::Number(number) if number.is_f64() => "float",
        Json::Number(_) => "int",
        Json::String(_) => "str",
        Json::Array(_) => "list",
        Json::Object(_) => "dict",
    }
}
