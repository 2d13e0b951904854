//! Filters of numbers.

use super::{FilterEntry, filter};
use crate::template::TemplateError;
use crate::template::eval::args::{CallArgs, optional_int, require_argument, text_of};
use crate::template::eval::{EvalResult, TemplateInterpreter};
use crate::value::{TimeValue, Value, ValueError, add, float_repr, neg};
use num_bigint::BigInt;
use num_traits::FromPrimitive;

pub(super) const FILTERS: &[FilterEntry] = &[
    filter("abs", abs, ("-5 | abs", "5")),
    filter("int", int, ("'0x1f' | int(base=16)", "31")),
    filter("float", float, ("'2.5' | float", "2.5")),
    filter("round", round, ("2.567 | round(2)", "2.57")),
    filter("sum", sum, ("[1, 2, 3] | sum", "6")),
    filter(
        "filesizeformat",
        filesizeformat,
        ("1500 | filesizeformat", "'1.5 kB'"),
    ),
    filter("log", log, ("8 | log(2)", "3.0")),
    filter("pow", pow, ("2 | pow(3)", "8.0")),
    filter("root", root, ("9 | root", "3.0")),
    filter(
        "human_readable",
        human_readable,
        ("1536 | human_readable", "'1.50 KB'"),
    ),
    filter(
        "human_to_bytes",
        human_to_bytes,
        ("'1.5 KB' | human_to_bytes", "1536"),
    ),
];

fn abs(_: &mut TemplateInterpreter, value: &Value, args: CallArgs) -> EvalResult {
    args.none("abs")?;
    if let Some(TimeValue::Span(span)) = value.as_time() {
        return Ok(TimeValue::Span(span.abs()).into());
    }
    match value.to_float() {
        Some(float) if matches!(value, Value::Float(_)) => Ok(Value::Float(float.abs())),
        Some(float) if float < 0.0 => Ok(neg(value)?),
        Some(_) => Ok(value
            .to_bigint()
            .map_or_else(|| value.clone(), Value::integer)),
        None => Err(TemplateError::new(format!(
            "bad operand type for abs(): '{}'",
            value.type_name()
        ))),
    }
}

/// A whole number; what can't be read as one gives the default.
fn int(_: &mut TemplateInterpreter, value: &Value, args: CallArgs) -> EvalResult {
    let [default, base] = args.bind("int", ["default", "base"])?;
    let base = optional_int("base", base)?.unwrap_or(10);
    let found = match value {
        Value::Str(text) => parse_int(&text.text, base).or_else(|| {
            let float = parse_float(&text.text)?;
            BigInt::from_f64(float.trunc())
        }),
        Value::Float(float) => BigInt::from_f64(float.trunc()),
        other => other.to_bigint(),
    };
    Ok(match found {
        Some(found) => Value::integer(found),
        None => default.unwrap_or(Value::Int(0)),
    })
}

fn parse_int(text: &str, base: i64) -> Option<BigInt> {
    let text = text.trim().replace('_', "").to_ascii_lowercase();
    let (negative, digits) = match text.strip_prefix('-') {
        Some(rest) => (true, rest),
        None => (false, text.strip_prefix('+').unwrap_or(&text)),
    };
    let prefixed = |prefix: &str| digits.strip_prefix(prefix);
    let (digits, radix) = match base {
        16 => (prefixed("0x").unwrap_or(digits), 16),
        8 => (prefixed("0o").unwrap_or(digits), 8),
        2 => (prefixed("0b").unwrap_or(digits), 2),
        0 => match digits.get(..2) {
            Some("0x") => (&digits[2..], 16),
            Some("0o") => (&digits[2..], 8),
            Some("0b") => (&digits[2..], 2),
            _ => (digits, 10),
        },
        other => (
            digits,
            u32::try_from(other)
                .ok()
                .filter(|radix| (2..=36).contains(radix))?,
        ),
    };
    if !digits.starts_with(|c: char| c.is_ascii_alphanumeric()) {
        return None;
    }
    let whole = BigInt::parse_bytes(digits.as_bytes(), radix)?;
    Some(if negative { -whole } else { whole })
}

/// As Python's `float()` reads text.
fn parse_float(text: &str) -> Option<f64> {
    let text = text.trim().replace('_', "").to_ascii_lowercase();
    let digits = text.trim_start_matches(['-', '+']);
    let known = matches!(digits, "inf" | "infinity" | "nan");
    if !known && !digits.starts_with(|c: char| c.is_ascii_digit() || c == '.') {
        return None;
    }
    text.parse().ok()
}

fn float(_: &mut TemplateInterpreter, value: &Value, args: CallArgs) -> EvalResult {
    let [default] = args.bind("float", ["default"])?;
    let found = match value {
        Value::Str(text) => parse_float(&text.text),
        other => other.to_float(),
    };
    Ok(match found {
        Some(found) => Value::Float(found),
        None => default.unwrap_or(Value::Float(0.0)),
    })
}

fn round(_: &mut TemplateInterpreter, value: &Value, args: CallArgs) -> EvalResult {
    let [precision, method] = args.bind("round", ["precision", "method"])?;
    let precision = optional_int("precision", precision)?
        .unwrap_or(0)
        .clamp(-300, 300);
    let method = match method {
        Some(method) => text_of(&method)?,
        None => "common".to_owned(),
    };
    let Some(number) = value.to_float() else {
        return Err(TemplateError::new(format!(
            "type {} doesn't define __round__ method",
            value.type_name()
        )));
    };
    let power = 10f64.powi(i32::try_from(precision).unwrap_or(0));
    Ok(match method.as_str() {
        // Whole numbers in between, which have no negative zero.
        "ceil" => Value::Float(((number * power).ceil() + 0.0) / power),
        "floor" => Value::Float(((number * power).floor() + 0.0) / power),
        "common" => match (value, usize::try_from(precision)) {
            (Value::Float(number), Ok(places)) => {
                Value::Float(format!("{number:.places$}").parse().unwrap_or(*number))
            }
            (whole, Ok(_)) => whole
                .to_bigint()
                .map_or_else(|| whole.clone(), Value::integer),
            (whole, Err(_)) => {
                let rounded = (number * power).round_ties_even() / power;
                match (whole, BigInt::from_f64(rounded.round())) {
                    (Value::Float(_), _) | (_, None) => Value::Float(rounded),
                    (_, Some(rounded)) => Value::integer(rounded),
                }
            }
        },
        other => {
            return Err(
                TemplateError::new(format!("round() has no method '{other}'"))
                    .hint("Known: common, ceil, floor."),
            );
        }
    })
}

fn sum(interp: &mut TemplateInterpreter, value: &Value, args: CallArgs) -> EvalResult {
    let [attribute, start] = args.bind("sum", ["attribute", "start"])?;
    let mut total = start.unwrap_or(Value::Int(0));
    for item in value.iterate()? {
        let item = super::select::attribute_of(interp, &item, attribute.as_ref())?;
        total = add(&total, &item)?;
    }
    Ok(total)
}

#[expect(
    clippy::cast_precision_loss,
    reason = "sizes are shown with few digits"
)]
fn filesizeformat(_: &mut TemplateInterpreter, value: &Value, args: CallArgs) -> EvalResult {
    let [binary] = args.bind("filesizeformat", ["binary"])?;
    let binary = binary.is_some_and(|binary| binary.truthy());
    let size = match value {
        Value::Str(text) => parse_float(&text.text),
        other => other.to_float(),
    };
    let size = size.ok_or_else(|| TemplateError::new("could not convert it to a number"))?;
    let (base, units) = if binary {
        (
            1024u64,
            ["KiB", "MiB", "GiB", "TiB", "PiB", "EiB", "ZiB", "YiB"],
        )
    } else {
        (1000, ["kB", "MB", "GB", "TB", "PB", "EB", "ZB", "YB"])
    };
    if size == 1.0 {
        return Ok("1 Byte".into());
    }
    if size < base as f64 {
        return Ok(format!("{} Bytes", size.trunc()).into());
    }
    let mut unit = 1.0;
    let mut shown = String::new();
    for name in units {
        shown = format!("{:.1} {name}", size / unit / base as f64);
        unit *= base as f64;
        if size < unit * base as f64 {
            break;
        }
    }
    Ok(shown.into())
}

fn number(what: &str, value: &Value) -> EvalResult<f64> {
    match value {
        Value::Undefined(missing) => Err(ValueError::undefined(missing).into()),
        other => other.to_float().ok_or_else(|| {
            TemplateError::new(format!(
                "{what}() can only be used on numbers: must be real number, not {}",
                other.type_name()
            ))
        }),
    }
}

fn domain(what: &str, result: f64) -> EvalResult {
    if result.is_nan() {
        return Err(TemplateError::new(format!("{what}(): math domain error")));
    }
    Ok(Value::Float(result))
}

fn log(_: &mut TemplateInterpreter, value: &Value, args: CallArgs) -> EvalResult {
    let [base] = args.bind("log", ["base"])?;
    let x = number("log", value)?;
    if x <= 0.0 {
        return Err(TemplateError::new("log(): math domain error"));
    }
    let result = match base {
        None => x.ln(),
        Some(base) => {
            let base = number("log", &base)?;
            if base.to_bits() == 10f64.to_bits() {
                x.log10()
            } else {
                x.ln() / base.ln()
            }
        }
    };
    domain("log", result)
}

fn pow(_: &mut TemplateInterpreter, value: &Value, args: CallArgs) -> EvalResult {
    let [power] = args.bind("pow", ["y"])?;
    let power = number("pow", &require_argument("pow", "y", power)?)?;
    let base = number("pow", value)?;
    let result = base.powf(power);
    if result.is_infinite() && base.is_finite() && power.is_finite() {
        return Err(TemplateError::new("pow(): math range error"));
    }
    domain("pow", result)
}

fn root(_: &mut TemplateInterpreter, value: &Value, args: CallArgs) -> EvalResult {
    let [base] = args.bind("root", ["base"])?;
    let base = match base {
        Some(base) => number("root", &base)?,
        None => 2.0,
    };
    let x = number("root", value)?;
    if base.to_bits() == 2f64.to_bits() {
        return domain("root", x.sqrt());
    }
    domain("root", x.powf(1.0 / base))
}

const UNITS: [(&str, f64); 9] = [
    ("Y", 1_208_925_819_614_629_174_706_176.0),
    ("Z", 1_180_591_620_717_411_303_424.0),
    ("E", 1_152_921_504_606_846_976.0),
    ("P", 1_125_899_906_842_624.0),
    ("T", 1_099_511_627_776.0),
    ("G", 1_073_741_824.0),
    ("M", 1_048_576.0),
    ("K", 1024.0),
    ("B", 1.0),
];

fn human_readable(_: &mut TemplateInterpreter, value: &Value, args: CallArgs) -> EvalResult {
    let [bits, unit] = args.bind("human_readable", ["isbits", "unit"])?;
    let bits = bits.is_some_and(|bits| bits.truthy());
    let Some(size) = value.to_float() else {
        return Err(TemplateError::new(format!(
            "human_readable() failed on bad input: {}",
            value.repr()
        )));
    };
    let unit = match unit {
        None | Some(Value::None) => None,
        Some(unit) => text_of(&unit)?
            .to_uppercase()
            .chars()
            .next()
            .map(String::from),
    };
    let fits = |(suffix, limit): &&(&str, f64)| match &unit {
        Some(unit) => suffix == unit,
        None => size >= *limit,
    };
    let (suffix, limit) = UNITS.iter().find(fits).copied().unwrap_or(("B", 1.0));
    let base = if bits { "bits" } else { "Bytes" };
    let suffix = if suffix == "B" {
        base.to_owned()
    } else {
        format!("{suffix}{}", &base[..1])
    };
    Ok(format!("{:.2} {suffix}", size / limit).into())
}

fn human_to_bytes(_: &mut TemplateInterpreter, value: &Value, args: CallArgs) -> EvalResult {
    let [default_unit, bits] = args.bind("human_to_bytes", ["default_unit", "isbits"])?;
    let bits = bits.is_some_and(|bits| bits.truthy());
    let text = text_of(value)?;
    let default_unit = default_unit.filter(Value::truthy);
    let default_unit = default_unit.map(|unit| unit.to_text()).unwrap_or_default();
    let size = parse_size(&text, &default_unit, bits).ok_or_else(|| {
        TemplateError::new(format!(
            "human_to_bytes() can't interpret following string: {text}"
        ))
    })?;
    Ok(integer_if_whole(size))
}

/// A size such as `1.5 GB`, `10k` or `2 megabit`, as Ansible's `human_to_bytes` reads it.
pub fn parse_size(text: &str, default_unit: &str, bits: bool) -> Option<f64> {
    const PREFIXES: [&str; 9] = [
        "yotta", "zetta", "exa", "peta", "tera", "giga", "mega", "kilo", "",
    ];
    let unit = text.trim_start_matches(|c: char| c.is_ascii_digit() || c == '.');
    let digits = &text[..text.len() - unit.len()];
    let number: f64 = digits.parse().ok().filter(|_| !digits.ends_with('.'))?;
    let unit = match unit.trim() {
        "" if default_unit.is_empty() => return Some(number),
        "" => default_unit,
        unit => unit,
    };
    let (symbol, word) = if bits { ("b", "bit") } else { ("B", "byte") };
    let mut units = UNITS.iter().zip(PREFIXES);
    let ((_, factor), _) = units.find(|((letter, _), prefix)| {
        unit.eq_ignore_ascii_case(letter)
            || !prefix.is_empty() && unit == format!("{letter}{symbol}")
            || unit.eq_ignore_ascii_case(&format!("{prefix}{word}"))
    })?;
    Some(number * factor)
}

fn integer_if_whole(number: f64) -> Value {
    match BigInt::from_f64(number.round_ties_even()) {
        Some(whole) => Value::integer(whole),
        None => Value::from(float_repr(number)),
    }
}
