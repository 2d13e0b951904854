//! Arguments that a template has left out with `omit`.

use kopsrun_language::template::Templar;
use kopsrun_language::value::Value;

/// Containers without what was omitted.
pub(super) fn without_omitted(value: Value) -> Value {
    match &value {
        Value::Dict(entries) => {
            let entries = entries
                .read()
                .map(|entries| entries.clone())
                .unwrap_or_default();
            if !entries.values().any(holds_omitted) {
                return value;
            }
            let kept = entries
                .into_iter()
                .filter(|(_, value)| !Templar::is_omit(value))
                .map(|(name, value)| (name, without_omitted(value)));
            Value::dict(kept.collect())
        }
        Value::List(items) => {
            let items = items.read().map(|items| items.clone()).unwrap_or_default();
            if !items.iter().any(holds_omitted) {
                return value;
            }
            let kept = items
                .into_iter()
                .filter(|value| !Templar::is_omit(value))
                .map(without_omitted);
            Value::list(kept.collect())
        }
        _ => value,
    }
}

fn holds_omitted(value: &Value) -> bool {
    Templar::is_omit(value)
        || match value {
            Value::Dict(entries) => entries
                .read()
                .is_ok_and(|entries| entries.values().any(holds_omitted)),
            Value::List(items) => items
                .read()
                .is_ok_and(|items| items.iter().any(holds_omitted)),
            _ => false,
        }
}
