//! A variable as other hosts see it through `hostvars`.

use super::{Templar, TemplateError};
use crate::value::{Value, read};

impl Templar {
    /// A variable as Ansible's `HostVarsVars` gives it. A text whose template uses something undefined stays as it was
    /// written, and the texts beside it are rendered. None: the host has no such variable.
    pub fn variable_for_hostvars(&self, name: &str) -> Option<Value> {
        let raw = self.scope.get(name)?;
        let rendered = self.render_each_text(&raw);
        Some(rendered.unwrap_or_else(|error| Value::unreadable(error.message)))
    }

    fn render_each_text(&self, value: &Value) -> Result<Value, TemplateError> {
        // As a whole first: a value without templates, such as the facts, is then not copied.
        let error = match self.render(value) {
            Ok(rendered) => return Ok(rendered),
            Err(error) => error,
        };
        match value {
            Value::Dict(entries) => {
                let mut entries = read(entries).clone();
                for entry in entries.values_mut() {
                    *entry = self.render_each_text(entry)?;
                }
                Ok(Value::dict(entries))
            }
            Value::List(_) | Value::Tuple(_) => {
                let items = value.iterate()?;
                let items = items.iter().map(|item| self.render_each_text(item));
                Ok(Value::list(items.collect::<Result<_, _>>()?))
            }
            // An encrypted value needs its password only where it is used.
            Value::Object(_) => Ok(Value::unreadable(error.message)),
            _ if error.is_undefined() => Ok(value.clone()),
            _ => Err(error),
        }
    }
}
