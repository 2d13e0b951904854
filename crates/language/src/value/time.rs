//! The objects of Python's module `datetime`: how they print, compare and count.

use super::{DynamicObject, Value, ValueError};
use jiff::SignedDuration;
use jiff::civil::{Date, DateTime, Time};
use jiff::tz::Offset;
use num_integer::Integer;
use num_traits::ToPrimitive;
use std::any::Any;
use std::sync::Arc;

const SECOND: i64 = 1_000_000;
const DAY: i64 = 86_400 * SECOND;

#[derive(Debug, Clone)]
pub enum TimeValue {
    /// Without a zone it is "naive", as `now()` and most formats of `to_datetime` make it.
    DateTime(DateTime, Option<FixedZone>),
    Date(Date),
    Time(Time),
    /// In microseconds.
    Span(i64),
    Zone(FixedZone),
}

/// Python's `timezone`.
#[derive(Debug, Clone)]
pub struct FixedZone {
    pub offset: Offset,
    pub name: Option<Arc<str>>,
}

impl FixedZone {
    /// `+02:00`, or `+0200` without a separator.
    pub fn offset_text(&self, separator: &str) -> String {
        let sign = if self.offset.is_negative() { '-' } else { '+' };
        let all = self.offset.seconds().abs();
        let text = format!("{sign}{:02}{separator}{:02}", all / 3600, all / 60 % 60);
        match all % 60 {
            0 => text,
            seconds => format!("{text}{separator}{seconds:02}"),
        }
    }

    pub fn name(&self) -> String {
        match &self.name {
            Some(name) => name.to_string(),
            None if self.offset == Offset::UTC => "UTC".to_owned(),
            None => format!("UTC{}", self.offset_text(":")),
        }
    }

    pub fn span(&self) -> TimeValue {
        TimeValue::Span(i64::from(self.offset.seconds()) * SECOND)
    }
}

impl From<TimeValue> for Value {
    fn from(time: TimeValue) -> Self {
        Self::object(time)
    }
}

impl Value {
    pub fn as_time(&self) -> Option<&TimeValue> {
        match self {
            Self::Object(object) => object.as_any()?.downcast_ref(),
            _ => None,
        }
    }

    /// `isoformat()` of a date, with or without a time: what Ansible writes into JSON.
    pub fn to_json_text(&self) -> String {
        match self.as_time() {
            Some(time) => time.iso('T'),
            None => self.to_text(),
        }
    }
}

impl DynamicObject for TimeValue {
    fn type_name(&self) -> &'static str {
        match self {
            Self::DateTime(..) => "datetime",
            Self::Date(_) => "date",
            Self::Time(_) => "time",
            Self::Span(_) => "timedelta",
            Self::Zone(_) => "timezone",
        }
    }

    fn get(&self, key: &Value) -> Option<Value> {
        Some(Value::Int(match (self, key.as_str()?) {
            (Self::DateTime(_, zone), "tzinfo") => {
                return Some(
                    zone.clone()
                        .map_or(Value::None, |zone| Self::Zone(zone).into()),
                );
            }
            (Self::DateTime(time, _), _) => {
                let of_date = Self::Date(time.date()).get(key);
                return of_date.or_else(|| Self::Time(time.time()).get(key));
            }
            (Self::Date(date), "year") => date.year().into(),
            (Self::Date(date), "month") => date.month().into(),
            (Self::Date(date), "day") => date.day().into(),
            (Self::Time(time), "hour") => time.hour().into(),
            (Self::Time(time), "minute") => time.minute().into(),
            (Self::Time(time), "second") => time.second().into(),
            (Self::Time(time), "microsecond") => (time.subsec_nanosecond() / 1000).into(),
            (Self::Span(span), "days") => span.div_euclid(DAY),
            (Self::Span(span), "seconds") => span.rem_euclid(DAY) / SECOND,
            (Self::Span(span), "microseconds") => span.rem_euclid(SECOND),
            _ => return None,
        }))
    }

    /// Python's `repr()`.
    fn print(&self) -> Option<String> {
        let field = |name: &str| self.get(&name.into())?.as_int();
        let mut parts: Vec<String> = Vec::new();
        match self {
            Self::Zone(FixedZone { offset, name: None }) if *offset == Offset::UTC => {
                return Some("datetime.timezone.utc".to_owned());
            }
            Self::Zone(zone) => {
                parts.extend(zone.span().print());
                parts.extend(zone.name.as_ref().map(|name| format!("'{name}'")));
            }
            Self::Span(0) => parts.push("0".to_owned()),
            Self::Span(_) => {
                for name in ["days", "seconds", "microseconds"] {
                    let count = field(name).filter(|count| *count != 0);
                    parts.extend(count.map(|count| format!("{name}={count}")));
                }
            }
            _ => {
                let names = ["year", "month", "day", "hour", "minute"];
                let micros = field("microsecond").filter(|micros| *micros != 0);
                let second = field("second").filter(|second| *second != 0 || micros.is_some());
                let fields = names.map(field).into_iter().chain([second, micros]);
                parts.extend(fields.flatten().map(|number| number.to_string()));
            }
        }
        if let Self::DateTime(_, Some(zone)) = self {
            parts.push(format!("tzinfo={}", Self::Zone(zone.clone()).print()?));
        }
        Some(format!(
            "datetime.{}({})",
            self.type_name(),
            parts.join(", ")
        ))
    }

    fn as_any(&self) -> Option<&dyn Any> {
        Some(self)
    }
}

fn with_fraction(text: String, micros: i64) -> String {
    match micros {
        0 => text,
        _ => format!("{text}.{micros:06}"),
    }
}

impl TimeValue {
    /// Python's `isoformat()`. With a space between date and time it is `str()`.
    pub fn iso(&self, separator: char) -> String {
        match self {
            Self::DateTime(time, zone) => format!(
                "{}{separator}{}{}",
                time.date(),
                Self::Time(time.time()).iso(separator),
                zone.as_ref()
                    .map_or_else(String::new, |zone| zone.offset_text(":"))
            ),
            Self::Date(date) => date.to_string(),
            Self::Time(time) => with_fraction(
                time.strftime("%H:%M:%S").to_string(),
                (time.subsec_nanosecond() / 1000).into(),
            ),
            Self::Span(span) => {
                let days = match span.div_euclid(DAY) {
                    0 => String::new(),
                    days @ (1 | -1) => format!("{days} day, "),
                    days => format!("{days} days, "),
                };
                let all = span.rem_euclid(DAY) / SECOND;
                let text = format!("{days}{}:{:02}:{:02}", all / 3600, all / 60 % 60, all % 60);
                with_fraction(text, span.rem_euclid(SECOND))
            }
            Self::Zone(zone) => zone.name(),
        }
    }

    /// The kind of values that it can be compared with, and its place among them in microseconds.
    pub(super) fn position(&self) -> (&'static str, i128) {
        let micros = |time: DateTime| time.duration_since(DateTime::ZERO).as_micros();
        let offset = |zone: &FixedZone| i128::from(zone.offset.seconds()) * i128::from(SECOND);
        match self {
            Self::DateTime(time, None) => ("offset-naive", micros(*time)),
            Self::DateTime(time, Some(zone)) => ("offset-aware", micros(*time) - offset(zone)),
            Self::Date(date) => ("date", micros((*date).into())),
            Self::Time(time) => ("time", time.duration_since(Time::MIN).as_micros()),
            Self::Span(span) => ("span", (*span).into()),
            Self::Zone(zone) => ("zone", offset(zone)),
        }
    }

    /// How far this lies behind another value of its type; None for other types. `verb` is for the error.
    pub(super) fn distance(&self, other: &Self, verb: &str) -> Option<Result<i128, ValueError>> {
        let ((kind, at), (other_kind, other_at)) = (self.position(), other.position());
        (self.type_name() == other.type_name()).then(|| {
            if kind == other_kind {
                Ok(at - other_at)
            } else {
                Err(ValueError::new(format!(
                    "can't {verb} offset-naive and offset-aware datetimes"
                )))
            }
        })
    }

    fn shift(&self, span: i64) -> Option<Result<Value, ValueError>> {
        let moved = |time: DateTime, span: i64| {
            let time = time.checked_add(SignedDuration::from_micros(span)).ok();
            let time = time.filter(|time| time.year() > 0);
            time.ok_or_else(|| ValueError::new("date value out of range"))
        };
        Some(match self {
            Self::DateTime(time, zone) => {
                moved(*time, span).map(|time| Self::DateTime(time, zone.clone()).into())
            }
            Self::Date(date) => moved((*date).into(), span.saturating_sub(span.rem_euclid(DAY)))
                .map(|time| Self::Date(time.date()).into()),
            Self::Span(own) => span_value(own.checked_add(span)),
            _ => return None,
        })
    }
}

fn span_value(micros: Option<i64>) -> Result<Value, ValueError> {
    // Every span has an opposite.
    let span = micros
        .filter(|micros| *micros != i64::MIN)
        .map(TimeValue::Span);
    span.map(Value::from)
        .ok_or_else(|| ValueError::new("the time span is out of range"))
}

/// An operator of arithmetic on dates and spans; None when Python doesn't have it for these two.
pub(super) fn calculate(
    operator: &str,
    one: &Value,
    other: &Value,
) -> Option<Result<Value, ValueError>> {
    use TimeValue::{Date, DateTime, Span};
    let float = |span: i64| span.to_f64().unwrap_or_default();
    let round = |micros: f64| span_value(micros.round_ties_even().to_i64());
    Some(match (operator, one.as_time(), other.as_time()) {
        ("+", Some(time), Some(Span(span))) | ("+", Some(Span(span)), Some(time)) => {
            time.shift(*span)?
        }
        // Of a span only the whole days count for a date.
        ("-", Some(date @ Date(_)), Some(Span(span))) => {
            date.shift(span.div_euclid(DAY).saturating_mul(-DAY))?
        }
        ("-", Some(time), Some(Span(span))) => time.shift(-span)?,
        ("-", Some(time @ (DateTime(..) | Date(_))), Some(earlier)) => time
            .distance(earlier, "subtract")?
            .and_then(|span| span_value(span.to_i64())),
        ("*", Some(Span(span)), None) => match other.as_int() {
            Some(factor) => span_value(span.checked_mul(factor)),
            None => round(float(*span) * other.to_float()?),
        },
        ("*", None, Some(Span(_))) => calculate(operator, other, one)?,
        ("/" | "//" | "%", Some(Span(_)), _) if !other.truthy() && !other.is_undefined() => {
            Err(ValueError::new("division by zero"))
        }
        ("/", Some(Span(a)), Some(Span(b))) => Ok(Value::Float(float(*a) / float(*b))),
        ("//", Some(Span(a)), Some(Span(b))) => Ok(Value::Int(Integer::div_floor(a, b))),
        ("%", Some(Span(a)), Some(Span(b))) => span_value(Some(a.mod_floor(b))),
        ("/", Some(Span(span)), None) => round(float(*span) / other.to_float()?),
        ("//", Some(Span(span)), None) => {
            span_value(Some(Integer::div_floor(span, &other.as_int()?)))
        }
        _ => return None,
    })
}
