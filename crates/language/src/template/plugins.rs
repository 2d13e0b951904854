//! Filters, tests and lookups that are Python plugins.

use super::TemplateError;
use super::eval::{CallArgs, EvalResult, TemplateInterpreter};
use crate::python_plugins::{ONLY_READS, PluginKind, PluginValues, unavailable_plugin};
use crate::source_location::Diagnostic;
use crate::value::{Key, Value};
use serde_json::json;

/// Whether a name means a Python plugin. The error: it may, and ansible-core can't be asked.
pub(super) fn is_plugin(
    interp: &TemplateInterpreter,
    kind: PluginKind,
    name: &str,
    built_in: bool,
) -> EvalResult<bool> {
    let settings = interp.templar.settings();
    if built_in && settings.prefers_built_in {
        return Ok(false);
    }
    match &settings.ansible {
        Some(ansible) => ansible.has_plugin(kind, name, built_in).map_err(to_error),
        None => Ok(false),
    }
}

/// Applies a filter or a test to a value.
pub(super) fn apply(
    interp: &mut TemplateInterpreter,
    kind: PluginKind,
    name: &str,
    value: Value,
    mut args: CallArgs,
) -> EvalResult {
    args.positional.insert(0, value);
    call(interp, kind, name, args)
}

/// What a lookup finds.
pub(super) fn lookup(
    interp: &mut TemplateInterpreter,
    name: &str,
    args: CallArgs,
) -> EvalResult<Vec<Value>> {
    Ok(call(interp, PluginKind::Lookup, name, args)?.iterate()?)
}

fn call(
    interp: &mut TemplateInterpreter,
    kind: PluginKind,
    name: &str,
    args: CallArgs,
) -> EvalResult {
    let ansible = interp.templar.settings().ansible.as_ref();
    let Some(ansible) = ansible.filter(|ansible| ansible.runs_plugins()) else {
        return Err(to_error(unavailable_plugin(kind, name, ONLY_READS)));
    };
    let mut values = PluginValues::new(interp.templar);
    let named = args.named.into_iter();
    let named = named.map(|(name, value)| (Key(Value::name(&name)), value));
    let request = json!({
        "kind": kind.name(),
        "name": name,
        "args": values.encode(&Value::list(args.positional)),
        "named": values.encode(&Value::dict(named.collect())),
    });
    let function = match kind {
        PluginKind::Lookup => "templates.lookup",
        _ => "templates.apply",
    };
    let answer = ansible
        .begin(function, values.with_files(request))
        .and_then(|call| call.finish(|question| values.reply(question)));
    // Nobody knows what a plugin reads: variables, the clock, a host.
    interp.trail.changing = true;
    let answer = answer.map_err(|error| TemplateError {
        name: error.undefined.then(|| undefined_name(&error.message)),
        ..TemplateError::new(error.message)
    })?;
    let made = values.decode(&answer);
    if made.holds_untrusted() {
        interp.taint();
    }
    Ok(made)
}

/// The `x` of "'x' is undefined".
fn undefined_name(message: &str) -> String {
    message.rsplit('\'').nth(1).unwrap_or(message).to_owned()
}

fn to_error(fault: Diagnostic) -> TemplateError {
    let hints = fault.hints.into_iter();
    hints.fold(TemplateError::new(fault.message), TemplateError::hint)
}
