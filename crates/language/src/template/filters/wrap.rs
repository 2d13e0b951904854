//! `wordwrap`: lines as Python's `textwrap` breaks them.

use super::text::{only_text, with_trust_of};
use super::{FilterEntry, filter};
use crate::template::eval::args::{CallArgs, optional_int, text_of};
use crate::template::eval::{EvalResult, TemplateInterpreter, lines};
use crate::textwrap::wrap;
use crate::value::Value;

pub(super) const FILTERS: &[FilterEntry] = &[filter(
    "wordwrap",
    wordwrap,
    ("'one two three' | wordwrap(7)", "'one two\\nthree'"),
)];

fn wordwrap(_: &mut TemplateInterpreter, value: &Value, args: CallArgs) -> EvalResult {
    let names = [
        "width",
        "break_long_words",
        "wrapstring",
        "break_on_hyphens",
    ];
    let [width, cut, string, hyphens] = args.bind("wordwrap", names)?;
    let width = optional_int("width", width)?.unwrap_or(79);
    let width = usize::try_from(width).unwrap_or(0).max(1);
    let cut = cut.is_none_or(|cut| cut.truthy());
    let hyphens = hyphens.is_none_or(|hyphens| hyphens.truthy());
    let separator = match string {
        None | Some(Value::None) => "\n".to_owned(),
        Some(string) => text_of(&string)?,
    };
    let text = only_text("wordwrap", value)?;
    let wrapped = lines(text, false);
    let wrapped = wrapped
        .iter()
        .map(|line| wrap(line, width, cut, hyphens).join(&separator));
    Ok(with_trust_of(
        value,
        wrapped.collect::<Vec<_>>().join(&separator),
    ))
}
