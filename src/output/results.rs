//! Formats results as Ansible's callbacks do: as JSON in Python's style, or as YAML.

use crate::language::template::eval::lines;
use crate::language::value::Value as Data;
use crate::language::yaml;
use serde_json::{Map, Value};

/// The layout of results, from the callback settings `result_format` and `pretty_results`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ResultFormat {
    pub yaml: bool,
    /// Print `changed` and `skipped` first and the rest as YAML below, like
    /// `community.general.yaml`.
    pub headed: bool,
    /// Print the output of programs in separate paragraphs at the end, like `ansible.posix.debug`.
    pub sections: bool,
    /// Use several lines. With `None`, that depends on the format, the task and the verbosity.
    pub pretty: Option<bool>,
    pub verbosity: u8,
}

impl ResultFormat {
    /// Formats the result of a task. `always` is true if showing the result is the purpose of the
    /// task. `indent` is the number of spaces per level if the result takes several lines.
    pub fn result(self, result: &Value, always: bool, indent: Option<usize>) -> String {
        let mut shown = clean_result(result);
        if let Some(map) = shown.as_object_mut() {
            if self.verbosity < 3 {
                map.shift_remove("invocation");
                map.shift_remove("diff");
            }
            map.shift_remove("exception");
        }
        if self.headed {
            return format_yaml_result(shown);
        }
        if self.sections {
            return self.in_sections(shown, indent);
        }
        self.format_value(&shown, always, indent)
    }

    fn in_sections(self, mut shown: Value, indent: Option<usize>) -> String {
        let mut below = String::new();
        if let Some(map) = shown.as_object_mut() {
            map.shift_remove("stdout_lines");
            map.shift_remove("stderr_lines");
            for name in ["stdout", "stderr", "msg", "module_stdout", "module_stderr"] {
                let text = map.shift_remove(name).map(|text| Data::from_json(&text));
                if let Some(text) = text.filter(Data::truthy) {
                    below += &format!("\n\n{}:\n\n{}\n", name.to_uppercase(), text.to_text());
                }
            }
        }
        self.format_value(&shown, true, indent) + &below
    }

    /// Formats any value, without removing the keys that are hidden in results.
    pub fn format_value(self, shown: &Value, always: bool, indent: Option<usize>) -> String {
        let wide = always
            || self.pretty.is_none() && self.yaml
            || self.pretty == Some(true)
            || self.verbosity > 2;
        let indent = match self.pretty {
            Some(false) => None,
            _ if wide => Some(indent.filter(|indent| *indent > 0).unwrap_or(4)),
            _ => indent,
        };
        if self.yaml {
            return self.yaml(shown, indent);
        }
        dump_json(shown, indent, false)
    }

    fn yaml(self, shown: &Value, indent: Option<usize>) -> String {
        let mut shown = shown.clone();
        let lossy = self.pretty != Some(false);
        if lossy && let Some(map) = shown.as_object_mut() {
            for stream in ["stdout", "stderr"] {
                let lines = format!("{stream}_lines");
                if map.contains_key(stream) && map.contains_key(&lines) {
                    map.insert(lines, "<omitted>".into());
                }
            }
        }
        let text = laid_out(&shown, indent, lossy);
        format!("\n{}", indent_lines(&text, indent.unwrap_or(4)))
    }

    /// Formats a side of a diff that is not text.
    pub(super) fn format_diff_side(self, side: &Value) -> String {
        if self.headed {
            return dump_unfolded_yaml(side, None);
        }
        if self.yaml {
            let text = laid_out(side, Some(4), self.pretty != Some(false));
            return format!("{}\n", indent_lines(&text, 4));
        }
        dump_json(side, Some(4), true) + "\n"
    }
}

/// Formats JSON like Python's `json.dumps` with sorted keys.
pub fn dump_json(value: &Value, indent: Option<usize>, ensure_ascii: bool) -> String {
    super::json::dump(value, indent, true, ensure_ascii)
}

fn laid_out(value: &Value, indent: Option<usize>, lossy: bool) -> String {
    let style = yaml::DumpStyle {
        indent: indent.and_then(|indent| i32::try_from(indent).ok()),
        flow: Some(false),
        blocks: Some(lossy),
        ..yaml::DumpStyle::YAML
    };
    yaml::dump(&Data::from_json(value), &style).unwrap_or_else(|_| value.to_string())
}

/// Formats YAML without folding long lines.
fn dump_unfolded_yaml(value: &Value, blocks: Option<bool>) -> String {
    let style = yaml::DumpStyle {
        width: Some(1000),
        flow: Some(false),
        blocks,
        ..yaml::DumpStyle::YAML
    };
    yaml::dump(&Data::from_json(value), &style).unwrap_or_else(|_| value.to_string())
}

/// Formats a result as `community.general.yaml` does.
fn format_yaml_result(mut shown: Value) -> String {
    let Some(map) = shown.as_object_mut() else {
        return dump_unfolded_yaml(&shown, Some(true));
    };
    if map.contains_key("censored") {
        return dump_json(&shown, None, false);
    }

    let mut text = String::new();
    for name in ["changed", "skipped"] {
        if let Some(value) = map.shift_remove(name) {
            text += &format!("{name}={value} ");
        }
    }

    for stream in ["stdout", "stderr"] {
        let lines = format!("{stream}_lines");
        if map.contains_key(stream) && map.contains_key(&lines) {
            map.insert(lines, "<omitted>".into());
        }
    }
    if !map.is_empty() {
        text += &format!("\n{}", dump_unfolded_yaml(&shown, Some(true)));
    }
    text.replace('\n', "\n  ").trim_end().to_owned()
}

/// Indents the lines that are not empty by `width` spaces.
fn indent_lines(text: &str, width: usize) -> String {
    let lines = text.split_inclusive('\n').map(|line| {
        if line.trim().is_empty() {
            line.to_owned()
        } else {
            format!("{}{line}", " ".repeat(width))
        }
    });
    lines.collect()
}

/// Returns a result without the runner's internal keys, and with `stdout_lines` and `stderr_lines`,
/// which the journal leaves out.
pub fn clean_result(result: &Value) -> Value {
    let mut shown = without_internals(result);
    if let Some(map) = shown.as_object_mut() {
        map.shift_remove("failed");
        map.shift_remove("skipped");
        with_lines(map);
    }
    shown
}

fn without_internals(value: &Value) -> Value {
    match value {
        Value::Object(map) => map
            .iter()
            .filter(|(name, _)| !name.starts_with("_ansible_"))
            .map(|(name, value)| (name.clone(), without_internals(value)))
            .collect::<Map<_, _>>()
            .into(),
        Value::Array(items) => items.iter().map(without_internals).collect(),
        other => other.clone(),
    }
}

/// Adds `stdout_lines` and `stderr_lines` to the result of a command, if they are missing.
pub(super) fn with_lines(map: &mut Map<String, Value>) {
    for stream in ["stdout", "stderr"] {
        let name = format!("{stream}_lines");
        if map.contains_key(&name) || !map.contains_key("rc") {
            continue;
        }
        let output_lines = map.get(stream).and_then(Value::as_str).map(|text| {
            lines(text, false)
                .into_iter()
                .map(Value::from)
                .collect::<Value>()
        });
        if let Some(output_lines) = output_lines {
            map.insert(name, output_lines);
        }
    }
}

/// Returns the part of a result that a debug task shows: its message, or the requested variable.
pub fn of_debug(result: &Value) -> Value {
    let mut shown = result.clone();
    if let Some(map) = shown.as_object_mut() {
        if map.contains_key("msg") {
            map.retain(|name, _| {
                matches!(
                    name.as_str(),
                    "msg" | "exception" | "warnings" | "deprecations"
                )
            });
        } else {
            for name in ["changed", "failed", "skipped", "invocation", "skip_reason"] {
                map.shift_remove(name);
            }
        }
    }
    shown
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_result_is_one_line_of_json_with_sorted_keys() {
        let result =
            json!({"rc": 1, "changed": true, "failed": true, "stdout": "a\nb", "diff": []});
        assert_eq!(
            ResultFormat::default().result(&result, false, None),
            r#"{"changed": true, "rc": 1, "stdout": "a\nb", "stdout_lines": ["a", "b"]}"#
        );
    }

    #[test]
    fn yaml_shows_texts_of_several_lines_as_blocks() {
        let format = ResultFormat {
            yaml: true,
            ..ResultFormat::default()
        };
        let result = json!({"msg": "one\ntwo  \n", "rc": 0});
        insta::assert_snapshot!(format.result(&result, false, None), @r"
            msg: |-
                one
                two
            rc: 0
        ");
    }
}
