//! To JSON and back, for what travels to hosts, comes from them, and is kept in files.

use super::{Key, OperatorText, TextOrigin, Value, read};
use host::BIG_INTEGER;
use num_bigint::BigInt;
use serde_json::{Map, Value as Json, json};

/// Limits the digits of an integer from a host, because the time to parse them grows with their square.
const MAX_DIGITS: usize = 10_000;

impl Value {
    /// What JSON holds, as data: its text is never templated.
    pub fn from_json(json: &Json) -> Self {
        Self::json(json, false)
    }

    /// What JSON of the operator holds: its text may be templates. `origin` says where it stands.
    pub fn from_written_json(json: &Json, origin: TextOrigin<'_>) -> Self {
        let _only_to_be_asked_for = origin;
        Self::json(json, true)
    }

    fn json(json: &Json, trusted: bool) -> Self {
        let text = |text: &str| Self::Str(OperatorText::new(text, trusted));
        match json {
            Json::Null => Self::None,
            Json::Bool(value) => Self::Bool(*value),
            Json::Number(number) => match (number.as_i64(), number.as_u64()) {
                (Some(value), _) => Self::Int(value),
                (None, Some(value)) => Self::integer(BigInt::from(value)),
                (None, None) => Self::Float(number.as_f64().unwrap_or(f64::NAN)),
            },
            Json::String(value) => text(value),
            Json::Array(items) => {
                Self::list(items.iter().map(|item| Self::json(item, trusted)).collect())
            }
            Json::Object(entries) => match parse_big_integer(entries) {
                Some(number) => Self::integer(number),
                None => Self::dict(
                    entries
                        .iter()
                        .map(|(key, value)| (Key(text(key)), Self::json(value, trusted)))
                        .collect(),
                ),
            },
        }
    }

    /// As JSON. Keys become text; undefined, infinite and what has no form in JSON become null or their text;
    /// integers beyond 64 bits keep their digits as text.
    pub fn to_json(&self) -> Json {
        self.convert_to_json(Json::String)
    }

    /// Converts the result of a task. Unlike [`Self::to_json`], it marks integers beyond 64 bits, so that
    /// [`Self::from_json`] reads them as integers again.
    pub fn to_result_json(&self) -> Json {
        self.convert_to_json(|digits| json!({ BIG_INTEGER: digits }))
    }

    fn convert_to_json(&self, wrap_digits: fn(String) -> Json) -> Json {
        let convert = |value: &Self| value.convert_to_json(wrap_digits);
        match self {
            Self::Undefined(_) | Self::None => Json::Null,
            Self::Bool(value) => (*value).into(),
            Self::Int(value) => (*value).into(),
            Self::BigInt(value) => {
                u64::try_from(&**value).map_or_else(|_| wrap_digits(value.to_string()), Into::into)
            }
            Self::Float(value) => (*value).into(),
            Self::Str(text) => (&*text.text).into(),
            Self::List(items) => read(items).iter().map(convert).collect(),
            Self::Tuple(items) => items.iter().map(convert).collect(),
            Self::Dict(entries) => {
                let entries = read(entries);
                let entries = entries
                    .iter()
                    .map(|(key, value)| (key.json_name(), convert(value)));
                Json::Object(entries.collect())
            }
            Self::Object(object) => match (object.keys(), object.items()) {
                (Some(keys), _) => {
                    let entries = keys.into_iter().filter_map(|key| {
                        let value = convert(&object.get(&key)?);
                        Some((Key(key).json_name(), value))
                    });
                    Json::Object(entries.collect())
                }
                (None, Some(items)) => items.iter().map(convert).collect(),
                (None, None) => Json::String(self.to_json_text()),
            },
        }
    }
}

/// Returns the integer that a [`BIG_INTEGER`] object stands for, or `None` for any other object.
fn parse_big_integer(entries: &Map<String, Json>) -> Option<BigInt> {
    if entries.len() != 1 {
        return None;
    }
    let digits = entries.get(BIG_INTEGER)?.as_str()?;
    if digits.len() > MAX_DIGITS {
        return None;
    }
    digits.parse().ok()
}

impl Key {
    /// The name under which Python's `json` writes this key.
    pub fn json_name(&self) -> String {
        match &self.0 {
            Value::None => "null".to_owned(),
            Value::Bool(true) => "true".to_owned(),
            Value::Bool(false) => "false".to_owned(),
            other => other.to_text(),
        }
    }
}
