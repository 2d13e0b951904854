//! The names that stand in what the operator wrote, found without rendering it.

use kopsrun_language::value::{Value, read};

/// Returns the words of a text that may be names of variables.
pub(super) fn list_identifiers(text: &str) -> impl Iterator<Item = &str> {
    let words = text.split(|c: char| !c.is_alphanumeric() && c != '_');
    words.filter(|word| !word.is_empty())
}

/// Calls `visit` for everything in a value that is neither a list nor a mapping.
pub(super) fn visit_leaves(value: &Value, visit: &mut dyn FnMut(&Value)) {
    match value {
        Value::List(items) => read(items)
            .iter()
            .for_each(|item| visit_leaves(item, visit)),
        Value::Dict(entries) => read(entries)
            .values()
            .for_each(|item| visit_leaves(item, visit)),
        leaf => visit(leaf),
    }
}
