//! Formats JSON as Python does, so that results look like Ansible's.

use crate::language::template::eval::json::{self, JsonStyle};
use crate::language::value::Value as Data;
use serde_json::Value;

/// Formats a value on one line, with the separators `", "` and `": "` of `json.dumps`.
pub fn one_line(value: &Value) -> String {
    dump(value, None, false, false)
}

/// Formats a value on several lines, indented by four spaces.
pub fn to_indented(value: &Value) -> String {
    dump(value, Some(4), false, false)
}

/// Formats a value like Python's `json.dumps`.
pub(super) fn dump(
    value: &Value,
    indent: Option<usize>,
    sort_keys: bool,
    ensure_ascii: bool,
) -> String {
    let style = JsonStyle {
        indent,
        sort_keys,
        ensure_ascii,
        separators: None,
    };
    json::dump(&Data::from_json(value), &style).unwrap_or_else(|_| value.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn has_pythons_spaces() {
        assert_eq!(
            one_line(&json!({"a": [1, "ä"], "b": null})),
            r#"{"a": [1, "ä"], "b": null}"#
        );
    }
}
