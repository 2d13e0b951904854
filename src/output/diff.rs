//! Draws the `diff` of a module result as Ansible does: as a unified diff, or as the text that the
//! module has prepared.

use super::color::{AnsiPainter, LineTone};
use super::difflib;
use super::results::ResultFormat;
use crate::language::template::eval::lines;
use serde_json::Value;

/// The number of unchanged lines that are shown around a change.
const CONTEXT_LINES: usize = 3;

/// Returns a diff, or a list of diffs, as text with an empty line after each. A diff whose sides
/// are equal gives no text.
pub fn draw(diff: &Value, format: ResultFormat, paint: AnsiPainter) -> String {
    match diff {
        Value::Array(diffs) => diffs
            .iter()
            .map(|diff| format_diff(diff, format, paint))
            .collect(),
        diff => format_diff(diff, format, paint),
    }
}

fn format_diff(diff: &Value, format: ResultFormat, paint: AnsiPainter) -> String {
    let mut text = String::new();
    for (name, what) in [("dst", "destination"), ("src", "source")] {
        if diff.get(format!("{name}_binary")).is_some() {
            text += &format!("diff skipped: {what} file appears to be binary\n");
        }
    }
    for (name, what) in [("dst", "destination"), ("src", "source")] {
        if let Some(size) = diff.get(format!("{name}_larger")) {
            text += &format!("diff skipped: {what} file size is greater than {size}\n");
        }
    }

    if let (Some(before), Some(after)) = (diff.get("before"), diff.get("after")) {
        text += &sides(diff, before, after, format, paint);
    }
    if let Some(prepared) = diff.get("prepared").and_then(Value::as_str) {
        text += prepared;
    }
    text
}

/// Returns the coloured unified diff of `before` and `after`, with the headers from `diff`.
fn sides(
    diff: &Value,
    before: &Value,
    after: &Value,
    format: ResultFormat,
    paint: AnsiPainter,
) -> String {
    let side = |value: &Value| match value {
        Value::Null => Vec::new(),
        Value::String(text) => lines_with_ends(text),
        Value::Object(_) => lines_with_ends(&format.format_diff_side(value)),
        other => lines_with_ends(&other.to_string()),
    };
    let header = |name: &str, fallback: &str| match diff.get(name) {
        Some(Value::String(path)) => format!("{fallback}: {path}"),
        Some(other) => format!("{fallback}: {other}"),
        None => fallback.to_owned(),
    };

    let lines = difflib::unified_diff(
        &side(before),
        &side(after),
        &header("before_header", "before"),
        &header("after_header", "after"),
        CONTEXT_LINES,
    );
    if lines.is_empty() {
        return String::new();
    }

    let painted = lines.iter().map(|line| {
        let tone = match line.as_bytes() {
            [b'+', ..] => LineTone::Good,
            [b'-', ..] => LineTone::Bad,
            [b'@', b'@', ..] => LineTone::Skipped,
            _ => LineTone::Plain,
        };
        paint.text(tone, line)
    });
    painted.chain(["\n".to_owned()]).collect()
}

/// Splits text into lines that keep their line ends. Adds a note if the last line has none.
fn lines_with_ends(text: &str) -> Vec<String> {
    let mut all_lines: Vec<String> = lines(text, true).into_iter().map(str::to_owned).collect();
    if let Some(last) = all_lines.last_mut()
        && !last.ends_with('\n')
    {
        last.push_str("\n\\ No newline at end of file\n");
    }
    all_lines
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn drawn(diff: &Value) -> String {
        draw(diff, ResultFormat::default(), AnsiPainter { on: false })
    }

    #[test]
    fn shows_the_lines_that_change() {
        let diff = json!({"before": "a\nb\n", "after": "a\nc\n", "before_header": "/etc/x", "after_header": "/etc/x"});
        insta::assert_snapshot!(drawn(&diff), @r"
        --- before: /etc/x
        +++ after: /etc/x
        @@ -1,2 +1,2 @@
         a
        -b
        +c
        ");
    }

    #[test]
    fn equal_sides_are_no_diff() {
        assert_eq!(drawn(&json!({"before": "a", "after": "a"})), "");
    }
}
