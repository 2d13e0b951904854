//! The variables that inventory templates can use outside of a play: the host's own variables,
//! `groups` and `hostvars`.

use crate::language::inventory::{Inventory, InventoryVars};
use crate::language::template::{Templar, TemplateSettings, VariableScope};
use crate::language::value::{DynamicObject, Value};
use std::fmt;
use std::sync::Arc;

/// The maximum depth of `hostvars` lookups. It stops variables that refer to each other in a cycle.
const MAX_DEPTH: usize = 8;

/// The value of the variable `hostvars`.
#[derive(Clone)]
pub(super) struct InventoryHostVars {
    pub inventory: Arc<Inventory>,
    pub settings: Arc<TemplateSettings>,
    pub depth: usize,
}

impl InventoryHostVars {
    pub(super) fn templar(&self, vars: InventoryVars) -> Templar {
        let others = Self {
            depth: self.depth + 1,
            ..self.clone()
        };
        Templar::new(
            Arc::new(InventoryHostScope(vars, others)),
            Arc::clone(&self.settings),
        )
    }
}

impl fmt::Debug for InventoryHostVars {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("hostvars")
    }
}

impl DynamicObject for InventoryHostVars {
    fn type_name(&self) -> &'static str {
        "dict"
    }

    fn get(&self, key: &Value) -> Option<Value> {
        let host = key
            .as_str()
            .filter(|host| self.depth < MAX_DEPTH && self.inventory.has_host(host))?;
        Some(Value::object(OtherHost(host.to_owned(), self.clone())))
    }

    fn keys(&self) -> Option<Vec<Value>> {
        Some(
            self.inventory
                .hosts()
                .iter()
                .map(|host| Value::name(host))
                .collect(),
        )
    }

    fn holds_variables(&self) -> bool {
        true
    }
}

/// One entry of `hostvars`: the variables of the named host.
#[derive(Debug)]
struct OtherHost(String, InventoryHostVars);

impl DynamicObject for OtherHost {
    fn type_name(&self) -> &'static str {
        "dict"
    }

    fn get(&self, key: &Value) -> Option<Value> {
        self.1
            .templar(self.1.inventory.vars(&self.0).ok()?)
            .variable(key.as_str()?)
            .ok()?
    }

    fn keys(&self) -> Option<Vec<Value>> {
        Some(
            self.1
                .inventory
                .vars(&self.0)
                .ok()?
                .keys()
                .map(|name| Value::name(name))
                .collect(),
        )
    }

    fn holds_variables(&self) -> bool {
        true
    }
}

struct InventoryHostScope(InventoryVars, InventoryHostVars);

impl VariableScope for InventoryHostScope {
    fn get(&self, name: &str) -> Option<Value> {
        let inventory = &self.1.inventory;
        let hosts = |group: &str| {
            Value::list(
                inventory
                    .group_hosts(group)
                    .iter()
                    .flatten()
                    .map(|host| Value::name(host))
                    .collect(),
            )
        };
        match name {
            "hostvars" => Some(Value::object(self.1.clone())),
            "groups" => Some(Value::dict(
                inventory
                    .groups()
                    .iter()
                    .map(|group| ((&**group).into(), hosts(group)))
                    .collect(),
            )),
            _ => self.0.get(name).map(|var| var.value.clone()),
        }
    }

    fn names(&self) -> Vec<String> {
        self.0.keys().cloned().collect()
    }
}
