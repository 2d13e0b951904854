//! Settings of kopsrun's daemons, read as Ansible's files are, so that a mistake is shown where it stands.

use super::source_location::{Diagnostic, SourceLocation};
use super::yaml::{self, YamlNode, YamlNodeKind};
use serde::de::DeserializeOwned;
use serde_json::{Map, Value};
use serde_path_to_error::{Path as Way, Segment};
use std::path::Path;
use std::sync::Arc;

/// What can't be meant, although each value can be read: the keys that lead to it, and a sentence.
pub type ContradictionCheck = Vec<(Vec<String>, String)>;

/// The settings in a text: all of it, or what is below `key` in it. Every contradiction is told.
pub fn read<T: DeserializeOwned>(
    text: &str,
    file: &Path,
    key: &str,
    contradictions: impl Fn(&T) -> ContradictionCheck,
) -> Result<T, Vec<Diagnostic>> {
    let mut warnings = Vec::new();
    let root = yaml::parse_one(text, &Arc::from(file), &mut warnings).map_err(|f| vec![f])?;
    let root = root.get(key).cloned().unwrap_or(root);
    let settings: T = serde_path_to_error::deserialize(json(&root)).map_err(|error| {
        let message = error.inner().to_string();
        let (mut keys, field) = (keys(error.path()), unknown(&message));
        // The way leads into what is unknown; the key is what is meant.
        if field.is_some() && keys.last().map(String::as_str) == field {
            keys.pop();
        }
        let place = place(&root, &keys, field);
        vec![Diagnostic::new(message).at(&place)]
    })?;
    let contradictions = contradictions(&settings);
    if contradictions.is_empty() {
        Ok(settings)
    } else {
        Err(contradictions
            .into_iter()
            .map(|(at, what)| Diagnostic::new(what).at(&place(&root, &at, None)))
            .collect())
    }
}

/// The name in serde's "unknown field `name`, expected …".
fn unknown(message: &str) -> Option<&str> {
    message.strip_prefix("unknown field `")?.split('`').next()
}

fn keys(way: &Way) -> Vec<String> {
    let key = |segment: &Segment| match segment {
        Segment::Seq { index } => Some(index.to_string()),
        Segment::Map { key } => Some(key.clone()),
        _ => None,
    };
    way.iter().filter_map(key).collect()
}

/// Where the value stands that `keys` lead to, or as near to it as there is something.
fn place(root: &YamlNode, keys: &[String], field: Option<&str>) -> SourceLocation {
    let mut node = root;
    for key in keys {
        let below = match &node.kind {
            YamlNodeKind::Seq(items) => key.parse().ok().and_then(|index: usize| items.get(index)),
            _ => node.get(key),
        };
        match below {
            Some(below) => node = below,
            None => break,
        }
    }
    let key = field.and_then(|field| node.entry(field));
    key.map_or(&node.place, |(key, _)| &key.place).clone()
}

/// YAML as JSON has it.
pub fn json(node: &YamlNode) -> Value {
    match &node.kind {
        YamlNodeKind::Null => Value::Null,
        YamlNodeKind::Bool(value) => (*value).into(),
        YamlNodeKind::Int(value) => (*value).into(),
        YamlNodeKind::BigInt(value) => value.to_string().into(),
        YamlNodeKind::Float(value) => (*value).into(),
        YamlNodeKind::Str(text) => text.as_ref().into(),
        YamlNodeKind::Seq(items) => items.iter().map(json).collect(),
        YamlNodeKind::Map(entries) => {
            let text = |key: &YamlNode| match &key.kind {
                YamlNodeKind::Str(text) => text.to_string(),
                _ => json(key).to_string(),
            };
            let entries = entries.iter().map(|(key, value)| (text(key), json(value)));
            Value::Object(entries.collect::<Map<_, _>>())
        }
    }
}
