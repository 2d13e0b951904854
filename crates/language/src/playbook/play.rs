//! Playbooks and plays.

use super::keyword_values::{self, list, text, var, word};
use super::keywords::{self, KeywordLevel};
use super::load::{LoadContext, directory};
use super::model::{
    InheritanceFrame, Keywords, LoadedRole, Play, PlayStrategy, Task, TaskListItem,
};
use super::task::TaskContext;
use crate::inventory::InventoryVar;
use crate::source_location::{Diagnostic, DiagnosticCause};
use crate::value::Value;
use crate::yaml::YamlNode;
use host::suggestions::nearest;
use std::path::Path;
use std::sync::Arc;

const STRATEGIES: &[&str] = &["linear", "free", "host_pinned"];
const ORDERS: &[&str] = &[
    "inventory",
    "reverse_inventory",
    "sorted",
    "reverse_sorted",
    "shuffle",
];

impl LoadContext<'_> {
    /// The plays of a file; `outer` is what the imports on the way here add to each of them.
    pub(super) fn playbook(&mut self, path: &Path, outer: &Keywords) -> Vec<Arc<Play>> {
        let real = path.canonicalize().unwrap_or_else(|_| path.to_owned());
        if self.playbooks.contains(&real) {
            let chain: Vec<String> = self
                .playbooks
                .iter()
                .skip_while(|step| **step != real)
                .chain([&real])
                .map(|step| step.display().to_string())
                .collect();
            self.faults.push(
                Diagnostic::new(format!("circular import_playbook: {}", chain.join(" -> ")))
                    .hint("A playbook can't import itself, not even through others."),
            );
            return Vec::new();
        }
        let Some(node) = self.node(path) else {
            return Vec::new();
        };
        self.add_plugins(&super::load::directory(path));
        self.playbooks.push(real);
        let plays = self.plays(&node, &Arc::from(path), outer);
        self.playbooks.pop();
        plays
    }

    pub(super) fn plays(
        &mut self,
        node: &YamlNode,
        file: &Arc<Path>,
        outer: &Keywords,
    ) -> Vec<Arc<Play>> {
        let Some(entries) = node.as_seq() else {
            let words = if node.is_null() {
                "Empty playbook, nothing to do"
            } else {
                "A playbook must be a list of plays"
            };
            self.faults.push(
                Diagnostic::new(format!(
                    "a playbook must be a list of plays, this is {}",
                    node.describe()
                ))
                .words(words)
                .at(&node.place)
                .hint("Start each play with `- hosts: …`."),
            );
            return Vec::new();
        };
        if entries.is_empty() {
            self.faults.push(
                Diagnostic::new("the playbook has no play")
                    .words("A playbook must contain at least one play")
                    .at(&node.place)
                    .hint("Start each play with `- hosts: …`."),
            );
        }
        let mut plays = Vec::new();
        for entry in entries {
            let import = ["import_playbook", "ansible.builtin.import_playbook"]
                .into_iter()
                .find_map(|name| entry.entry(name));
            if let Some((key, target)) = import {
                plays.extend(self.import_playbook(entry, key, target, file, outer));
            } else if let Some(play) = self.play(entry, file, outer) {
                plays.push(Arc::new(play));
            }
        }
        plays
    }

    fn import_playbook(
        &mut self,
        entry: &YamlNode,
        import: &YamlNode,
        target: &YamlNode,
        file: &Arc<Path>,
        outer: &Keywords,
    ) -> Vec<Arc<Play>> {
        let mut own = Keywords::default();
        for (key, value) in entry.as_map().unwrap_or_default() {
            if key.as_str() == import.as_str() {
                continue;
            }
            let Some((name, found)) = self.ok(word(key, KeywordLevel::ImportPlaybook)) else {
                continue;
            };
            match self.common(&mut own, value, &found) {
                Some(false) if name != "name" => {
                    self.faults.push(keywords::unknown(
                        &name,
                        KeywordLevel::ImportPlaybook,
                        &[],
                        &key.place,
                    ));
                }
                _ => {}
            }
        }
        let own_when = own.when.clone();
        // What stands further outside wins, and its conditions come first.
        let mut keywords = own;
        keywords.vars.extend(outer.vars.clone());
        keywords.when.splice(0..0, outer.when.iter().cloned());
        keywords.tags.splice(0..0, outer.tags.iter().cloned());
        let Some(target) = self.ok(var(target)) else {
            return Vec::new();
        };
        let frame = InheritanceFrame {
            keywords: keywords.clone(),
            ..InheritanceFrame::empty()
        };
        let Some(name) = self.static_text(&target, Some(&frame)) else {
            return Vec::new();
        };
        let path = directory(file).join(&name);
        let frame = InheritanceFrame {
            search: Arc::from([directory(file)]),
            ..InheritanceFrame::empty()
        };
        let path = match self.collection_playbook(&name, &frame) {
            Some(found) if !path.is_file() => found,
            _ => path,
        };
        if !path.is_file() {
            self.faults.push(
                Diagnostic::new(format!("the playbook `{name}` was not found"))
                    .words(crate::source_location::unreadable_words(&path))
                    .absent()
                    .at(&target.place)
                    .hint(format!("Paths tried: {}.", path.display())),
            );
            return Vec::new();
        }
        let before = self.faults.len();
        let mut plays = self.playbook(&path, &keywords);
        if !own_when.is_empty() {
            for play in &mut plays {
                Arc::make_mut(play).gather_when.clone_from(&own_when);
            }
        }
        for fault in &mut self.faults[before..] {
            if fault.place.is_none() {
                fault.place = Some(target.place.clone());
            }
        }
        plays
    }

    fn play(&mut self, node: &YamlNode, file: &Arc<Path>, outer: &Keywords) -> Option<Play> {
        let Some(entries) = node.as_map() else {
            self.faults.push(
                Diagnostic::new(format!(
                    "a play must be a mapping, this is {}",
                    node.describe()
                ))
                .words(
                    "playbook entries must be either valid plays or 'import_playbook' statements",
                )
                .at(&node.place)
                .hint("A play looks like `- hosts: all` with `tasks:` or `roles:` below."),
            );
            return None;
        };
        let Some(hosts) = node.get("hosts") else {
            self.faults.push(self.no_hosts(node));
            return None;
        };
        if let (Some((user, _)), Some(_)) = (node.entry("user"), node.entry("remote_user")) {
            self.faults.push(
                Diagnostic::new("the play has both `user` and `remote_user`")
                    .at(&user.place)
                    .hint("Remove `user`."),
            );
        }
        let patterns = self.ok(keyword_values::list(hosts))?;
        let hosts = self.ok(hosts_value(&patterns, hosts))?;
        let mut draft = PlayDraft::default();
        let mut keywords = Keywords::default();
        for (key, value) in entries {
            let Some((name, found)) = self.ok(word(key, KeywordLevel::Play)) else {
                continue;
            };
            if self.common(&mut keywords, value, &found) != Some(false) {
                continue;
            }
            if matches!(name.as_str(), "name" | "fact_path") {
                let text = keyword_values::one_text(value, &name);
                self.ok(text);
            }
            let known = draft.set(&name, value);
            if self.ok(known) == Some(false) {
                self.faults.push(keywords::unknown(
                    &name,
                    KeywordLevel::Play,
                    &[],
                    &key.place,
                ));
            }
        }
        for (keyword, var) in &self.loader.settings.keywords {
            if !keywords.set.iter().any(|(known, _)| known == keyword) {
                keywords.set.push((*keyword, var.clone()));
            }
        }
        keywords.vars.extend(outer.vars.clone());
        keywords.tags.splice(0..0, outer.tags.iter().cloned());
        if let Some(collection) = super::collections::of_playbook(file) {
            keywords.collections.push(InventoryVar {
                value: text(&collection, &node.place),
                place: node.place.clone(),
            });
        }
        let frame = Arc::new(InheritanceFrame {
            keywords,
            search: Arc::from([directory(file)]),
            ..InheritanceFrame::empty()
        });
        self.check_frame(&frame);
        let strategy = self.check_choice(&draft.strategy, "strategy", STRATEGIES, &frame);
        self.check_choice(&draft.order, "order", ORDERS, &frame);
        draft.chosen = match strategy.as_deref() {
            Some("free") => PlayStrategy::Free,
            Some("host_pinned") => PlayStrategy::HostPinned,
            Some(_) => PlayStrategy::Linear,
            None => self.loader.settings.strategy,
        };
        draft.patterns = patterns;
        Some(self.body(node, file, hosts, draft, &frame, outer))
    }

    /// Roles, tasks and handlers of a play.
    fn body(
        &mut self,
        node: &YamlNode,
        file: &Arc<Path>,
        hosts: InventoryVar,
        draft: PlayDraft,
        frame: &Arc<InheritanceFrame>,
        outer: &Keywords,
    ) -> Play {
        // Conditions of an import hold for every task and role, not for the play's own handlers.
        let inner = if outer.when.is_empty() {
            Arc::clone(frame)
        } else {
            Arc::new(InheritanceFrame {
                keywords: Keywords {
                    when: outer.when.clone(),
                    ..Keywords::default()
                },
                parent: Some(Arc::clone(frame)),
                search: Arc::clone(&frame.search),
                ..InheritanceFrame::empty()
            })
        };
        let cx = TaskContext::of_file(&inner, file, false);
        self.imported.clear();
        let roles = self.play_roles(draft.roles.as_ref(), &inner);
        let pre_tasks = self.items_of(draft.pre_tasks.as_ref(), &cx);
        let tasks = self.items_of(draft.tasks.as_ref(), &cx);
        let post_tasks = self.items_of(draft.post_tasks.as_ref(), &cx);
        let own = self.items_of(
            draft.handlers.as_ref(),
            &TaskContext::of_file(frame, file, true),
        );
        let own = self.handlers(own);
        let role_tasks = roles
            .iter()
            .flat_map(|role| role.tasks.iter().cloned())
            .collect();
        let imported = std::mem::take(&mut self.imported);
        let of = |roles: &[LoadedRole]| -> Vec<Arc<Task>> {
            let handlers = roles.iter().flat_map(|role| role.handlers.iter());
            handlers.cloned().collect()
        };
        // Those of `roles:`, the play's own, those of imports.
        let handlers = [of(&roles), own, of(&imported)].concat();
        let all = roles.into_iter().chain(imported);
        Play {
            place: node.place.clone(),
            file: Arc::clone(file),
            name: draft.name.unwrap_or_else(|| hosts.clone()),
            hosts,
            patterns: draft.patterns,
            gather_facts: draft.gather_facts,
            gather_when: Vec::new(),
            gather_subset: draft.gather_subset,
            gather_timeout: draft.gather_timeout,
            fact_path: draft.fact_path,
            prompts: draft.prompts,
            vars_files: draft.vars_files,
            serial: draft.serial,
            order: draft.order,
            max_fail_percentage: draft.max_fail_percentage,
            force_handlers: draft.force_handlers,
            strategy: draft.chosen,
            frame: Arc::clone(frame),
            role_tasks,
            roles: all.map(|loaded| loaded.role).collect(),
            pre_tasks,
            tasks,
            post_tasks,
            handlers,
        }
    }

    fn items_of(&mut self, node: Option<&YamlNode>, cx: &TaskContext) -> Vec<TaskListItem> {
        node.map(|node| self.items(node, cx)).unwrap_or_default()
    }

    /// The handlers of a list. A block gives what it says to each of its own; it can't hold another, and its `rescue`
    /// and `always` are never run, as in Ansible.
    pub(super) fn handlers(&mut self, items: Vec<TaskListItem>) -> Vec<Arc<Task>> {
        let mut handlers = Vec::new();
        for item in items {
            match item {
                TaskListItem::Task(task) => handlers.push(task),
                TaskListItem::Block(block) => {
                    for inner in &block.tasks {
                        match inner {
                            TaskListItem::Task(task) => handlers.push(Arc::clone(task)),
                            TaskListItem::Block(inner) => self.faults.push(
                                Diagnostic::new("a block of handlers can't contain another block")
                                    .at(&inner.place)
                                    .hint("Put its `when` and other keywords on the handlers."),
                            ),
                            TaskListItem::RoleEnd(_) => {}
                        }
                    }
                }
                TaskListItem::RoleEnd(_) => {}
            }
        }
        handlers
    }

    fn no_hosts(&self, node: &YamlNode) -> Diagnostic {
        let fault = Diagnostic::new("a play needs `hosts:`")
            .words("the field 'hosts' is required but was not set")
            .at(&node.place);
        let Some((key, _)) = node.as_map().and_then(|entries| entries.first()) else {
            return fault;
        };
        let name = key.as_str().unwrap_or_default();
        if !nearest(name, ["hosts"], 1).is_empty() || name == "host" {
            return fault.hint(format!("Did you mean `hosts` instead of `{name}`?"));
        }
        if node.get("name").is_some() || super::modules::is_module_name(name) {
            return fault.hint(
                "This looks like a task. A playbook is a list of plays; tasks go below a play's `tasks:`.",
            );
        }
        fault.hint("Say which hosts the play is for, as in `hosts: all`.")
    }

    fn check_choice(
        &mut self,
        given: &Option<InventoryVar>,
        keyword: &str,
        choices: &[&str],
        frame: &Arc<InheritanceFrame>,
    ) -> Option<String> {
        let given = given.as_ref()?;
        let name = self.static_text(given, Some(frame))?;
        let short = name.trim_start_matches("ansible.builtin.");
        // Those of mitogen are the same strategies by another way to the hosts.
        let short = short.strip_prefix("mitogen_").unwrap_or(short);
        if keyword == "strategy" && short == "debug" {
            self.faults.push(
                Diagnostic::new("the strategy `debug` is not supported")
                    .at(&given.place)
                    .hint("kopsrun has no interactive debugger. To see the arguments of a failed task: kopsrun runs show"),
            );
        } else if keyword == "strategy" && self.loader.settings.listing {
            // Ansible looks for the plugin when the play runs.
        } else if !choices.contains(&short) {
            let mut fault = Diagnostic::new(format!("`{name}` is not a {keyword}"))
                .words(match keyword {
                    "order" => format!("Invalid 'order' specified for inventory hosts: {name}"),
                    _ => format!("Invalid play {keyword} specified: {name}"),
                })
                .at(&given.place)
                .hint(format!("Known: {}.", choices.join(", ")));
            fault.cause = match keyword {
                "order" => DiagnosticCause::Choice,
                _ => DiagnosticCause::Absent,
            };
            self.faults.push(fault);
        }
        Some(short.to_owned())
    }
}

/// One pattern; a list is joined as Ansible does.
fn hosts_value(names: &[InventoryVar], node: &YamlNode) -> Result<InventoryVar, Diagnostic> {
    let blank = |name: &InventoryVar| match &name.value {
        Value::Str(text) => text.text.is_empty(),
        other => matches!(other, Value::None),
    };
    if names.is_empty() || names.iter().any(blank) {
        return Err(Diagnostic::new("`hosts:` is empty")
            .words("Hosts list cannot be empty. Please check your playbook")
            .at(&node.place)
            .hint("Say which hosts the play is for, as in `hosts: all`."));
    }
    if names.len() == 1
        && let Some(only) = names.first()
    {
        return Ok(only.clone());
    }
    let mut words = Vec::new();
    for name in names {
        let Value::Str(word) = &name.value else {
            return Err(
                Diagnostic::new("`hosts:` must be a pattern or a list of patterns").at(&name.place),
            );
        };
        words.push(word.text.to_string());
    }
    Ok(InventoryVar {
        value: text(&words.join(","), &node.place),
        place: node.place.clone(),
    })
}

/// Settings of one question of `vars_prompt`.
const PROMPT: &[&str] = &[
    "confirm",
    "default",
    "encrypt",
    "name",
    "private",
    "prompt",
    "salt",
    "salt_size",
    "unsafe",
];

/// The questions of `vars_prompt`: each a mapping with a name.
fn prompts(node: &YamlNode) -> Result<Vec<InventoryVar>, Diagnostic> {
    for question in node.as_seq().unwrap_or_default() {
        for (key, _) in question.as_map().unwrap_or_default() {
            let name = keyword_values::name(key)?;
            if !PROMPT.contains(&name.as_str()) {
                return Err(
                    Diagnostic::new(format!("`{name}` is not a setting of `vars_prompt`"))
                        .at(&key.place)
                        .hint(format!("Known: {}.", PROMPT.join(", "))),
                );
            }
        }
        if question.get("name").is_none() {
            return Err(Diagnostic::new("a `vars_prompt` entry needs a `name`").at(&question.place));
        }
    }
    list(node)
}

/// Fields of a play while it is read.
#[derive(Default)]
struct PlayDraft {
    patterns: Vec<InventoryVar>,
    name: Option<InventoryVar>,
    gather_facts: Option<InventoryVar>,
    gather_subset: Option<InventoryVar>,
    gather_timeout: Option<InventoryVar>,
    fact_path: Option<InventoryVar>,
    prompts: Vec<InventoryVar>,
    vars_files: Vec<InventoryVar>,
    serial: Option<InventoryVar>,
    order: Option<InventoryVar>,
    strategy: Option<InventoryVar>,
    chosen: PlayStrategy,
    max_fail_percentage: Option<InventoryVar>,
    force_handlers: Option<InventoryVar>,
    roles: Option<YamlNode>,
    pre_tasks: Option<YamlNode>,
    tasks: Option<YamlNode>,
    post_tasks: Option<YamlNode>,
    handlers: Option<YamlNode>,
}

impl PlayDraft {
    /// False when the word isn't a field of plays.
    fn set(&mut self, name: &str, value: &YamlNode) -> Result<bool, Diagnostic> {
        let field = match name {
            "hosts" => return Ok(true),
            "vars_files" => {
                self.vars_files = list(value)?;
                return Ok(true);
            }
            "vars_prompt" => {
                self.prompts = prompts(value)?;
                return Ok(true);
            }
            "roles" | "pre_tasks" | "tasks" | "post_tasks" | "handlers" => {
                let slot = match name {
                    "roles" => &mut self.roles,
                    "pre_tasks" => &mut self.pre_tasks,
                    "tasks" => &mut self.tasks,
                    "post_tasks" => &mut self.post_tasks,
                    _ => &mut self.handlers,
                };
                *slot = Some(value.clone());
                return Ok(true);
            }
            "name" => &mut self.name,
            "gather_facts" => &mut self.gather_facts,
            "gather_subset" => &mut self.gather_subset,
            "gather_timeout" => &mut self.gather_timeout,
            "fact_path" => &mut self.fact_path,
            "serial" => &mut self.serial,
            "order" => &mut self.order,
            "strategy" => &mut self.strategy,
            "max_fail_percentage" => &mut self.max_fail_percentage,
            "force_handlers" => &mut self.force_handlers,
            _ => return Ok(false),
        };
        if !value.is_null() {
            *field = Some(var(value)?);
        }
        Ok(true)
    }
}
