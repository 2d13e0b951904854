//! Values between templates and plugins; `values.py` is the other end.
//!
//! What JSON can't say is an array that begins with a tag: `["list", 1, 2]`, `["dict", key, value]`, `["data", text]`.
//! Text that must not be templated arrives as `AnsibleUnsafeText`. All text that comes back is data, because a plugin may
//! have it from a host, a store or an API.

use crate::python_modules::path_texts;
use crate::template::{Templar, globals};
use crate::value::{DynamicObject, Key, Value, read};
use crate::vault::{SealedValue, VaultKeyring};
use indexmap::IndexMap;
use serde_json::{Value as Json, json};
use std::sync::Arc;

/// The values of one call.
pub struct PluginValues {
    /// Has the variables; inventory plugins see none.
    templar: Option<Templar>,
    /// Mappings that Python asks for entry by entry, by their number.
    objects: Vec<Arc<dyn DynamicObject>>,
    /// Text is taken as [`Value::name`] takes it.
    plain_names: bool,
}

impl PluginValues {
    pub fn new(templar: &Templar) -> Self {
        Self {
            templar: Some(templar.clone()),
            objects: Vec::new(),
            plain_names: false,
        }
    }

    /// Listings of an inventory mark data with `__ansible_unsafe`. Programs that read them expect addresses and names plain.
    pub(crate) fn for_inventory() -> Self {
        Self {
            templar: None,
            objects: Vec::new(),
            plain_names: true,
        }
    }

    /// The request with what plugins need to read files: where they are searched, and the secrets of vaults.
    pub fn with_files(&self, mut request: Json) -> Json {
        if let Some(settings) = self.templar.as_ref().map(Templar::settings) {
            let search = path_texts(settings.search.iter().chain([&settings.playbook_dir]));
            request["basedir"] = json!(search.last());
            request["search"] = search.into();
            request["vault"] = vault_secrets(&settings.vault);
        }
        request
    }

    pub fn encode(&mut self, value: &Value) -> Json {
        match value {
            Value::Undefined(missing) => json!(["undefined", missing.name, missing.message()]),
            Value::BigInt(number) => json!(["int", number.to_string()]),
            Value::Float(number) if !number.is_finite() => json!(["float", number.to_string()]),
            Value::Str(text) if !text.trusted => json!(["data", &*text.text]),
            Value::List(items) => self.encode_items("list", read(items).iter()),
            Value::Tuple(items) => self.encode_items("tuple", items.iter()),
            Value::Dict(entries) => {
                let entries = read(entries);
                let parts = entries.iter().flat_map(|(key, value)| [&key.0, value]);
                self.encode_items("dict", parts)
            }
            Value::Object(object) => self.encode_object(value, object),
            plain => plain.to_json(),
        }
    }

    fn encode_items<'a>(&mut self, tag: &str, items: impl Iterator<Item = &'a Value>) -> Json {
        let items = items.map(|item| self.encode(item));
        std::iter::once(tag.into()).chain(items).collect()
    }

    fn encode_object(&mut self, value: &Value, object: &Arc<dyn DynamicObject>) -> Json {
        if Templar::is_omit(value) {
            json!(["omit"])
        } else if let Some(sealed) = SealedValue::from_value(value) {
            json!(["vault", &*sealed.text])
        } else if object.holds_variables() || object.keys().is_some() {
            self.objects.push(Arc::clone(object));
            json!(["object", self.objects.len() - 1])
        } else if let Some(items) = object.items() {
            self.encode_items("list", items.iter())
        } else if object.type_name() == "datetime" {
            json!(["datetime", value.to_text()])
        } else {
            json!(["data", value.to_text()])
        }
    }

    pub fn decode(&self, json: &Json) -> Value {
        let Some([tag, parts @ ..]) = json.as_array().map(Vec::as_slice) else {
            let name = json.as_str().filter(|_| self.plain_names);
            return name.map_or_else(|| Value::from_json(json), Value::name);
        };
        let text = |at: usize| parts.get(at).and_then(Json::as_str).unwrap_or_default();
        let items = || parts.iter().map(|part| self.decode(part));
        let known = match tag.as_str() {
            Some("list") => Some(Value::list(items().collect())),
            Some("tuple") => Some(Value::tuple(items().collect())),
            Some("dict") => {
                let (keys, values) = (parts.iter().step_by(2), parts.iter().skip(1).step_by(2));
                let entry = |(key, value)| (Key(self.decode(key)), self.decode(value));
                Some(Value::dict(keys.zip(values).map(entry).collect()))
            }
            Some("int") => text(0).parse().ok().map(Value::integer),
            Some("float") => text(0).parse().ok().map(Value::Float),
            Some("undefined") => Some(Value::undefined_because(text(0), text(1))),
            Some("omit") => globals::get("omit"),
            Some("object") => self.find_object(&json[1]).map(Value::Object),
            Some("datetime") => self.parse_datetime(text(0)),
            _ => None,
        };
        known.unwrap_or_else(|| Value::from(text(0)))
    }

    fn find_object(&self, number: &Json) -> Option<Arc<dyn DynamicObject>> {
        let number = usize::try_from(number.as_u64()?).ok()?;
        self.objects.get(number).cloned()
    }

    fn parse_datetime(&self, text: &str) -> Option<Value> {
        let locals = IndexMap::from([("text".to_owned(), Value::from(text))]);
        let templar = self.templar.as_ref()?.with_locals(locals);
        let parsed = templar.expr("text | ansible.builtin.to_datetime('%Y-%m-%d %H:%M:%S.%f')");
        parsed.ok()
    }

    /// The reply to a plugin's question for variables, or for a part of a mapping.
    pub fn reply(&mut self, question: &Json) -> Json {
        let object = self.find_object(&question["object"]);
        match (question["what"].as_str(), object) {
            (Some("keys"), Some(object)) => {
                self.encode_items("list", object.keys().unwrap_or_default().iter())
            }
            (Some("item"), Some(object)) => {
                let found = object.get(&self.decode(&question["key"]));
                found.iter().map(|value| self.encode(value)).collect()
            }
            _ => self.encode(&self.variables()),
        }
    }

    /// All variables, as they were written.
    fn variables(&self) -> Value {
        let all = self.templar.iter().flat_map(|templar| {
            let names = templar.names().into_iter().chain(["hostvars".to_owned()]);
            names.filter_map(|name| Some((Key(Value::name(&name)), templar.raw_variable(&name)?)))
        });
        Value::dict(all.collect())
    }
}

/// Ids and passwords. As in Ansible, plugins open vaults themselves.
pub(crate) fn vault_secrets(keyring: &VaultKeyring) -> Json {
    let keys = keyring.keys().iter();
    keys.map(|key| json!([key.id, hex::encode(key.password.expose())]))
        .collect()
}
