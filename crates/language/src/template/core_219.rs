//! What ansible-core 2.19 does differently with lists and dictionaries, and what is refused because it would differ.

use super::eval::output::ValueSurvey;
use super::syntax::ast::{Expr, ExprKind};
use super::templar::{RenderTrail, needs_rendering};
use super::{Templar, TemplateError};
use crate::value::{DynamicObject, Value, ValueError, read};
use std::sync::Arc;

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

/// `vars`, without the variables that 2.19 would render.
pub(super) fn guard_vars(raw: &Value) -> Value {
    match raw {
        Value::Object(all) => Value::object(GuardedVars(Arc::clone(all))),
        other => other.clone(),
    }
}

#[derive(Debug)]
struct GuardedVars(Arc<dyn DynamicObject>);

impl DynamicObject for GuardedVars {
    fn type_name(&self) -> &'static str {
        self.0.type_name()
    }

    fn get(&self, key: &Value) -> Option<Value> {
        let raw = self.0.get(key)?;
        if !needs_rendering(&raw) {
            return Some(raw);
        }
        let name = key.to_text();
        Some(Value::unreadable(format!(
            "`vars.{name}` holds a template, which isn't supported with `ansible_semantics = 2.19`: use `lookup('vars', '{name}')`"
        )))
    }

    fn keys(&self) -> Option<Vec<Value>> {
        self.0.keys()
    }

    fn holds_variables(&self) -> bool {
        true
    }
}

/// Of a lookup's terms, 2.19 renders only text that is written in the call. Here all would be rendered.
pub(super) fn check_terms(written: &[Expr], terms: &[Value]) -> Result<(), TemplateError> {
    for (expr, term) in written.iter().zip(terms) {
        check_term(expr, term)?;
    }
    Ok(())
}

fn check_term(expr: &Expr, term: &Value) -> Result<(), TemplateError> {
    let check_each = |items: &[Value]| items.iter().try_for_each(|item| check_term(expr, item));
    match (&expr.kind, term) {
        (ExprKind::Const(_), _) => Ok(()),
        (ExprKind::List(written) | ExprKind::Tuple(written), _) => {
            check_terms(written, &term.iterate()?)
        }
        (ExprKind::Dict(written), Value::Dict(entries)) => {
            let entries = read(entries);
            let mut pairs = written.iter().zip(entries.values());
            pairs.try_for_each(|((_, expr), entry)| check_term(expr, entry))
        }
        (_, Value::List(items)) => check_each(&read(items)),
        (_, Value::Tuple(items)) => check_each(items),
        (_, Value::Dict(entries)) => {
            let entries = read(entries);
            let mut values = entries.values();
            values.try_for_each(|entry| check_term(expr, entry))
        }
        (_, Value::Str(_)) if needs_rendering(term) => Err(TemplateError::new(
            "a computed term of a lookup holds a template, which isn't supported with `ansible_semantics = 2.19`",
        )
        .hint("Write the variable without braces: `'prefix' ~ name`.")),
        _ => Ok(()),
    }
}
