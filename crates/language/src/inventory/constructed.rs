//! The inventory plugin `constructed`: variables and groups made from the variables of the hosts that other sources
//! named before.

use super::graph::InventoryGraph;
use super::{Inventory, InventoryVar, InventoryVars, VarFiles};
use crate::source_location::{Diagnostic, SourceLocation};
use crate::template::{Templar, TemplateSettings, VariableScope};
use crate::value::{TextOrigin, Value, read as items_of};
use crate::yaml::YamlNode;
use std::path::PathBuf;
use std::sync::Arc;

/// What a file of the plugin says.
pub struct ConstructedRules {
    place: SourceLocation,
    compose: Vec<(String, String)>,
    groups: Vec<(String, Value)>,
    keyed: Vec<KeyedGroup>,
    /// Expressions that fail are faults.
    strict: bool,
    leading_separator: bool,
    vars_files: bool,
}

struct KeyedGroup {
    key: String,
    prefix: String,
    separator: String,
    parent: Option<String>,
    default: Option<String>,
    trailing_separator: bool,
}

/// True for a file of this plugin.
pub fn is_constructed_plugin(plugin: &str) -> bool {
    matches!(plugin, "constructed" | "ansible.builtin.constructed")
}

/// Reads a file of the plugin.
pub fn rules(root: &YamlNode) -> Result<ConstructedRules, Diagnostic> {
    let flag = |name: &str, default| {
        root.get(name)
            .map_or(default, |node| node.as_bool() == Some(true))
    };
    let pairs = |name: &str| -> Result<Vec<(String, Value)>, Diagnostic> {
        let entries = root
            .get(name)
            .and_then(YamlNode::as_map)
            .unwrap_or_default();
        let pair = |(key, value): &(YamlNode, YamlNode)| Ok((text(key)?, value.value()?));
        entries.iter().map(pair).collect()
    };
    let compose = pairs("compose")?;
    let keyed = root
        .get("keyed_groups")
        .and_then(YamlNode::as_seq)
        .unwrap_or_default();
    Ok(ConstructedRules {
        place: root.place.clone(),
        compose: compose
            .into_iter()
            .map(|(name, value)| (name, value.to_text()))
            .collect(),
        groups: pairs("groups")?,
        keyed: keyed.iter().map(keyed_group).collect::<Result<_, _>>()?,
        strict: flag("strict", false),
        leading_separator: flag("leading_separator", true),
        vars_files: flag("use_vars_plugins", false),
    })
}

fn text(node: &YamlNode) -> Result<String, Diagnostic> {
    Ok(node.value()?.to_text())
}

fn keyed_group(node: &YamlNode) -> Result<KeyedGroup, Diagnostic> {
    let of = |name: &str| {
        node.get(name)
            .filter(|node| !node.is_null())
            .map(text)
            .transpose()
    };
    let key = of("key")?
        .ok_or_else(|| Diagnostic::new("an entry of keyed_groups needs `key:`").at(&node.place))?;
    Ok(KeyedGroup {
        key,
        prefix: of("prefix")?.unwrap_or_default(),
        separator: of("separator")?.unwrap_or_else(|| "_".to_owned()),
        parent: of("parent_group")?,
        default: of("default_value")?,
        trailing_separator: node.get("trailing_separator").and_then(YamlNode::as_bool)
            != Some(false),
    })
}

struct KnownHostVars(InventoryVars);

impl VariableScope for KnownHostVars {
    fn get(&self, name: &str) -> Option<Value> {
        self.0.get(name).map(|var| var.value.clone())
    }

    fn names(&self) -> Vec<String> {
        self.0.keys().cloned().collect()
    }
}

/// Applies rules to all hosts that are known so far. Variables of `all` count for hosts of groups that a source put
/// below `all`: Ansible puts the others there when it has read all sources.
pub fn apply(
    inventory: &mut Inventory,
    rules: &ConstructedRules,
    beside: Option<PathBuf>,
) -> Result<(), Diagnostic> {
    inventory.depths = inventory.graph.depths();
    let mut seen = inventory.clone();
    if let Some(dir) = beside.filter(|_| rules.vars_files) {
        let files = VarFiles::new(dir, &inventory.settings);
        seen.beside_sources.push(files);
    }
    let mut apart = seen.clone();
    if let Some(all) = apart.edit_graph().groups.get_mut("all") {
        all.vars.clear();
    }
    let hosts: Vec<_> = inventory.graph.hosts.keys().cloned().collect();
    for host in hosts {
        let below_all = seen.graph.groups_of(&host).contains("all");
        let mut vars = if below_all { &seen } else { &apart }.vars(&host)?;
        for (name, expression) in &rules.compose {
            let Some(value) = rules.evaluate_lenient(&inventory.settings, &vars, |templar| {
                templar.render_text(&as_template(expression))
            })?
            else {
                continue;
            };
            let var = InventoryVar {
                value,
                place: rules.place.clone(),
            };
            vars.insert(name.clone(), var.clone());
            if let Some(host) = inventory.edit_graph().hosts.get_mut(&host) {
                host.vars.insert(name.clone(), var);
            }
        }
        for (name, condition) in &rules.groups {
            let wanted = match condition {
                Value::Str(_) => rules.evaluate_lenient(&inventory.settings, &vars, |templar| {
                    templar.condition(condition)
                })?,
                other => Some(other.truthy()),
            };
            if wanted == Some(true) {
                join(
                    inventory.edit_graph(),
                    &safe_group_name(name),
                    &host,
                    &rules.place,
                );
            }
        }
        for keyed in &rules.keyed {
            let key = rules.evaluate_lenient(&inventory.settings, &vars, |templar| {
                templar.render_text(&as_template(&keyed.key))
            })?;
            if let Some(strange) = key.as_ref().filter(|key| !names_groups(key)) {
                return Err(Diagnostic::new(format!(
                    "a keyed_groups key must evaluate to text, a list or a dictionary, not {}",
                    strange.type_name()
                ))
                .at(&rules.place)
                .hint(format!("write `{} | string`", keyed.key)));
            }
            for bare in keyed.names(key.as_ref()) {
                let separator = if keyed.prefix.is_empty() && !rules.leading_separator {
                    ""
                } else {
                    &keyed.separator
                };
                let group = safe_group_name(&format!("{}{separator}{bare}", keyed.prefix));
                join(inventory.edit_graph(), &group, &host, &rules.place);
                if let Some(parent) = &keyed.parent {
                    let parent = rules.evaluate_lenient(&inventory.settings, &vars, |templar| {
                        templar.render(&Value::from_operator(
                            parent.as_str(),
                            TextOrigin::File(&rules.place),
                        ))
                    })?;
                    let parent =
                        safe_group_name(&parent.map(|parent| parent.to_text()).unwrap_or_default());
                    inventory.edit_graph().add_group(&parent);
                    inventory
                        .edit_graph()
                        .add_child(&parent, &group, &rules.place)?;
                }
            }
        }
    }
    Ok(())
}

/// An expression as a template: its value gets the type that Ansible gives what it rendered.
fn as_template(expression: &str) -> String {
    format!("{{{{ {expression} }}}}")
}

fn join(graph: &mut InventoryGraph, group: &str, host: &str, place: &SourceLocation) {
    graph.add_group(group);
    graph.add_host(host, group, place);
}

impl ConstructedRules {
    /// An answer of the variables; none where an expression fails and nobody is strict.
    fn evaluate_lenient<T>(
        &self,
        settings: &super::InventorySettings,
        vars: &InventoryVars,
        question: impl FnOnce(&Templar) -> Result<T, crate::template::TemplateError>,
    ) -> Result<Option<T>, Diagnostic>
    where
        T: ConstructedAnswer,
    {
        let template = TemplateSettings {
            vault: Arc::clone(&settings.vault),
            only_reads: (settings.ansible.as_ref()).is_some_and(|ansible| !ansible.runs_plugins()),
            ..TemplateSettings::default()
        };
        let templar = Templar::new(Arc::new(KnownHostVars(vars.clone())), Arc::new(template));
        match question(&templar) {
            Ok(answer) if answer.is_there() => Ok(Some(answer)),
            Err(error) if self.strict => Err(Diagnostic::from(error).at(&self.place)),
            Ok(_) if self.strict => {
                Err(Diagnostic::new("an expression of this inventory is undefined").at(&self.place))
            }
            _ => Ok(None),
        }
    }
}

/// What a question may bring.
trait ConstructedAnswer {
    fn is_there(&self) -> bool;
}

impl ConstructedAnswer for Value {
    fn is_there(&self) -> bool {
        !self.is_undefined()
    }
}

impl ConstructedAnswer for bool {
    fn is_there(&self) -> bool {
        true
    }
}

/// True for what can be names of groups, and for what is false and names none.
fn names_groups(key: &Value) -> bool {
    matches!(key, Value::Str(_) | Value::List(_) | Value::Dict(_)) || !key.truthy()
}

impl KeyedGroup {
    /// The names that a key gives, without prefix: text, a list of them, or a mapping of names and values.
    fn names(&self, key: Option<&Value>) -> Vec<String> {
        let or_default = |name: String| {
            if name.is_empty() {
                self.default.clone()
            } else {
                Some(name)
            }
        };
        match key {
            Some(Value::Str(text)) => or_default(text.text.to_string()).into_iter().collect(),
            Some(Value::List(items)) => {
                let items = items_of(items).clone();
                items
                    .iter()
                    .filter_map(|item| or_default(item.to_text()))
                    .collect()
            }
            Some(Value::Dict(entries)) => {
                let entries = items_of(entries).clone();
                let name = |(key, value): (&crate::value::Key, &Value)| {
                    let (key, value) = (key.0.to_text(), value.to_text());
                    match &self.default {
                        Some(default) if value.is_empty() => {
                            format!("{key}{}{default}", self.separator)
                        }
                        None if value.is_empty() && !self.trailing_separator => key,
                        _ => format!("{key}{}{value}", self.separator),
                    }
                };
                entries.iter().map(name).collect()
            }
            _ => Vec::new(),
        }
    }
}

/// The name of a group with all that isn't a letter, a digit or an underscore replaced, a digit at its start too.
fn safe_group_name(name: &str) -> String {
    let replaced = |(at, letter): (usize, char)| {
        let bad = !(letter.is_alphanumeric() || letter == '_') || at == 0 && letter.is_numeric();
        if bad { '_' } else { letter }
    };
    name.chars().enumerate().map(replaced).collect()
}
