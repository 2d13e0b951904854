//! `fact_diff` of the collection `ansible.utils`: the lines of a unified diff of two values.

use super::{FilterEntry, filter};
use crate::template::TemplateError;
use crate::template::eval::args::{CallArgs, require_argument, text_of};
use crate::template::eval::json::{self, JsonStyle};
use crate::template::eval::{EvalResult, TemplateInterpreter};
use crate::value::Value;
use similar::TextDiff;

pub(super) const FILTERS: &[FilterEntry] = &[filter(
    "fact_diff",
    fact_diff,
    (
        "['a', 1] | ansible.utils.fact_diff(['a', 2])",
        "['--- before', '+++ after', '@@ -1,2 +1,2 @@', ' a', '-1', '+2', '']",
    ),
)];

/// The arguments `plugin` and `common` are refused. The lines are data, whatever they came from.
fn fact_diff(_: &mut TemplateInterpreter, value: &Value, args: CallArgs) -> EvalResult {
    let [after] = args.bind("fact_diff", ["after"])?;
    let before = format_for_diff(value)?;
    let after = format_for_diff(&require_argument("fact_diff", "after", after)?)?;
    if before == after {
        return Ok(Value::list(Vec::new()));
    }

    let diff = TextDiff::from_lines(&before, &after);
    let text = diff.unified_diff().header("before", "after").to_string();
    Ok(Value::list(
        text.split('\n')
            .map(|line| Value::from(line.to_owned()))
            .collect(),
    )
    .to_untrusted())
}

/// A list has a line for each item, and a dictionary is indented JSON.
fn format_for_diff(value: &Value) -> EvalResult<String> {
    match value {
        Value::Str(_) => Ok(text_of(value)?),
        Value::List(_) => {
            let lines: Vec<String> = value.iterate()?.iter().map(Value::to_text).collect();
            Ok(lines.join("\n") + "\n")
        }
        Value::Dict(_) => {
            let style = JsonStyle {
                indent: Some(4),
                sort_keys: true,
                ensure_ascii: true,
                separators: None,
            };
            Ok(json::dump(value, &style)? + "\n")
        }
        other => Err(TemplateError::new(format!(
            "fact_diff compares texts, lists or dictionaries, not {}",
            text_of(other)?
        ))),
    }
}
