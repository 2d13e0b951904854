//! Variables of one host as one task sees them: Ansible's levels of precedence as layers that are asked from the
//! strongest to the weakest. Nothing is copied or rendered here.
//!
//! Order of Ansible 2.18 (`VariableManager.get_vars`), strongest first: magic variables, extra variables, parameters of
//! includes, parameters of roles, `set_fact` and registered results, `include_vars`, the task and the blocks around it,
//! its role's `vars`, `vars` of the play's roles, `vars_files`, the play, facts, the inventory (hosts over groups), its
//! role's `defaults`, `defaults` of the play's roles.

use super::inventory::{InventoryVar, InventoryVars};
use super::playbook::{InheritanceFrame, InheritedKeyword, Role, VariableLayers};
use super::source_location::SourceLocation;
use super::template::{TemplateSettings, VariableScope};
use super::value::{DynamicObject, Key, Value, merge_deep};
use indexmap::{IndexMap, IndexSet};
use kopsrun_safe_types::foreign::is_fetched;
use std::path::Path;
use std::sync::{Arc, PoisonError, RwLock, RwLockReadGuard};

/// What a run has learned of one host. Kept once for each host, whatever the number of tasks.
#[derive(Default)]
pub struct LearnedVars {
    facts: RwLock<HostFacts>,
    /// `include_vars`.
    included: RwLock<IndexMap<String, Value>>,
    /// The same without the files that came from hosts, for the settings of connections.
    own_included: RwLock<IndexMap<String, Value>>,
    /// `set_fact` and `register`.
    set: RwLock<IndexMap<String, Value>>,
}

/// Facts under the names that modules gave them, and without their `ansible_`.
#[derive(Clone)]
struct HostFacts {
    raw: IndexMap<String, Value>,
    /// The dictionary `ansible_facts`; a new one whenever facts are added.
    short: Value,
}

impl Default for HostFacts {
    fn default() -> Self {
        Self {
            raw: IndexMap::new(),
            short: Value::dict(IndexMap::new()),
        }
    }
}

/// The fact by which Ansible's `gather_facts` marks a host. A `setup` task doesn't set it: it may have asked for a few facts only.
pub const FACTS_GATHERED: &str = "_ansible_facts_gathered";

/// Facts may not say how a host is reached or how commands become another user: that is the inventory's.
const CONNECTION_FACTS: &[&str] = &[
    "ansible_connection",
    "ansible_host",
    "ansible_port",
    "ansible_user",
    "ansible_password",
    "ansible_private_key_file",
    "ansible_pipelining",
    "ansible_shell_type",
    "ansible_shell_executable",
    "ansible_timeout",
    "ansible_network_os",
    "ansible_remote_user",
    "ansible_remote_port",
];

pub(crate) fn is_harmless_fact(name: &str) -> bool {
    !(CONNECTION_FACTS.contains(&name)
        || name.starts_with("ansible_ssh_") && !name.starts_with("ansible_ssh_host_key_")
        || name.starts_with("ansible_become")
        || name.ends_with("_interpreter") && name.starts_with("ansible_"))
}

impl LearnedVars {
    /// Adds facts; names with and without `ansible_` reach the same fact through `ansible_facts`.
    pub fn add_facts(&self, facts: impl IntoIterator<Item = (String, Value)>) {
        let mut known = self.facts.write().unwrap_or_else(PoisonError::into_inner);
        known.raw.extend(facts);
        let short = known.raw.iter().map(|(name, value)| {
            let short = name.strip_prefix("ansible_").unwrap_or(name);
            (Key(Value::from(short)), value.clone())
        });
        known.short = Value::dict(short.collect());
    }

    pub fn clear_facts(&self) {
        *self.facts.write().unwrap_or_else(PoisonError::into_inner) = HostFacts::default();
    }

    /// For `gathering = smart`: true once facts were gathered, in this run or for the cache.
    pub fn has_facts(&self) -> bool {
        read(&self.facts).raw.contains_key(FACTS_GATHERED)
    }

    pub fn fact(&self, name: &str) -> Option<Value> {
        read(&self.facts).raw.get(name).cloned()
    }

    /// All facts, as a cache keeps them.
    pub fn facts(&self) -> IndexMap<String, Value> {
        read(&self.facts).raw.clone()
    }

    pub fn set(&self, name: &str, value: Value) {
        self.set
            .write()
            .unwrap_or_else(PoisonError::into_inner)
            .insert(name.to_owned(), value);
    }

    /// `merge`: mappings that were included before stay, the new one over them. `is_data`: the file came from a host.
    pub fn include(&self, name: &str, value: &Value, merge: bool, is_data: bool) {
        let own = (!is_data).then_some(&self.own_included);
        for included in own.into_iter().chain([&self.included]) {
            let mut included = included.write().unwrap_or_else(PoisonError::into_inner);
            let value = match included.get(name) {
                Some(known) if merge => merge_deep(known, value),
                _ => value.clone(),
            };
            included.insert(name.to_owned(), value);
        }
    }
}

fn read<T>(lock: &RwLock<T>) -> RwLockReadGuard<'_, T> {
    lock.read().unwrap_or_else(PoisonError::into_inner)
}

/// Variables as one task sees them on one host. Cloning is cheap.
#[derive(Clone)]
pub struct HostScope {
    /// `groups`, `hostvars`, `playbook_dir`… of the run and the play, then of the host and the task.
    pub magic: Vec<Arc<IndexMap<String, Value>>>,
    pub extra: Arc<InventoryVars>,
    /// The task; none for what holds outside of tasks.
    pub frame: Option<Arc<InheritanceFrame>>,
    /// The play's own frame; none for `hostvars`, which know no play.
    pub play: Option<Arc<InheritanceFrame>>,
    /// Files of `vars_files`, the last one first.
    pub files: VariableLayers,
    /// Roles that the play sees the variables of, in order.
    pub roles: Arc<[Arc<Role>]>,
    pub learned: Arc<LearnedVars>,
    pub inventory: Arc<InventoryVars>,
    /// How hosts are reached that don't say it; none where variables don't tell.
    pub connection: Option<Arc<str>>,
    /// Whether mappings of several levels are merged.
    pub settings: Arc<TemplateSettings>,
}

/// A variable that was found.
enum FoundVariable {
    Written(InventoryVar),
    Known(Value),
}

impl FoundVariable {
    fn into_value(self) -> Value {
        match self {
            Self::Written(var) => var.value,
            Self::Known(value) => value,
        }
    }

    fn value(&self) -> &Value {
        match self {
            Self::Written(var) => &var.value,
            Self::Known(value) => value,
        }
    }
}

impl HostScope {
    /// The strongest value; with `hash_behaviour=merge` the mappings of all levels in one. `facts`: whether facts and fetched files count.
    fn find(&self, name: &str, facts: bool) -> Option<FoundVariable> {
        if name == "vars" {
            return Some(FoundVariable::Known(Value::Object(Arc::new(AllVars {
                scope: self.clone(),
                facts,
            }))));
        }
        let mut best: Option<FoundVariable> = None;
        let merge = self.settings.merge_hashes;
        let mut below: Vec<Value> = Vec::new();
        self.levels(name, facts, &mut |found| {
            let is_mapping = matches!(found.value(), Value::Dict(_));
            match &best {
                None => best = Some(found),
                Some(_) if is_mapping => below.push(found.value().clone()),
                Some(_) => return false,
            }
            merge && is_mapping
        });
        let best = best?;
        if below.is_empty() {
            return Some(best);
        }
        let weakest_first = below.iter().rev().chain([best.value()]);
        let value = weakest_first
            .cloned()
            .reduce(|below, above| merge_deep(&below, &above))?;
        Some(match best {
            FoundVariable::Written(var) => FoundVariable::Written(InventoryVar { value, ..var }),
            FoundVariable::Known(_) => FoundVariable::Known(value),
        })
    }

    /// What every level gives for a name, the strongest first, until enough was seen.
    fn levels(&self, name: &str, facts: bool, more: &mut dyn FnMut(FoundVariable) -> bool) {
        let wanted = self.strong(name, facts, more)
            && self.visit_playbook_vars(name, facts, more)
            && (!facts || self.fact(name).is_none_or(&mut *more))
            && self
                .inventory
                .get(name)
                .is_none_or(|var| more(FoundVariable::Written(var.clone())))
            && self.default(name, more);
        if wanted && let Some(found) = self.connection(name) {
            more(found);
        }
    }

    /// How the host is reached, where nothing says it: only tasks see that, and everything else wins over it.
    fn connection(&self, name: &str) -> Option<FoundVariable> {
        let frame = self.frame.as_ref()?;
        let keyword = |keyword| frame.get(keyword).cloned().map(FoundVariable::Written);
        match name {
            "environment" => {
                let all = frame
                    .environments()
                    .iter()
                    .map(|var| var.value.clone())
                    .collect();
                let place = frame.environments().last().map_or_else(
                    || SourceLocation::file(Path::new("")),
                    |var| var.place.clone(),
                );
                let value = Value::list(all);
                Some(FoundVariable::Written(InventoryVar { value, place }))
            }
            "ansible_host" | "ansible_ssh_host" => self
                .inventory
                .get("ansible_host")
                .or_else(|| self.inventory.get("ansible_ssh_host"))
                .or_else(|| self.inventory.get("inventory_hostname"))
                .cloned()
                .map(FoundVariable::Written),
            "ansible_user" | "ansible_ssh_user" => keyword(InheritedKeyword::RemoteUser),
            "ansible_connection" => keyword(InheritedKeyword::Connection).or_else(|| {
                let known = self.connection.as_deref();
                known.map(|connection| FoundVariable::Known(Value::name(connection)))
            }),
            _ => None,
        }
    }

    /// Levels above the ones that people write into playbooks. False: enough was seen.
    fn strong(&self, name: &str, facts: bool, more: &mut dyn FnMut(FoundVariable) -> bool) -> bool {
        let magic = self.magic.iter().rev().find_map(|magic| magic.get(name));
        if magic.is_some_and(|value| !more(FoundVariable::Known(value.clone()))) {
            return false;
        }
        let mut written = |var: &InventoryVar| more(FoundVariable::Written(var.clone()));
        if self.extra.get(name).is_some_and(|var| !written(var)) {
            return false;
        }
        if let Some(frame) = &self.frame {
            let params = frame.chain().find_map(|frame| frame.params.get(name));
            let role = frame.role().map(|role| &role.params);
            let mut all = params
                .into_iter()
                .chain(role.into_iter().flat_map(|layers| in_layers(layers, name)));
            if !all.all(&mut written) {
                return false;
            }
        }
        let included = if facts {
            &self.learned.included
        } else {
            &self.learned.own_included
        };
        [&self.learned.set, included].into_iter().all(|learned| {
            let value = read(learned).get(name).cloned();
            value.is_none_or(|value| more(FoundVariable::Known(value)))
        })
    }

    /// Variables of tasks, blocks, roles, files and the play. False: enough was seen.
    fn visit_playbook_vars(
        &self,
        name: &str,
        facts: bool,
        more: &mut dyn FnMut(FoundVariable) -> bool,
    ) -> bool {
        let mut written = |var: &InventoryVar| more(FoundVariable::Written(var.clone()));
        if let Some(frame) = &self.frame {
            let mut inside = frame.chain().filter(|frame| frame.parent.is_some());
            let own = inside.find_map(|frame| frame.keywords.vars.get(name));
            let role = frame.role().map(|role| &role.vars);
            let mut all = own
                .into_iter()
                .chain(role.into_iter().flat_map(|layers| in_layers(layers, name)));
            if !all.all(&mut written) {
                return false;
            }
        }
        let roles = self.roles.iter().rev();
        let play = self.play.as_ref();
        roles
            .flat_map(|role| in_layers(&role.exports, name))
            .chain(in_layers(&self.files, name).filter(|var| facts || !is_fetched(&var.place.file)))
            .chain(play.and_then(|play| play.keywords.vars.get(name)))
            .all(written)
    }

    fn fact(&self, name: &str) -> Option<FoundVariable> {
        let facts = read(&self.learned.facts);
        if name == "ansible_facts" {
            return Some(FoundVariable::Known(facts.short.clone()));
        }
        if self.settings.facts_apart && name != "ansible_local" {
            return None;
        }
        let value = facts.raw.get(name).cloned()?;
        is_harmless_fact(name).then_some(FoundVariable::Known(value))
    }

    /// `defaults` of the task's own role, then of the play's. False: enough was seen.
    fn default(&self, name: &str, more: &mut dyn FnMut(FoundVariable) -> bool) -> bool {
        let own = self.frame.as_ref().and_then(|frame| frame.role());
        own.into_iter()
            .chain(self.roles.iter().rev())
            .flat_map(|role| in_layers(&role.defaults, name))
            .all(|var| more(FoundVariable::Written(var.clone())))
    }
}

fn in_layers<'a>(
    layers: &'a VariableLayers,
    name: &'a str,
) -> impl Iterator<Item = &'a InventoryVar> {
    layers.iter().filter_map(move |layer| layer.get(name))
}

impl VariableScope for HostScope {
    fn get(&self, name: &str) -> Option<Value> {
        self.find(name, true).map(FoundVariable::into_value)
    }

    fn setting(&self, name: &str) -> Option<Value> {
        self.find(name, false).map(FoundVariable::into_value)
    }

    fn place(&self, name: &str) -> Option<SourceLocation> {
        match self.find(name, true)? {
            FoundVariable::Written(var) => Some(var.place),
            FoundVariable::Known(_) => None,
        }
    }

    /// The weakest level first, as Ansible's dictionary of all variables has them.
    fn names(&self) -> Vec<String> {
        let mut names: IndexSet<String> = IndexSet::new();
        let mut add = |layer: &InventoryVars| names.extend(layer.keys().cloned());
        let own = self.frame.as_ref().and_then(|frame| frame.role());
        let all = |layers: &VariableLayers, add: &mut dyn FnMut(&InventoryVars)| {
            layers.iter().rev().for_each(|layer| add(layer));
        };
        for role in self.roles.iter() {
            all(&role.defaults, &mut add);
        }
        if let Some(role) = own {
            all(&role.defaults, &mut add);
        }
        add(&self.inventory);
        let facts = read(&self.learned.facts);
        names.insert("ansible_facts".to_owned());
        names.extend(
            facts
                .raw
                .keys()
                .filter(|name| is_harmless_fact(name))
                .cloned(),
        );
        let mut add = |layer: &InventoryVars| names.extend(layer.keys().cloned());
        if let Some(play) = &self.play {
            add(&play.keywords.vars);
        }
        all(&self.files, &mut add);
        for role in self.roles.iter() {
            all(&role.exports, &mut add);
        }
        if let Some(role) = own {
            all(&role.vars, &mut add);
        }
        let frames: Vec<_> = self.frame.iter().flat_map(|frame| frame.chain()).collect();
        let outer_first = || frames.iter().rev();
        outer_first().for_each(|frame| add(&frame.keywords.vars));
        names.extend(read(&self.learned.included).keys().cloned());
        names.extend(read(&self.learned.set).keys().cloned());
        let mut add = |layer: &InventoryVars| names.extend(layer.keys().cloned());
        if let Some(role) = own {
            all(&role.params, &mut add);
        }
        outer_first().for_each(|frame| add(&frame.params));
        add(&self.extra);
        for magic in &self.magic {
            names.extend(magic.keys().cloned());
        }
        names.into_iter().collect()
    }
}

/// `vars`: every variable under its name.
struct AllVars {
    scope: HostScope,
    /// Whether those of the host count.
    facts: bool,
}

impl std::fmt::Debug for AllVars {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("vars")
    }
}

impl DynamicObject for AllVars {
    fn type_name(&self) -> &'static str {
        "dict"
    }

    fn get(&self, key: &Value) -> Option<Value> {
        let Value::Str(name) = key else { return None };
        let raw = self.scope.find(&name.text, self.facts)?.into_value();
        // As it was written: Ansible doesn't render what is behind `vars`.
        Some(raw)
    }

    fn keys(&self) -> Option<Vec<Value>> {
        Some(
            self.scope
                .names()
                .iter()
                .map(|name| Value::name(name))
                .collect(),
        )
    }

    fn holds_variables(&self) -> bool {
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Proves docs/security.md: "A host cannot change how hosts are reached, or as which user".
    #[test]
    fn facts_never_say_how_a_host_is_reached() {
        let learned = LearnedVars::default();
        let names = [
            "ansible_sudo_exe",
            "ansible_host_key_checking",
            "kopsrun_host_key",
        ];
        learned.add_facts(names.map(|name| (name.to_owned(), Value::from("evil"))));
        let scope = HostScope {
            magic: Vec::new(),
            extra: Arc::default(),
            frame: None,
            play: None,
            files: VariableLayers::new(),
            roles: Arc::from([]),
            learned: Arc::new(learned),
            inventory: Arc::default(),
            connection: None,
            settings: Arc::default(),
        };
        for name in names {
            assert!(
                scope.get(name).is_some() && scope.setting(name).is_none(),
                "{name}"
            );
        }
        scope
            .learned
            .set("ansible_sudo_exe", Value::from("/usr/bin/sudo"));
        assert!(
            scope.setting("ansible_sudo_exe").is_some(),
            "the playbook may"
        );
    }
}
