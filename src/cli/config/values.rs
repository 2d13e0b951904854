//! Converts settings to template values, and finds the ignored settings that differ from their
//! defaults.

use super::table::{self, SettingKind, SettingSpec};
use super::{AnsibleConfig, IgnoredSetting};
use crate::language::value::Value;
use std::collections::BTreeMap;
use std::path::Path;

fn path_value(path: impl AsRef<Path>) -> Value {
    Value::untrusted(path.as_ref().to_string_lossy().into_owned())
}

impl AnsibleConfig {
    /// Returns the value of a setting, with the type that it has in Ansible.
    pub(crate) fn value(&self, setting: &SettingSpec) -> Value {
        let name = setting.name;
        match setting.kind {
            SettingKind::Bool => Value::Bool(self.flag(name)),
            SettingKind::Integer => self.integer(name).map_or(Value::None, Value::Int),
            SettingKind::List => {
                Value::list(self.list(name).into_iter().map(Value::untrusted).collect())
            }
            SettingKind::PathSpec | SettingKind::PathList => {
                Value::list(self.paths(name).iter().map(path_value).collect())
            }
            SettingKind::Path => self.path(name).as_ref().map_or(Value::None, path_value),
            SettingKind::Json => serde_json::from_str(&self.text(name))
                .map_or(Value::None, |json| Value::from_json(&json)),
            SettingKind::Text | SettingKind::OneOf(_) => match self.text(name) {
                text if text.is_empty() && self.given_value(name).is_none() => Value::None,
                text => Value::untrusted(text),
            },
        }
    }

    /// Returns all settings by name, as `lookup('config')` reports them.
    pub(crate) fn values(&self) -> BTreeMap<String, Value> {
        let all = table::all().map(|setting| (setting.name.to_owned(), self.value(setting)));
        let mut values: BTreeMap<String, Value> = all.collect();
        let file = self.file.as_ref().map_or(Value::None, path_value);
        values.insert("CONFIG_FILE".to_owned(), file);

        // Options of the default callback that are also global settings.
        for name in ["display_skipped_hosts", "show_custom_stats"] {
            values.insert(name.to_uppercase(), Value::Bool(self.flag(name)));
        }

        // The global defaults of these settings differ from those of the plugins that read them.
        for (name, default) in [
            ("CACHE_PLUGIN_PREFIX", "ansible_facts"),
            ("DEFAULT_BECOME_FLAGS", ""),
        ] {
            if self.given_value(name).is_none() {
                values.insert(name.to_owned(), Value::from(default));
            }
        }
        values
    }

    /// Returns the configured value of a boolean setting, or `None` if it is unset or empty.
    pub(crate) fn given_flag(&self, name: &str) -> Option<bool> {
        let given = self.given_value(name).filter(|text| !text.is_empty());
        given.map(|_| self.flag(name))
    }

    /// Returns whether the value of this ignored setting would change how Ansible runs a playbook.
    pub(crate) fn changes_meaning(&self, ignored: &IgnoredSetting) -> bool {
        let Some(setting) = ignored.meaningful.and_then(table::find) else {
            return false;
        };
        let text = self.text(setting.name);
        // `ignore` differs from the default only by Ansible's warning.
        if text.is_empty() || (setting.name, &*text) == ("TRANSFORM_INVALID_GROUP_CHARS", "ignore")
        {
            return false;
        }

        let mut unset = self.clone();
        unset.given.remove(setting.name);
        unset.value(setting) != self.value(setting)
    }
}
