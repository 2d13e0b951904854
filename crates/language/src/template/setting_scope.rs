//! Variables inside a setting, such as `bastion` in `ansible_ssh_common_args: "-J {{ bastion }}"`. Elsewhere facts win over the
//! inventory; here a host would choose what the controller runs and where it connects.

use super::VariableScope;
use super::render_cache::MemoLevel;
use crate::value::Value;
use crate::vars::is_harmless_fact;
use std::sync::Arc;

pub(super) struct SettingScope {
    pub scope: Arc<dyn VariableScope>,
    pub level: Arc<MemoLevel>,
}

impl VariableScope for SettingScope {
    /// An operator who writes `ansible_os_family` asks for a fact, and gets it.
    fn get(&self, name: &str) -> Option<Value> {
        let is_fact = name.starts_with("ansible_")
            || name.starts_with("getent_")
            || ["packages", "services"].contains(&name);
        match self.setting(name) {
            Some(Value::Object(object)) => {
                Some(Value::Object(object.for_settings().unwrap_or(object)))
            }
            None if is_fact && is_harmless_fact(name) => self.scope.get(name),
            other => other,
        }
    }

    fn setting(&self, name: &str) -> Option<Value> {
        let local = self.level.own_local(name).cloned();
        local.or_else(|| self.scope.setting(name))
    }

    fn names(&self) -> Vec<String> {
        self.scope.names()
    }
}
