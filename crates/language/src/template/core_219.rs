//! What ansible-core 2.19 does differently with lists and dictionaries.

use super::eval::output::ValueSurvey;
use super::templar::RenderTrail;
use super::{Templar, TemplateError};
use crate::value::{Value, ValueError, read};

/// Renders a variable. An entry that uses something undefined is undefined itself, and the others can be used.
pub(super) fn render_entries(
    templar: &Templar,
    raw: &Value,
    trail: &mut RenderTrail,
) -> Result<Option<Value>, TemplateError> {
    let mut render_entry = |entry: &Value| match render_entries(templar, entry, trail) {
        Ok(rendered) => Ok(rendered.unwrap_or_else(|| entry.clone())),
        Err(TemplateError {
            name: Some(name),
            message,
            ..
        }) => Ok(Value::undefined_because(name, message)),
        Err(error) => Err(error),
    };
    match raw {
        Value::List(items) => {
            let items = read(items).clone();
            let items: Result<_, _> = items.iter().map(render_entry).collect();
            Ok(Some(Value::list(items?)))
        }
        Value::Dict(entries) => {
            let mut entries = read(entries).clone();
            for entry in entries.values_mut() {
                *entry = render_entry(entry)?;
            }
            Ok(Some(Value::dict(entries)))
        }
        other => templar.render_value(other, trail),
    }
}

/// For a container that becomes text: an entry that [`render_entries`] left undefined is an error now.
pub(super) fn check_entries(templar: &Templar, value: &Value) -> Result<(), ValueError> {
    if templar.settings().is_219() && matches!(value, Value::List(_) | Value::Dict(_)) {
        ValueSurvey::from_value(value)?;
    }
    Ok(())
}

/// A value as a template prints it: tuples are lists, and `omit` drops out of containers.
pub(super) fn finalize(value: &Value) -> Value {
    let list = |items: &[Value]| {
        let kept = items.iter().filter(|item| !Templar::is_omit(item));
        Value::list(kept.map(finalize).collect())
    };
    match value {
        Value::List(items) => list(&read(items)),
        Value::Tuple(items) => list(items),
        Value::Dict(entries) => {
            let mut entries = read(entries).clone();
            entries.retain(|_, entry| !Templar::is_omit(entry));
            for entry in entries.values_mut() {
                *entry = finalize(entry);
            }
            Value::dict(entries)
        }
        other => other.clone(),
    }
}
