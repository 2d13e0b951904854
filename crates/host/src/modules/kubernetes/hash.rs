//! `append_hash`: a `ConfigMap` or `Secret` whose name says what it holds, so that another content is another object.
use crate::modules::external_module::ascii;
use serde_json::{Map, Value};
use sha2::{Digest, Sha256};

/// Adds `-HASH` to the name (or the beginning of one) of an object of these two kinds.
pub(super) fn append(object: &mut Value) {
    let keys: &[&str] = match object["kind"].as_str() {
        Some("ConfigMap") => &["data", "kind"],
        Some("Secret") => &["data", "kind", "type"],
        _ => return,
    };
    for key in ["name", "generateName"] {
        let Some(name) = object["metadata"][key].as_str() else {
            continue;
        };
        let mut of: Map<String, Value> = keys
            .iter()
            .map(|&part| (part.to_owned(), sort_keys(&object[part])))
            .collect();
        // Behind `kind`, as the text is made where the hash comes from.
        of.shift_insert(2, key.to_owned(), name.into());
        let sum = hex::encode(Sha256::digest(ascii(&Value::Object(of).to_string())));
        let letters = sum[..10].chars().map(|letter| match letter {
            '0' => 'g',
            '1' => 'h',
            '3' => 'k',
            'a' => 'm',
            'e' => 't',
            other => other,
        });
        object["metadata"][key] = format!("{name}-{}", letters.collect::<String>()).into();
        return;
    }
}

/// With keys in order; what isn't there is an empty text.
fn sort_keys(value: &Value) -> Value {
    match value {
        Value::Null => "".into(),
        Value::Object(entries) => {
            let mut entries: Vec<_> = entries.iter().collect();
            entries.sort_by_key(|(name, _)| *name);
            let each = |(name, value): (&String, &Value)| {
                let value = if value.is_object() {
                    sort_keys(value)
                } else {
                    value.clone()
                };
                (name.clone(), value)
            };
            Value::Object(entries.into_iter().map(each).collect())
        }
        other => other.clone(),
    }
}
