//! Converts the settings of three other node healing tools into kopsrun's settings. Settings
//! without an equivalent are reported, not silently dropped.

mod magnum;
mod mobius;
mod node_checker;

use kopsrun_language::yaml::{YamlNode, YamlNodeKind};
use serde_json::{Map, Value, json};

/// The converted settings, with notes on what differs from the other tool.
#[derive(Debug, Clone, PartialEq)]
pub struct ImportedSettings {
    /// The name of the other tool.
    pub from: &'static str,
    /// The settings in the form of kopsrun's settings file.
    pub settings: Value,
    /// Notes for the operator, one sentence each.
    pub notes: Vec<String>,
}

/// Imports the settings of magnum-auto-healer (its YAML file), or of the node service checker or
/// Digital Mobius (their Helm values or environment variables). Returns `None` if the settings
/// belong to none of these tools.
pub fn import(root: &YamlNode) -> Option<ImportedSettings> {
    let flat = FlatTree::from_yaml(root);
    if flat.has_key("cluster-name") || flat.has_key("healthcheck") {
        Some(magnum::import(&flat))
    } else if flat.has_key("DELAY_NODE_CREATION") {
        Some(mobius::import(&flat))
    } else if flat.has_key("nodeCheckScriptPath") || flat.has_key("CHECKER_CMD") {
        Some(node_checker::import(&flat))
    } else {
        None
    }
}

/// Parses lines like `CHECKER_PERIOD=5` from an environment file or a shell script into a mapping.
/// Returns `None` if there is no assignment, or if a line is neither an assignment nor a comment.
pub fn environment(text: &str) -> Option<Value> {
    let mut map = Map::new();
    for line in text.lines().map(str::trim) {
        if line.is_empty() || line.starts_with('#') {
            continue;
        }
        let (name, value) = line
            .strip_prefix("export ")
            .unwrap_or(line)
            .split_once('=')?;
        let is_name_char = |c: char| c.is_ascii_alphanumeric() || c == '_';
        if name.is_empty() || !name.chars().all(is_name_char) {
            return None;
        }
        map.insert(name.to_owned(), value.trim_matches(['"', '\'']).into());
    }
    (!map.is_empty()).then_some(Value::Object(map))
}

/// All entries of nested YAML mappings in one list. A value is found by its key at any depth,
/// because charts and versions put it in different places.
struct FlatTree(Vec<(String, YamlNode)>);

impl FlatTree {
    fn from_yaml(root: &YamlNode) -> Self {
        let mut found = Vec::new();
        gather(root, &mut found);
        Self(found)
    }

    fn get(&self, key: &str) -> Option<&YamlNode> {
        let mut all = self.0.iter();
        all.find(|(name, _)| name == key).map(|(_, node)| node)
    }

    fn has_key(&self, key: &str) -> bool {
        self.get(key).is_some()
    }

    fn text(&self, key: &str) -> Option<String> {
        scalar(self.get(key)?)
    }

    /// Returns the value of a boolean setting, or `default` if it is not set.
    fn flag(&self, key: &str, default: bool) -> bool {
        match self.text(key).as_deref() {
            None => default,
            Some(text) => ["true", "yes", "1"].contains(&text.to_lowercase().as_str()),
        }
    }

    /// Returns the keys that have a scalar value and are not in `known`.
    fn unknown_keys(&self, known: &[&str]) -> Vec<String> {
        let scalars = self.0.iter().filter(|(_, node)| scalar(node).is_some());
        let unknown = scalars.filter(|(name, _)| !known.contains(&name.as_str()));
        unknown.map(|(name, _)| name.clone()).collect()
    }
}

/// Adds the entries of a mapping, and of all mappings below it, to `found`.
fn gather(node: &YamlNode, found: &mut Vec<(String, YamlNode)>) {
    for (key, value) in node.as_map().unwrap_or_default() {
        if let Some(name) = key.as_str() {
            found.push((name.to_owned(), value.clone()));
        }
        gather(value, found);
    }
}

fn scalar(node: &YamlNode) -> Option<String> {
    match &node.kind {
        YamlNodeKind::Str(text) => Some(text.to_string()),
        YamlNodeKind::Int(value) => Some(value.to_string()),
        YamlNodeKind::Bool(value) => Some(value.to_string()),
        _ => None,
    }
}

/// Adds the unit `s` to a plain number. Go durations such as `1h0m0s` and `300s` stay unchanged.
fn duration(text: &str) -> String {
    match text.parse::<u64>() {
        Ok(seconds) => format!("{seconds}s"),
        Err(_) => text.to_owned(),
    }
}

/// Builds the result of an import. If there are unknown keys, a last note lists them.
fn finish_import(
    tool: &'static str,
    settings: Map<String, Value>,
    mut notes: Vec<String>,
    unknown_keys: &[String],
) -> ImportedSettings {
    if !unknown_keys.is_empty() {
        notes.push(format!(
            "not imported, because kopsrun has no equivalent: {}",
            unknown_keys.join(", ")
        ));
    }
    ImportedSettings {
        from: tool,
        settings: settings.into(),
        notes,
    }
}

/// Returns the base settings of an import. They have the mode `plan`, because the other tool should
/// keep healing until the operator has reviewed the plan.
fn settings(every: &str, rules: &[Value]) -> Map<String, Value> {
    let all = json!({ "mode": "plan", "every": every, "rules": rules });
    all.as_object().cloned().unwrap_or_default()
}

#[cfg(test)]
mod tests;
