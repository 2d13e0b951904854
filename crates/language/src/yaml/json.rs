//! Where JSON is not just YAML: what the YAML parser can't read (tabs, escaped surrogates), and Ansible's marks.

use super::node::{YamlNode, YamlNodeKind};
use crate::source_location::SourceLocation;
use serde_json::Value;
use std::sync::Arc;

/// Nodes that all stand at one place.
pub fn node(value: &Value, place: &SourceLocation) -> YamlNode {
    let kind = match value {
        Value::Null => YamlNodeKind::Null,
        Value::Bool(value) => YamlNodeKind::Bool(*value),
        Value::Number(number) => match number.as_i64() {
            Some(value) => YamlNodeKind::Int(value),
            None => match number.as_u64() {
                Some(value) => YamlNodeKind::BigInt(Arc::new(value.into())),
                None => YamlNodeKind::Float(number.as_f64().unwrap_or(f64::NAN)),
            },
        },
        Value::String(text) => YamlNodeKind::Str(text.as_str().into()),
        Value::Array(items) => {
            YamlNodeKind::Seq(items.iter().map(|item| node(item, place)).collect())
        }
        Value::Object(entries) => {
            let text = |key: &String| YamlNode {
                place: place.clone(),
                tag: None,
                kind: YamlNodeKind::Str(key.as_str().into()),
            };
            let entries = entries.iter();
            YamlNodeKind::Map(
                entries
                    .map(|(key, value)| (text(key), node(value, place)))
                    .collect(),
            )
        }
    };
    YamlNode {
        place: place.clone(),
        tag: None,
        kind,
    }
}

/// Turns `{"__ansible_vault": text}` and `{"__ansible_unsafe": value}` into tags, as `AnsibleJSONDecoder` reads them.
pub fn with_tags(node: &YamlNode) -> YamlNode {
    let marks = [
        ("__ansible_vault", YamlNode::VAULT),
        ("__ansible_unsafe", YamlNode::UNSAFE),
    ];
    for (key, tag) in marks {
        if let Some(inner) = node.get(key) {
            return YamlNode {
                tag: Some(tag.into()),
                ..inner.clone()
            };
        }
    }
    let kind = match &node.kind {
        YamlNodeKind::Seq(items) => YamlNodeKind::Seq(items.iter().map(with_tags).collect()),
        YamlNodeKind::Map(entries) => {
            let entry = |(key, value): &(YamlNode, YamlNode)| (key.clone(), with_tags(value));
            YamlNodeKind::Map(entries.iter().map(entry).collect())
        }
        scalar => scalar.clone(),
    };
    YamlNode {
        kind,
        ..node.clone()
    }
}
