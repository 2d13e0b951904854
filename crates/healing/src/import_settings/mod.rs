//! Settings of three other healers, turned into ours. What can't be said here is reported, not dropped.

mod magnum;
mod mobius;
mod node_checker;

use kopsrun_language::yaml::{YamlNode, YamlNodeKind};
use serde_json::{Map, Value, json};

/// Settings of ours, as they are written, and what they leave out of the others'.
#[derive(Debug, Clone, PartialEq)]
pub struct ImportedSettings {
    /// Whose they were.
    pub from: &'static str,
    pub settings: Value,
    /// A sentence each.
    pub notes: Vec<String>,
}

/// The settings of magnum-auto-healer (its YAML), of the node service checker (values of its chart, or its environment) or of
/// Digital Mobius (the same two). None: they are nobody's that we know.
pub fn import(root: &YamlNode) -> Option<ImportedSettings> {
    let flat = FlatTree::from_yaml(root);
    match () {
        () if flat.has_key("cluster-name") || flat.has_key("healthcheck") => {
            Some(magnum::import(&flat))
        }
        () if flat.has_key("DELAY_NODE_CREATION") => Some(mobius::import(&flat)),
        () if flat.has_key("nodeCheckScriptPath") || flat.has_key("CHECKER_CMD") => {
            Some(node_checker::import(&flat))
        }
        () => None,
    }
}

/// Lines like `CHECKER_PERIOD=5`, as environment files and shell scripts have them, as a mapping.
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
        let named = |c: char| c.is_ascii_alphanumeric() || c == '_';
        if name.is_empty() || !name.chars().all(named) {
            return None;
        }
        map.insert(name.to_owned(), value.trim_matches(['"', '\'']).into());
    }
    (!map.is_empty()).then_some(Value::Object(map))
}

/// A tree whose values are found by their key, wherever charts and versions have put them.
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

    /// A switch, or what it is without being written.
    fn flag(&self, key: &str, usual: bool) -> bool {
        match self.text(key).as_deref() {
            None => usual,
            Some(text) => ["true", "yes", "1"].contains(&text.to_lowercase().as_str()),
        }
    }

    /// The keys that are there and that nobody knows what to do with.
    fn unknown_keys(&self, known: &[&str]) -> Vec<String> {
        let scalars = self.0.iter().filter(|(_, node)| scalar(node).is_some());
        let unknown = scalars.filter(|(name, _)| !known.contains(&name.as_str()));
        unknown.map(|(name, _)| name.clone()).collect()
    }
}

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

/// Go writes `1h0m0s` and `300s`; a number alone means seconds.
fn duration(text: &str) -> String {
    match text.parse::<u64>() {
        Ok(seconds) => format!("{seconds}s"),
        Err(_) => text.to_owned(),
    }
}

/// What came out, with the keys that nobody has looked at listed in the last note.
fn finish_import(
    whose: &'static str,
    settings: Map<String, Value>,
    mut notes: Vec<String>,
    others: &[String],
) -> ImportedSettings {
    if !others.is_empty() {
        notes.push(format!(
            "not imported, because kopsrun has no equivalent: {}",
            others.join(", ")
        ));
    }
    ImportedSettings {
        from: whose,
        settings: settings.into(),
        notes,
    }
}

/// Every import begins with a plan: what heals now should go on until somebody has read it.
fn settings(every: &str, rules: &[Value]) -> Map<String, Value> {
    let all = json!({ "mode": "plan", "every": every, "rules": rules });
    all.as_object().cloned().unwrap_or_default()
}

#[cfg(test)]
mod tests;
