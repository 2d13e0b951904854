//! What a task does: its module and arguments, in every way of writing them.

use super::external_modules::ExternalModule;
use super::keyword_values::{self, text, var};
use super::load::LoadContext;
use super::model::{InheritedKeyword, TaskArgs};
use super::modules;
use super::task::{TaskContext, TaskDraft};
use super::{external_modules, inline_args};
use crate::inventory::InventoryVar;
use crate::source_location::{Diagnostic, SourceLocation};
use crate::value::Value;
use crate::yaml::{YamlNode, YamlNodeKind};
use host::ModuleSpec;
use indexmap::IndexMap;
use serde_json::Map;
use std::collections::HashMap;
use std::sync::Arc;

impl LoadContext<'_> {
    /// The module of a task and its arguments, checked.
    pub(super) fn action(
        &mut self,
        node: &YamlNode,
        draft: &TaskDraft,
        cx: &TaskContext,
        before: usize,
    ) -> Option<(&'static ModuleSpec, Arc<str>, TaskArgs)> {
        let [(key, value)] = draft.actions.as_slice() else {
            if draft.actions.is_empty() {
                // A word that was told to be wrong is likely the module.
                if self.faults.len() == before {
                    self.faults.push(
                        Diagnostic::new("no module or action is named in this task")
                            .words("no module/action detected in task.")
                            .at(&node.place)
                            .hint(format!(
                                "{} needs one module, as in `command: uptime`.",
                                if cx.handlers { "A handler" } else { "A task" }
                            )),
                    );
                }
            } else {
                let names: Vec<&str> = draft
                    .actions
                    .iter()
                    .filter_map(|(key, _)| key.as_str())
                    .collect();
                let (second, _) = &draft.actions[1];
                self.faults.push(
                    Diagnostic::new(format!(
                        "one task names several modules: {}",
                        names.join(", ")
                    ))
                    .words(format!(
                        "conflicting action statements: {}",
                        names.join(", ")
                    ))
                    .at(&second.place)
                    .hint("Start a new task with `- ` for each module."),
                );
            }
            return None;
        };
        let name = key.as_str().unwrap_or_default();
        let (name, place, value) = if matches!(name, "action" | "local_action") {
            self.indirect(key, value)?
        } else {
            (name.to_owned(), key.place.clone(), value.clone())
        };
        if name.contains("{{") {
            return self.defer_module(name, &value, draft);
        }
        let Some(spec) = modules::resolve(&name) else {
            return self.resolve_external_module(name, &place, &value, draft, cx);
        };
        if spec.name == modules::VALIDATE
            && self.ansible_has(&name, &place, &cx.frame) == Some(true)
        {
            return self.resolve_external_module(name, &place, &value, draft, cx);
        }
        if !self.loader.settings.listing && self.is_replaced(&name, &place) {
            match self.foreign(&name, &place, &cx.frame) {
                Ok(Some(found)) => return self.foreign_task(name, found, &value, draft),
                Ok(None) => {}
                Err(fault) => self.warnings.push(fault.hint(format!(
                    "kopsrun's built-in `{name}` is used instead. It behaves like Ansible's."
                ))),
            }
        }
        let mut places = HashMap::new();
        let found = arguments(spec, &value, draft.args.as_ref(), &mut places);
        let mut args = self.ok(found)?;
        let levels = cx.frame.defaults().into_iter();
        let levels: Vec<Value> = levels
            .chain(&draft.keywords.defaults)
            .map(|var| var.value.clone())
            .collect();
        let groups = cx.frame.default_groups().with_level(&draft.keywords);
        // Templated ones are only known when the task runs.
        let known = levels.iter().all(|level| matches!(level, Value::Dict(_)));
        let defaults = known.then(|| {
            let found = groups.arguments(&levels, spec.name).into_iter();
            found
                .map(|(name, value)| (name.0.to_text(), value))
                .collect()
        });
        match check(spec, &args, defaults, &places, &place) {
            // Ansible looks at arguments when a task runs.
            Err(fault) if self.loader.settings.listing => {
                self.warnings.push(fault.mark_unsupported());
            }
            Err(_) if expects_failure(draft, cx) => args.doubtful = true,
            checked => self.ok(checked)?,
        }
        Some((spec, Arc::from(name), args))
    }

    /// Reads the arguments of a module whose parameters are unknown.
    fn read_unchecked(
        &mut self,
        spec: &'static ModuleSpec,
        value: &YamlNode,
        draft: &TaskDraft,
    ) -> Option<TaskArgs> {
        let read = arguments(spec, value, draft.args.as_ref(), &mut HashMap::new());
        self.ok(read)
    }

    /// A task whose module is looked for when it runs.
    fn defer_module(
        &mut self,
        name: String,
        value: &YamlNode,
        draft: &TaskDraft,
    ) -> Option<(&'static ModuleSpec, Arc<str>, TaskArgs)> {
        let mut args = self.read_unchecked(&modules::TEMPLATED, value, draft)?;
        args.doubtful = true;
        Some((&modules::TEMPLATED, Arc::from(name), args))
    }

    /// A module that kopsrun doesn't bring.
    fn resolve_external_module(
        &mut self,
        name: String,
        place: &SourceLocation,
        value: &YamlNode,
        draft: &TaskDraft,
        cx: &TaskContext,
    ) -> Option<(&'static ModuleSpec, Arc<str>, TaskArgs)> {
        if self.loader.settings.listing
            && (self.is_elsewhere(&name, place) || self.may_be_redirect(&name, place, cx))
        {
            if !self.is_in_library(&name, place) {
                let collection = name.contains('.') && modules::short_name(&name) == name;
                if collection && self.ansible_has(&name, place, &cx.frame) == Some(false) {
                    self.faults.push(modules::unknown(&name, place));
                    return None;
                }
                self.warnings
                    .push(modules::unknown(&name, place).mark_unsupported());
            }
            return Some((
                &external_modules::LISTED,
                Arc::from(name),
                TaskArgs::default(),
            ));
        }
        let found = self.foreign(&name, place, &cx.frame);
        // The run has begun, so a refusal would only stop it for a task that may be skipped.
        if !matches!(found, Ok(Some(_)))
            && modules::refusal_reason(&name).is_some()
            && !draft.keywords.when.is_empty()
            && cx.frame.chain().any(|frame| frame.included_by.is_some())
        {
            return self.defer_module(name, value, draft);
        }
        let Some(found) = self.ok(found)? else {
            self.faults.push(modules::unknown(&name, place));
            return None;
        };
        self.foreign_task(name, found, value, draft)
    }

    /// Ansible redirects thousands of short names to collections (`ufw`). Without ansible-core nobody can say which, so
    /// only what looks like a misspelt module is refused.
    fn may_be_redirect(&self, name: &str, place: &SourceLocation, cx: &TaskContext) -> bool {
        let short = name.strip_prefix("ansible.legacy.").unwrap_or(name);
        !short.contains('.')
            && (modules::is_module_name(short) || modules::near_modules(short).is_empty())
            && self.ansible_has(name, place, &cx.frame).is_none()
    }

    fn foreign_task(
        &mut self,
        name: String,
        found: ExternalModule,
        value: &YamlNode,
        draft: &TaskDraft,
    ) -> Option<(&'static ModuleSpec, Arc<str>, TaskArgs)> {
        let mut args = self.read_unchecked(&external_modules::MODULE, value, draft)?;
        args.foreign = Some(Arc::new(found));
        Some((&external_modules::MODULE, Arc::from(name), args))
    }

    /// `action: copy src=a dest=b` or `action: {module: copy, …}`.
    fn indirect(
        &mut self,
        key: &YamlNode,
        value: &YamlNode,
    ) -> Option<(String, SourceLocation, YamlNode)> {
        let place = value.place.clone();
        if let Some(line) = value.as_str() {
            let (name, rest) = inline_args::first_word(line);
            let mut rest_node = value.clone();
            rest_node.kind = if rest.trim().is_empty() {
                YamlNodeKind::Null
            } else {
                YamlNodeKind::Str(Arc::from(rest))
            };
            return Some((name, place, rest_node));
        }
        let entry = value.get("module").and_then(YamlNode::as_str);
        let (Some(entries), Some(name)) = (value.as_map(), entry) else {
            self.faults.push(
                Diagnostic::new(format!(
                    "`{}` needs the name of a module",
                    key.as_str().unwrap_or_default()
                ))
                .at(&place),
            );
            return None;
        };
        let (name, line) = inline_args::first_word(name);
        let rest = self.ok(action_entries(&name, &line, entries, value))?;
        let mut node = value.clone();
        node.kind = YamlNodeKind::Map(Arc::from(rest));
        Some((name, place, node))
    }
}

/// Modules whose line is a command, in which `a=b` is no option.
fn takes_command(module: &str) -> bool {
    let name = module.rsplit('.').next().unwrap_or(module);
    matches!(name, "command" | "shell" | "raw" | "script")
}

/// The arguments of `action: {module: copy src=a, dest: b, args: …}`: those of `args` win, then those of the line.
fn action_entries(
    module: &str,
    line: &str,
    entries: &[(YamlNode, YamlNode)],
    node: &YamlNode,
) -> Result<Vec<(YamlNode, YamlNode)>, Diagnostic> {
    let word = |text: String| {
        let mut word = node.clone();
        word.kind = YamlNodeKind::Str(Arc::from(text));
        word
    };
    let of_line = |line: &str, command: bool| {
        let found = split_line(module, line, command, node)?;
        let free = found.free.map(|free| ("_raw_params".to_owned(), free));
        let pairs = found.options.into_iter().chain(free);
        let pairs = pairs.map(|(name, value)| (word(name), word(value)));
        Ok::<Vec<_>, Diagnostic>(pairs.collect())
    };
    let mut all = entries.to_vec();
    all.retain(|(key, _)| !matches!(key.as_str(), Some("module" | "args")));
    all.extend(of_line(line, takes_command(module))?);
    if let Some(more) = node.get("args") {
        match more.as_str() {
            Some(line) => all.extend(of_line(line, false)?),
            None => all.extend_from_slice(more.as_map().unwrap_or_default()),
        }
    }
    Ok(all)
}

/// True where the playbook goes on when the task fails: wrong arguments are then such a failure, as in Ansible.
fn expects_failure(draft: &TaskDraft, cx: &TaskContext) -> bool {
    let ignored = |var: &InventoryVar| var.value.to_json() != serde_json::Value::Bool(false);
    let own = draft.keywords.set.iter();
    let own = own.filter(|(keyword, _)| *keyword == InheritedKeyword::IgnoreErrors);
    !draft.failed_when.is_empty()
        || own.map(|(_, var)| var).any(ignored)
        || cx
            .frame
            .get(InheritedKeyword::IgnoreErrors)
            .is_some_and(ignored)
        || cx.frame.chain().any(|frame| frame.rescued)
}

/// Arguments of a task: those of the module's line or mapping, over those of `args:`.
fn arguments(
    spec: &ModuleSpec,
    value: &YamlNode,
    extra: Option<&YamlNode>,
    places: &mut HashMap<String, SourceLocation>,
) -> Result<TaskArgs, Diagnostic> {
    let mut args = TaskArgs::default();
    match extra.map(|node| (&node.kind, node)) {
        None | Some((YamlNodeKind::Null, _)) => {}
        Some((YamlNodeKind::Map(entries), _)) => insert(spec, &mut args, entries, places)?,
        Some((YamlNodeKind::Str(text), node)) if text.trim_start().starts_with("{{") => {
            args.whole = Some(var(node)?);
        }
        Some((_, node)) => {
            return Err(Diagnostic::new(format!(
                "`args:` must be a mapping, this is {}",
                node.describe()
            ))
            .at(&node.place));
        }
    }
    match &value.kind {
        YamlNodeKind::Null => {}
        YamlNodeKind::Map(entries) => insert(spec, &mut args, entries, places)?,
        YamlNodeKind::Str(line) => line_arguments(spec, line, value, &mut args, places)?,
        // A number or a word that YAML reads as something else: a command like `command: true`.
        YamlNodeKind::Bool(_)
        | YamlNodeKind::Int(_)
        | YamlNodeKind::Float(_)
        | YamlNodeKind::BigInt(_)
            if spec.free_form =>
        {
            let given = value.value()?;
            args.free_form = Some(InventoryVar {
                value: text(&given.to_text(), &value.place),
                place: value.place.clone(),
            });
        }
        _ => {
            return Err(Diagnostic::new(format!(
                "arguments of `{}` must be a mapping or a string, this is {}",
                spec.name,
                value.describe()
            ))
            .at(&value.place));
        }
    }
    if spec.free_form
        && let Some(raw) = args.map.shift_remove("_raw_params")
    {
        args.free_form.get_or_insert(raw);
    }
    Ok(args)
}

fn insert(
    spec: &ModuleSpec,
    args: &mut TaskArgs,
    entries: &[(YamlNode, YamlNode)],
    places: &mut HashMap<String, SourceLocation>,
) -> Result<(), Diagnostic> {
    for (key, value) in entries {
        let name = keyword_values::name(key)?;
        places.insert(name.clone(), key.place.clone());
        if name == "apply" && matches!(spec.name, "include_tasks" | "include_role") {
            args.apply = Some(value.clone());
        } else {
            args.map.insert(name, var(value)?);
        }
    }
    Ok(())
}

fn split_line(
    module: &str,
    line: &str,
    command: bool,
    node: &YamlNode,
) -> Result<inline_args::InlineArgs, Diagnostic> {
    inline_args::split(line, command).map_err(|what| {
        Diagnostic::new(format!(
            "the inline arguments of `{module}` can't be parsed: {what}"
        ))
        .words("failed at splitting arguments, either an unbalanced jinja2 block or quotes")
        .at(&node.place)
        .hint("Write the arguments as a mapping below the module, or quote the whole line.")
    })
}

fn line_arguments(
    spec: &ModuleSpec,
    line: &str,
    node: &YamlNode,
    args: &mut TaskArgs,
    places: &mut HashMap<String, SourceLocation>,
) -> Result<(), Diagnostic> {
    let found = split_line(spec.name, line, takes_command(spec.name), node)?;
    for (name, value) in found.options {
        places.insert(name.clone(), node.place.clone());
        args.map.insert(
            name,
            InventoryVar {
                value: text(&value, &node.place),
                place: node.place.clone(),
            },
        );
    }
    if let Some(mut free) = found.free {
        // White space around a command is part of its result. Around a name it would be a mistake.
        if !matches!(spec.name, "command" | "shell") {
            free = free.trim().to_owned();
        }
        let is_whole = spec.name == "add_host" && free.contains("{{");
        if is_whole || !spec.free_form && !modules::takes_any_line(spec.name) {
            // Told when the task runs: a dictionary of arguments, or what can't be understood.
            if free.contains("{{") || free.contains("{%") {
                args.whole = Some(InventoryVar {
                    value: text(&free, &node.place),
                    place: node.place.clone(),
                });
                return Ok(());
            }
            let hint = match spec.args.first() {
                Some(first) => format!(
                    "Write `{}: {}={free}` or a mapping below the module.",
                    spec.name, first.name
                ),
                None => format!("`{}` takes no arguments.", spec.name),
            };
            return Err(
                Diagnostic::new(format!("`{free}` is not an argument of `{}`", spec.name)).words(format!("this task '{}' has extra params, which is only allowed in the following modules: add_host, command, group_by, import_role, import_tasks, include_role, include_tasks, include_vars, meta, raw, script, set_fact, shell", spec.name))
                    .at(&node.place)
                    .hint(hint),
            );
        }
        args.free_form = Some(InventoryVar {
            value: text(&free, &node.place),
            place: node.place.clone(),
        });
    }
    Ok(())
}

/// Checks arguments as far as they are known without templates.
fn check(
    spec: &'static ModuleSpec,
    args: &TaskArgs,
    defaults: Option<IndexMap<String, Value>>,
    places: &HashMap<String, SourceLocation>,
    whole: &SourceLocation,
) -> Result<(), Diagnostic> {
    let (None, Some(defaults)) = (&args.whole, defaults) else {
        return Ok(());
    };
    let defaults = defaults.iter();
    let mut map: Map<_, _> = defaults
        .map(|(name, value)| (name.clone(), value.to_json()))
        .collect();
    let own = args
        .map
        .iter()
        .map(|(name, var)| (name.clone(), var.value.to_json()));
    map.extend(own);
    if let Some(free) = &args.free_form {
        map.insert("_raw_params".to_owned(), free.value.to_json());
    }
    let place = |name: &str| places.get(name).unwrap_or(whole).clone();
    modules::check(spec, &map, &place, whole)
}
