//! Filters about whether there is a value, and of what kind.

use super::text::with_trust_of;
use super::{FilterEntry, filter};
use crate::template::eval::args::{CallArgs, flag, require_argument, text_of, truth};
use crate::template::eval::{EvalResult, TemplateInterpreter};
use crate::template::{Templar, TemplateError};
use crate::value::Value;

pub(super) const FILTERS: &[FilterEntry] = &[
    filter("default", default, ("'' | default('x', true)", "'x'")),
    filter("bool", bool, ("'yes' | bool", "True")),
    filter("ternary", ternary, ("true | ternary('a', 'b')", "'a'")),
    filter("mandatory", mandatory, ("1 | mandatory", "1")),
    filter("type_debug", type_debug, ("[1] | type_debug", "'list'")),
    filter(
        "extract",
        extract,
        ("'a' | extract({'a': {'b': 1}}, 'b')", "1"),
    ),
];

fn default(_: &mut TemplateInterpreter, value: &Value, args: CallArgs) -> EvalResult {
    let [other, boolean] = args.bind("default", ["default_value", "boolean"])?;
    let other = other.unwrap_or_else(|| "".into());
    let missing = value.is_undefined() || (flag(boolean.as_ref(), false)? && !value.truthy());
    Ok(if missing { other } else { value.clone() })
}

fn bool(interp: &mut TemplateInterpreter, value: &Value, args: CallArgs) -> EvalResult {
    args.none("bool")?;
    Ok(match value {
        Value::None if interp.templar.settings().is_219() => Value::Bool(false),
        Value::None | Value::Bool(_) => value.clone(),
        Value::Str(text) => {
            let word = text.text.to_lowercase();
            Value::Bool(matches!(word.as_str(), "yes" | "on" | "1" | "true"))
        }
        other => Value::Bool(*other == Value::Int(1)),
    })
}

fn ternary(_: &mut TemplateInterpreter, value: &Value, args: CallArgs) -> EvalResult {
    let [yes, no, none] = args.bind("ternary", ["true_val", "false_val", "none_val"])?;
    let yes = require_argument("ternary", "true_val", yes)?;
    let no = require_argument("ternary", "false_val", no)?;
    if matches!(value, Value::None)
        && let Some(none) = none.filter(|none| !matches!(none, Value::None))
    {
        return Ok(none);
    }
    Ok(if truth(value)? { yes } else { no })
}

fn mandatory(_: &mut TemplateInterpreter, value: &Value, args: CallArgs) -> EvalResult {
    let [message] = args.bind("mandatory", ["msg"])?;
    let Value::Undefined(missing) = value else {
        return Ok(value.clone());
    };
    let message = match message {
        Some(Value::None) | None => format!("Mandatory variable '{}' not defined.", missing.name),
        Some(message) => text_of(&message)?,
    };
    Err(TemplateError::new(message))
}

fn type_debug(interp: &mut TemplateInterpreter, value: &Value, args: CallArgs) -> EvalResult {
    args.none("type_debug")?;
    let is_219 = interp.templar.settings().is_219();
    Ok(Value::from(match value {
        Value::Undefined(missing) if missing.lenient => "Undefined",
        Value::Undefined(_) if is_219 => "UndefinedMarker",
        Value::Str(_) if is_219 => "str",
        _ if is_219 && Templar::is_omit(value) => "_OmitType",
        Value::Undefined(_) => "AnsibleUndefined",
        Value::Str(text) if text.stays_text && text.trusted => "NativeJinjaText",
        Value::Str(text) if text.stays_text => "NativeJinjaUnsafeText",
        Value::Str(text) if !text.trusted => "AnsibleUnsafeText",
        other => other.type_name(),
    }))
}

/// The item of a container under this key, and under more keys in that.
fn extract(interp: &mut TemplateInterpreter, value: &Value, args: CallArgs) -> EvalResult {
    let [container, more] = args.bind("extract", ["container", "morekeys"])?;
    let mut found = require_argument("extract", "container", container)?;
    let mut keys = vec![value.clone()];
    match more {
        None | Some(Value::None) => {}
        Some(Value::List(more)) => keys.extend(crate::value::read(&more).iter().cloned()),
        Some(more) => keys.push(more),
    }
    for key in keys {
        // What isn't there stays so, whatever is asked of it.
        if found.is_undefined() {
            break;
        }
        let shown = || format!("…[{}]", key.repr());
        found = interp.item(&found, &key, shown)?;
    }
    Ok(match &found {
        Value::Str(text) if text.trusted && value.holds_untrusted() => {
            with_trust_of(value, text.text.to_string())
        }
        _ => found,
    })
}
