//! `getent`: entries of the system's databases, as facts.

use crate::{
    ArgKind, ArgSpec, Module, ModuleContext, ModuleFailure, ModuleOutcome, ModuleSpec, ReturnSpec,
};
use serde::Deserialize;
use serde_json::{Map, Value, json};

#[derive(Deserialize)]
pub struct GetentArgs {
    database: String,
    key: Option<String>,
    service: Option<String>,
    split: Option<String>,
    fail_key: bool,
}

/// Databases whose fields are separated by colons.
const COLONS: &[&str] = &["passwd", "shadow", "group", "gshadow"];

impl Module for GetentArgs {
    const SPEC: ModuleSpec = ModuleSpec::new(
        "getent",
        "Reads a system database (passwd, group, hosts…) into the fact getent_DATABASE.",
        &[
            ArgSpec::new("database", ArgKind::Str, "The database.").required(),
            ArgSpec::new("key", ArgKind::Str, "Return only this entry."),
            ArgSpec::new(
                "service",
                ArgKind::Str,
                "Query only this name service (NSS).",
            ),
            ArgSpec::new("split", ArgKind::Str, "The field separator."),
            ArgSpec::new("fail_key", ArgKind::Bool, "Fail if the key does not exist.")
                .default("yes"),
        ],
    )
    .with_return_values(&[ReturnSpec::new(
        "ansible_facts",
        "getent_DATABASE: each key with the list of its fields.",
    )]);

    fn run(self, cx: &ModuleContext) -> Result<ModuleOutcome, ModuleFailure> {
        let mut process = cx.process("getent").system().arg(&self.database);
        process = process.args(&self.key);
        if let Some(service) = &self.service {
            process = process.arg("-s").arg(service);
        }
        let output = process.run()?;
        let name = format!("getent_{}", self.database);
        let facts = |entries: Map<String, Value>| json!({name: entries});
        match output.rc {
            0 => Ok(ModuleOutcome::ok()
                .with("ansible_facts", facts(self.entries(&output.stdout_text())))),
            1 => Err(ModuleFailure::new(
                "Missing arguments, or database unknown.",
            )),
            2 => {
                let text = "One or more supplied key could not be found in the database.";
                if self.fail_key {
                    return Err(ModuleFailure::new(text));
                }
                let key = self.key.clone().unwrap_or_default();
                let none = Map::from_iter([(key, Value::Null)]);
                Ok(ModuleOutcome::ok()
                    .msg(text)
                    .with("ansible_facts", facts(none)))
            }
            3 => Err(ModuleFailure::new(
                "Enumeration not supported on this database.",
            )),
            _ => Err(ModuleFailure::new("Unexpected failure!")),
        }
    }
}

impl GetentArgs {
    /// Keys with their fields. Where a key comes again, it has a list of the fields of each.
    fn entries(&self, text: &str) -> Map<String, Value> {
        let mut entries: Map<String, Value> = Map::new();
        let split = self
            .split
            .as_deref()
            .or_else(|| COLONS.contains(&self.database.as_str()).then_some(":"));
        let mut repeated = Vec::new();
        for line in text.lines() {
            let mut fields: Vec<&str> = match split {
                Some(split) => line.split(split).collect(),
                None => line.split_whitespace().collect(),
            };
            if fields.is_empty() {
                continue;
            }
            let key = fields.remove(0).to_owned();
            let fields = json!(fields);
            match entries.get_mut(&key) {
                None => {
                    entries.insert(key, fields);
                }
                Some(Value::Array(known)) if repeated.contains(&key) => known.push(fields),
                Some(known) => {
                    *known = json!([known.take(), fields]);
                    repeated.push(key);
                }
            }
        }
        entries
    }
}

#[cfg(test)]
mod tests {
    use crate::modules::test::{check, run};
    use serde_json::json;

    #[test]
    fn entries_become_facts() {
        let facts =
            run("getent", json!({"database": "passwd", "key": "root"})).data["ansible_facts"]
                .clone();
        assert_eq!(facts["getent_passwd"]["root"][1], "0");
        let facts = check("getent", json!({"database": "group"})).data["ansible_facts"].clone();
        assert_eq!(facts["getent_group"]["root"][1], "0");
        let none = run(
            "getent",
            json!({"database": "group", "key": "no-such-group", "fail_key": false}),
        );
        assert!(
            none.data["ansible_facts"]["getent_group"]["no-such-group"].is_null() && !none.failed
        );
        assert!(
            run(
                "getent",
                json!({"database": "group", "key": "no-such-group"})
            )
            .failed
        );
        assert!(run("getent", json!({"database": "no-such-database"})).failed);
    }
}
