//! Argument specifications of roles: `meta/argument_specs.yml`, or `argument_specs` of `meta/main.yml`. A task that checks
//! them stands before the tasks of the role.

use super::keyword_values::text;
use super::load::{LoadContext, RoleCall};
use super::model::{InheritanceFrame, Keywords, Task, TaskArgs};
use crate::inventory::InventoryVar;
use crate::source_location::Diagnostic;
use crate::value::{Key, Value};
use crate::yaml::{YamlNode, YamlNodeKind};
use std::path::Path;
use std::sync::Arc;

/// What one entry point of a role takes.
pub(super) struct ArgumentSpec {
    /// The name of the task that checks it.
    title: String,
    /// The entry point.
    point: String,
    options: InventoryVar,
}

impl LoadContext<'_> {
    /// The specification of the entry point that is called; none when there is none or it isn't to be checked.
    pub(super) fn argument_spec(
        &mut self,
        path: &Path,
        call: &RoleCall,
        meta: &[Arc<YamlNode>],
    ) -> Option<ArgumentSpec> {
        if call.unchecked {
            return None;
        }
        let usual = [".yml", ".yaml", ".json"].map(str::to_owned);
        let extensions = self.loader.settings.rules.yaml_extensions.as_deref();
        let own = extensions
            .unwrap_or(&usual)
            .iter()
            .map(|extension| path.join(format!("meta/argument_specs{extension}")))
            .find(|file| file.is_file());
        let all = match own {
            Some(file) => vec![self.node(&file)?],
            None => meta.to_vec(),
        };
        let specs = all.iter().find_map(|node| node.get("argument_specs"))?;
        let point = call.tasks_from.as_deref().unwrap_or("main");
        let spec = specs.get(point)?;
        spec.as_map().filter(|entries| !entries.is_empty())?;
        let no_options = YamlNode {
            kind: YamlNodeKind::Map(Arc::from([])),
            ..spec.clone()
        };
        let options = spec.get("options").unwrap_or(&no_options);
        if options.as_map().is_none() {
            self.faults.push(
                Diagnostic::new(format!(
                    "`options` must be a mapping of names to their specifications, this is {}",
                    options.describe()
                ))
                .at(&options.place),
            );
            return None;
        }
        let title = format!("Validating arguments against arg spec '{point}'");
        let title = match spec.get("short_description").and_then(YamlNode::as_str) {
            Some(short) => format!("{title} - {short}"),
            None => title,
        };
        let options = super::keyword_values::var(options);
        Some(ArgumentSpec {
            title,
            point: point.to_owned(),
            options: self.ok(options)?,
        })
    }

    /// The task that checks the arguments. Tagged `always`, as in Ansible.
    pub(super) fn checking(&self, spec: ArgumentSpec, frame: &Arc<InheritanceFrame>) -> Task {
        let place = spec.options.place.clone();
        let word = |word: &str| InventoryVar {
            value: text(word, &place),
            place: place.clone(),
        };
        let (name, tags) = (word(&spec.title), vec![word("always")]);
        let mut args = TaskArgs::default();
        args.map.insert("argument_spec".to_owned(), spec.options);
        if let Some(role) = frame.role() {
            let path = std::path::absolute(&role.path).unwrap_or_else(|_| role.path.clone());
            let collection = role.collection.as_ref().map(|name| format!("{name}."));
            let short = collection.and_then(|prefix| role.name.strip_prefix(&prefix));
            let context = Value::record([
                ("type", Value::name("role")),
                ("name", Value::name(short.unwrap_or(&role.name))),
                ("argument_spec_name", Value::name(&spec.point)),
                ("path", text(&path.to_string_lossy(), &place)),
            ]);
            let context = InventoryVar {
                value: context,
                place: place.clone(),
            };
            args.map.insert("validate_args_context".to_owned(), context);
            // Parameters of the role's entry must be options; other variables may be anything.
            let params = role.params.iter().take(1).flat_map(|own| own.iter());
            let params = params.map(|(name, var)| (Key::from(name.as_str()), var.value.clone()));
            let params = InventoryVar {
                value: Value::dict(params.collect()),
                place: place.clone(),
            };
            args.map.insert("provided_arguments".to_owned(), params);
        }
        let frame = InheritanceFrame {
            keywords: Keywords {
                tags,
                ..Keywords::default()
            },
            parent: Some(Arc::clone(frame)),
            search: Arc::clone(&frame.search),
            includes: Arc::clone(&frame.includes),
            ..InheritanceFrame::empty()
        };
        let action = "ansible.builtin.validate_argument_spec";
        let names = ("validate_argument_spec", action);
        Task::implicit_task(self.loader.id(), name, names, args, frame)
    }
}
