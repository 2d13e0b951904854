//! Filters of points in time.

use super::{FilterEntry, filter};
use crate::template::TemplateError;
use crate::template::eval::args::{CallArgs, flag, require_argument, text_of};
use crate::template::eval::{EvalResult, TemplateInterpreter};
use crate::template::globals::strptime::strptime;
use crate::template::globals::time;
use crate::value::Value;

pub(super) const FILTERS: &[FilterEntry] = &[
    filter(
        "strftime",
        strftime,
        ("'%Y-%m-%d' | strftime(0, utc=true)", "'1970-01-01'"),
    ),
    filter(
        "to_datetime",
        to_datetime,
        (
            "('2024-03-01 00:00:00' | to_datetime).strftime('%d.%m.')",
            "'01.03.'",
        ),
    ),
];

fn strftime(interp: &mut TemplateInterpreter, value: &Value, args: CallArgs) -> EvalResult {
    let [second, utc] = args.bind("strftime", ["second", "utc"])?;
    let zone = if flag(utc.as_ref(), false)? {
        jiff::tz::TimeZone::UTC
    } else {
        jiff::tz::TimeZone::system()
    };
    let stamp = match second {
        None | Some(Value::None) => {
            interp.trail.note_volatile(true);
            jiff::Timestamp::now()
        }
        Some(second) => {
            let seconds = match &second {
                Value::Str(text) => text.text.trim().parse().ok(),
                other => other.to_float(),
            };
            let wrong = || {
                TemplateError::new(format!(
                    "Invalid value for epoch value ({})",
                    second.to_text()
                ))
            };
            #[expect(clippy::cast_possible_truncation, reason = "jiff checks the range")]
            let seconds = seconds.ok_or_else(wrong)?.floor() as i64;
            jiff::Timestamp::from_second(seconds).map_err(|_| wrong())?
        }
    };
    let text = time::strftime(&stamp.to_zoned(zone), &text_of(value)?)?;
    Ok(Value::from(text))
}

fn to_datetime(_: &mut TemplateInterpreter, value: &Value, args: CallArgs) -> EvalResult {
    let [format] = args.bind("to_datetime", ["format"])?;
    let format = match format {
        Some(format) => text_of(&format)?,
        None => "%Y-%m-%d %H:%M:%S".to_owned(),
    };
    let text = text_of(&require_argument(
        "to_datetime",
        "string",
        Some(value.clone()),
    )?)?;
    strptime(&text, &format)
}
