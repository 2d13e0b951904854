//! `--output json` keeps every field that version 0.1.0 had. The samples are never rewritten.

use crate::machines::TestLab;
use serde_json::Value;
use std::collections::BTreeSet;

/// Each field with its type, as in `.nodes[].name: text`. An empty one tells no type.
fn list_fields(value: &Value, path: &str) -> BTreeSet<String> {
    let kind = match value {
        Value::Null => return BTreeSet::new(),
        Value::Array(items) => {
            return items
                .iter()
                .flat_map(|item| list_fields(item, &format!("{path}[]")))
                .collect();
        }
        Value::Object(fields) => {
            return fields
                .iter()
                .flat_map(|(name, field)| list_fields(field, &format!("{path}.{name}")))
                .collect();
        }
        Value::Bool(_) => "boolean",
        Value::Number(_) => "number",
        Value::String(_) => "text",
    };
    BTreeSet::from([format!("{path}: {kind}")])
}

/// On a healthy cluster that has a backup set.
pub fn compare_with_samples(lab: &TestLab) {
    for line in include_str!("../vectors/stored/output.jsonl").lines() {
        let sample: Value = serde_json::from_str(line).expect("JSON");
        let command = sample["command"].as_str().expect("a command");
        let ran = lab.bare(&Vec::from_iter(
            command.split(' ').chain(["--output", "json"]),
        ));
        assert_eq!(sample["exit_code"], ran.code, "{command}: {ran}");
        let documents = serde_json::Deserializer::from_str(&ran.stdout).into_iter::<Value>();
        let now = list_fields(&documents.flatten().collect(), "");
        let lost = &list_fields(&sample["documents"], "") - &now;
        assert!(lost.is_empty(), "{command} lacks {lost:#?}");
    }
}
