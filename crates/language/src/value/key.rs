//! Keys of dictionaries, hashed and compared as in Python: 1, 1.0 and True are one key.

use super::{Key, Value, ValueError};
use num_traits::{FromPrimitive, ToPrimitive};
use std::hash::{Hash, Hasher};

impl Key {
    /// A key, when the value can be one.
    pub fn from_value(value: &Value) -> Result<Self, ValueError> {
        match value {
            Value::List(_) | Value::Dict(_) => Err(ValueError::new(format!(
                "unhashable type: '{}'",
                value.type_name()
            ))),
            Value::Tuple(items) => {
                for item in items.iter() {
                    Self::from_value(item)?;
                }
                Ok(Self(value.clone()))
            }
            Value::Undefined(missing) => Err(ValueError::undefined(missing)),
            _ => Ok(Self(value.clone())),
        }
    }

    /// A key of text.
    pub fn text(text: impl Into<std::sync::Arc<str>>) -> Self {
        Self(Value::untrusted(text))
    }
}

impl From<&str> for Key {
    fn from(text: &str) -> Self {
        Self::text(text)
    }
}

/// A number in the form in which equal numbers are equal: whole ones as integers.
#[derive(PartialEq, Eq, Hash)]
enum NormalizedNumber {
    Small(i64),
    Big(num_bigint::BigInt),
    Broken(u64),
}

fn number(value: &Value) -> Option<NormalizedNumber> {
    Some(match value {
        Value::Bool(value) => NormalizedNumber::Small(i64::from(*value)),
        Value::Int(value) => NormalizedNumber::Small(*value),
        Value::BigInt(value) => NormalizedNumber::Big((**value).clone()),
        Value::Float(value) if value.fract() == 0.0 => match num_bigint::BigInt::from_f64(*value) {
            Some(whole) => match whole.to_i64() {
                Some(small) => NormalizedNumber::Small(small),
                None => NormalizedNumber::Big(whole),
            },
            None => NormalizedNumber::Broken(value.to_bits()),
        },
        Value::Float(value) => NormalizedNumber::Broken(value.to_bits()),
        _ => return None,
    })
}

impl PartialEq for Key {
    fn eq(&self, other: &Self) -> bool {
        match (&self.0, &other.0) {
            (Value::None, Value::None) => true,
            (Value::Int(one), Value::Int(other)) => one == other,
            (Value::Str(one), Value::Str(other)) => one.text == other.text,
            (Value::Tuple(one), Value::Tuple(other)) => {
                one.len() == other.len()
                    && one
                        .iter()
                        .zip(other.iter())
                        .all(|(one, other)| Key(one.clone()) == Key(other.clone()))
            }
            (one, other) if one.as_time().is_some() => other.as_time().is_some() && one == other,
            (Value::Object(one), Value::Object(other)) => std::sync::Arc::ptr_eq(one, other),
            (one, other) => matches!((number(one), number(other)), (Some(a), Some(b)) if a == b),
        }
    }
}

impl Eq for Key {}

impl Hash for Key {
    fn hash<H: Hasher>(&self, state: &mut H) {
        match &self.0 {
            Value::Str(text) => text.text.hash(state),
            Value::Tuple(items) => {
                for item in items.iter() {
                    Key(item.clone()).hash(state);
                }
            }
            other => match other.as_time() {
                Some(time) => time.position().hash(state),
                None => number(other).hash(state),
            },
        }
    }
}
