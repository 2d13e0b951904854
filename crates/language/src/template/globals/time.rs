//! `now()`, and the methods of Python's `datetime`, `date`, `time` and `timedelta`.

use super::strptime::strptime;
use crate::template::TemplateError;
use crate::template::eval::EvalResult;
use crate::template::eval::args::{CallArgs, optional_int, require_argument, text_of};
use crate::value::{DynamicObject, FixedZone, TimeValue, Value};
use jiff::civil::{Date, DateTime, Time, date};
use jiff::tz::{Offset, TimeZone};
use jiff::{Timestamp, Zoned};
use num_traits::ToPrimitive;

pub fn has_method(value: &Value, name: &str) -> bool {
    let Some(time) = value.as_time() else {
        return false;
    };
    let has_day = matches!(time, TimeValue::DateTime(..) | TimeValue::Date(_));
    match name {
        "total_seconds" => matches!(time, TimeValue::Span(_)),
        "strftime" | "isoformat" | "replace" => has_day || matches!(time, TimeValue::Time(_)),
        "weekday" | "isoweekday" | "isocalendar" | "toordinal" | "ctime" | "timetuple" => has_day,
        "timestamp" | "date" | "time" | "astimezone" | "utcoffset" | "tzname" | "fromtimestamp"
        | "utcfromtimestamp" | "strptime" => matches!(time, TimeValue::DateTime(..)),
        _ => false,
    }
}

pub fn method(receiver: &Value, name: &str, args: CallArgs) -> EvalResult {
    let (whole, time, zone) = match receiver.as_time().filter(|_| has_method(receiver, name)) {
        Some(TimeValue::Span(micros)) => return args.none(name).map(|()| seconds(*micros)),
        Some(whole @ TimeValue::DateTime(time, zone)) => (whole, *time, zone.as_ref()),
        Some(whole @ TimeValue::Date(day)) => (whole, (*day).into(), None),
        Some(whole @ TimeValue::Time(time)) => (whole, date(1900, 1, 1).to_datetime(*time), None),
        _ => {
            return Err(TemplateError::new(format!(
                "'{}' object has no attribute '{name}'",
                receiver.type_name()
            )));
        }
    };
    match name {
        "strftime" => {
            let [format] = args.bind(name, ["format"])?;
            let format = text_of(&require_argument(name, "format", format)?)?;
            Ok(format_time(time, zone, &format)?.into())
        }
        "isoformat" => isoformat(whole, time, args),
        "replace" => replace_fields(whole, time, zone, args),
        "astimezone" => {
            let [target] = args.bind(name, ["tz"])?;
            let stamp = timestamp(time, zone)?;
            let target = zone_argument(target)?.unwrap_or_else(|| local_zone(stamp));
            Ok(TimeValue::DateTime(target.offset.to_datetime(stamp), Some(target)).into())
        }
        "fromtimestamp" | "utcfromtimestamp" => {
            let [since, target] = args.bind(name, ["timestamp", "tz"])?;
            let since = require_argument(name, "timestamp", since)?.to_float();
            let micros = since.and_then(|since| (since * 1e6).round_ties_even().to_i64());
            let micros = micros.ok_or_else(|| TemplateError::new("the timestamp is no number"))?;
            let stamp = Timestamp::from_microsecond(micros).map_err(out_of_range)?;
            let target = zone_argument(target)?;
            let offset = match &target {
                Some(target) => target.offset,
                None if name == "fromtimestamp" => local_zone(stamp).offset,
                None => Offset::UTC,
            };
            Ok(TimeValue::DateTime(offset.to_datetime(stamp), target).into())
        }
        "strptime" => {
            let [text, format] = args.bind(name, ["date_string", "format"])?;
            let text = text_of(&require_argument(name, "date_string", text)?)?;
            strptime(&text, &text_of(&require_argument(name, "format", format)?)?)
        }
        _ => args.none(name).and_then(|()| conversion(name, time, zone)),
    }
}

/// The methods without arguments.
fn conversion(name: &str, time: DateTime, zone: Option<&FixedZone>) -> EvalResult {
    let weekday = i64::from(time.weekday().to_monday_zero_offset());
    Ok(match name {
        "timestamp" => seconds(epoch_micros(time, zone)),
        "date" => TimeValue::Date(time.date()).into(),
        "time" => TimeValue::Time(time.time()).into(),
        "utcoffset" => zone.map_or(Value::None, |zone| zone.span().into()),
        "tzname" => zone.map_or(Value::None, |zone| zone.name().into()),
        "ctime" => format_time(time, zone, "%c")?.into(),
        "toordinal" => Value::Int(time.date().duration_since(date(1, 1, 1)).as_hours() / 24 + 1),
        "isocalendar" => {
            let week = time.date().iso_week_date();
            Value::object(NamedTuple {
                type_name: "datetime.IsoCalendarDate",
                fields: vec![
                    ("year", week.year().into()),
                    ("week", week.week().into()),
                    ("weekday", weekday + 1),
                ],
            })
        }
        "timetuple" => Value::object(NamedTuple {
            type_name: "time.struct_time",
            fields: vec![
                ("tm_year", time.year().into()),
                ("tm_mon", time.month().into()),
                ("tm_mday", time.day().into()),
                ("tm_hour", time.hour().into()),
                ("tm_min", time.minute().into()),
                ("tm_sec", time.second().into()),
                ("tm_wday", weekday),
                ("tm_yday", time.day_of_year().into()),
                ("tm_isdst", -1),
            ],
        }),
        "isoweekday" => Value::Int(weekday + 1),
        _ => Value::Int(weekday),
    })
}

/// Numbers that are found by name and by place.
#[derive(Debug)]
struct NamedTuple {
    type_name: &'static str,
    fields: Vec<(&'static str, i64)>,
}

impl DynamicObject for NamedTuple {
    fn type_name(&self) -> &'static str {
        self.type_name
    }

    fn get(&self, key: &Value) -> Option<Value> {
        let Some(name) = key.as_str() else {
            return Value::tuple(self.items()?).get_item(key);
        };
        let field = self.fields.iter().find(|(known, _)| *known == name)?;
        Some(Value::Int(field.1))
    }

    fn items(&self) -> Option<Vec<Value>> {
        Some(self.fields.iter().map(|field| field.1.into()).collect())
    }

    fn print(&self) -> Option<String> {
        let fields = self.fields.iter();
        let fields: Vec<String> = fields
            .map(|(name, value)| format!("{name}={value}"))
            .collect();
        Some(format!("{}({})", self.type_name, fields.join(", ")))
    }
}

fn isoformat(whole: &TimeValue, time: DateTime, args: CallArgs) -> EvalResult {
    let [separator, precision] = match whole {
        TimeValue::DateTime(..) => args.bind("isoformat", ["sep", "timespec"])?,
        TimeValue::Time(_) => args
            .bind("isoformat", ["timespec"])
            .map(|[spec]| [None, spec])?,
        _ => args.none("isoformat").map(|()| [None, None])?,
    };
    let separator = separator.and_then(|text| text.to_text().chars().next());
    let separator = separator.unwrap_or('T');
    let length = match precision.as_ref().and_then(Value::as_str) {
        None | Some("auto") => return Ok(whole.iso(separator).into()),
        Some("hours") => 2,
        Some("minutes") => 5,
        Some("seconds") => 8,
        Some("milliseconds") => 12,
        Some("microseconds") => 15,
        Some(_) => return Err(TemplateError::new("Unknown timespec value")),
    };
    let mut clock = time.strftime("%H:%M:%S.%6f").to_string();
    clock.truncate(length);
    Ok(Value::from(match whole {
        TimeValue::DateTime(_, zone) => {
            let offset = zone.as_ref().map(|zone| zone.offset_text(":"));
            format!(
                "{}{separator}{clock}{}",
                time.date(),
                offset.unwrap_or_default()
            )
        }
        _ => clock,
    }))
}

fn replace_fields(
    whole: &TimeValue,
    time: DateTime,
    zone: Option<&FixedZone>,
    mut args: CallArgs,
) -> EvalResult {
    const FIELDS: [&str; 7] = [
        "year",
        "month",
        "day",
        "hour",
        "minute",
        "second",
        "microsecond",
    ];
    let zone = match args.take("tzinfo") {
        None => zone.cloned(),
        given => zone_argument(given)?,
    };
    let mut positional = std::mem::take(&mut args.positional).into_iter();
    let all = TimeValue::DateTime(time, None);
    let mut fields = [0; 7];
    for (field, name) in fields.iter_mut().zip(FIELDS) {
        let own = whole.get(&name.into());
        let given = own.and_then(|_| positional.next().or_else(|| args.take(name)));
        *field = optional_int(name, given.or_else(|| all.get(&name.into())))?.unwrap_or(0);
    }
    args.positional = positional.collect();
    args.none("replace")?;
    let time = from_fields(fields)?;
    Ok(Value::from(match whole {
        TimeValue::Date(_) => TimeValue::Date(time.date()),
        TimeValue::Time(_) => TimeValue::Time(time.time()),
        _ => TimeValue::DateTime(time, zone),
    }))
}

/// A time from year, month, day, hour, minute, second and microsecond.
pub(super) fn from_fields(fields: [i64; 7]) -> EvalResult<DateTime> {
    let [year, month, day, hour, minute, second, micros] = fields;
    // What doesn't fit its type is out of range as the largest number too.
    let small = |number: i64| number.to_i8().unwrap_or(i8::MAX);
    let year = year.to_i16().filter(|year| *year > 0).unwrap_or(i16::MAX);
    let nanos = micros.saturating_mul(1000).to_i32().unwrap_or(i32::MAX);
    let day = Date::new(year, small(month), small(day)).map_err(out_of_range)?;
    let time = Time::new(small(hour), small(minute), small(second), nanos);
    Ok(day.to_datetime(time.map_err(out_of_range)?))
}

pub(super) fn out_of_range(error: impl std::fmt::Display) -> TemplateError {
    TemplateError::new(format!("the date is out of range: {error}"))
}

fn zone_argument(value: Option<Value>) -> EvalResult<Option<FixedZone>> {
    let value = value.unwrap_or(Value::None);
    match value.as_time() {
        Some(TimeValue::Zone(zone)) => Ok(Some(zone.clone())),
        None if value == Value::None => Ok(None),
        _ => Err(TemplateError::new(format!(
            "tzinfo argument must be None or of a tzinfo subclass, not type '{}'",
            value.type_name()
        ))),
    }
}

/// The controller's zone at an instant.
pub(super) fn local_zone(stamp: Timestamp) -> FixedZone {
    let system = TimeZone::system();
    let info = system.to_offset_info(stamp);
    FixedZone {
        offset: info.offset(),
        name: Some(info.abbreviation().into()),
    }
}

/// A time without a zone is the controller's.
fn timestamp(time: DateTime, zone: Option<&FixedZone>) -> EvalResult<Timestamp> {
    let zone = zone.map_or_else(TimeZone::system, |zone| TimeZone::fixed(zone.offset));
    zone.to_timestamp(time).map_err(out_of_range)
}

/// Also for the last day of 9999, which certificates use for "never": it is beyond the instants of the library.
fn epoch_micros(time: DateTime, zone: Option<&FixedZone>) -> i64 {
    if let Ok(stamp) = timestamp(time, zone) {
        return stamp.as_microsecond();
    }
    let offset = zone.map_or_else(|| local_zone(Timestamp::MAX).offset, |zone| zone.offset);
    let since = time.duration_since(jiff::civil::date(1970, 1, 1).into());
    (since.as_secs() - i64::from(offset.seconds())) * 1_000_000
}

fn seconds(micros: i64) -> Value {
    Value::Float(micros.to_f64().unwrap_or_default() / 1e6)
}

/// Python fills in `%z` and `%Z` itself, with nothing for a time without a zone. The rest is C's, for which every time is local.
fn format_time(time: DateTime, zone: Option<&FixedZone>, format: &str) -> EvalResult<String> {
    let offset = zone.map_or_else(String::new, |zone| zone.offset_text(""));
    let name = zone.map_or_else(String::new, FixedZone::name);
    let epoch = epoch_micros(time, None).div_euclid(1_000_000).to_string();
    let fill = |part: &str| {
        let part = part.replace("%z", &offset).replace("%s", &epoch);
        part.replace("%Z", &name)
    };
    let format = format.split("%%").map(fill).collect::<Vec<_>>().join("%%");
    // With the largest offset, the last day of 9999 is an instant too.
    let local = timestamp(time, None).map_or(Offset::MAX, |stamp| local_zone(stamp).offset);
    strftime(
        &time
            .to_zoned(TimeZone::fixed(local))
            .map_err(out_of_range)?,
        &format,
    )
}

/// `now(utc=False, fmt=None)`.
pub fn now(args: CallArgs) -> EvalResult {
    let [utc, format] = args.bind("now", ["utc", "fmt"])?;
    let utc = utc.is_some_and(|utc| utc.truthy());
    let zone = if utc {
        TimeZone::UTC
    } else {
        TimeZone::system()
    };
    // Python's clock has no nanoseconds.
    let now = Timestamp::from_microsecond(Timestamp::now().as_microsecond());
    let time = zone.to_datetime(now.map_err(out_of_range)?);
    match format.filter(|format| format.truthy()) {
        Some(format) => Ok(Value::from(format_time(time, None, &format.to_text())?)),
        None => Ok(TimeValue::DateTime(time, None).into()),
    }
}

/// A time in the words of a format, as C's `strftime`; what it doesn't know stays as it is.
pub fn strftime(time: &Zoned, format: &str) -> EvalResult<String> {
    let mut out = String::new();
    let mut rest = format;
    while let Some(at) = rest.find('%') {
        out.push_str(&rest[..at]);
        let mut chars = rest[at + 1..].chars();
        let flag = chars
            .clone()
            .next()
            .filter(|c| matches!(c, '-' | '_' | '0' | '^'));
        if flag.is_some() {
            chars.next();
        }
        let Some(kind) = chars.next() else {
            out.push('%');
            rest = "";
            break;
        };
        let end = rest.len() - chars.as_str().len();
        match kind {
            'f' => out.push_str(&format!("{:06}", time.subsec_nanosecond() / 1000)),
            'c' => out.push_str(&time.strftime("%a %b %e %H:%M:%S %Y").to_string()),
            'x' => out.push_str(&time.strftime("%m/%d/%y").to_string()),
            'X' => out.push_str(&time.strftime("%H:%M:%S").to_string()),
            '%' => out.push('%'),
            _ => {
                let piece = &rest[at..end];
                match jiff::fmt::strtime::format(piece, time) {
                    Ok(text) => out.push_str(&text),
                    Err(_) => out.push_str(piece),
                }
            }
        }
        rest = &rest[end..];
    }
    out.push_str(rest);
    Ok(out)
}
