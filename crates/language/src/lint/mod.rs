//! What a playbook may do and had better not: findings under the names that ansible-lint gives them, so that its comments
//! (`# noqa: RULE`) count here too.

mod commands;
mod noqa;
mod rules;
mod unused;

pub use rules::{LintLevel, LintRule, RULES};

use super::playbook::{
    Block, IncludedContent, InheritanceFrame, Play, PlaybookLoader, RoleCall, Task, TaskListItem,
    find_tasks,
};
use super::source_location::{Diagnostic, SourceLocation};
use noqa::NoqaComments;
use rules::{SYNTAX, UNSUPPORTED, UNUSED};
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// One remark about one place.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LintFinding {
    pub rule: &'static LintRule,
    /// What is the matter there.
    pub message: String,
    pub place: Option<SourceLocation>,
    pub hints: Vec<String>,
}

impl LintFinding {
    fn from_diagnostic(rule: &'static LintRule, fault: Diagnostic) -> Self {
        Self {
            rule,
            message: fault.message,
            place: fault.place,
            hints: fault.hints,
        }
    }
}

/// Reads a playbook and all that it imports or includes by name. Findings come in the order of files and lines.
pub fn lint_playbook(loader: &PlaybookLoader, path: &Path) -> Vec<LintFinding> {
    let playbook = match loader.playbook(path) {
        Ok(playbook) => playbook,
        Err(faults) => {
            let faults = faults.into_iter();
            return faults
                .map(|fault| LintFinding::from_diagnostic(&SYNTAX, fault))
                .collect();
        }
    };
    let mut look = LintContext {
        loader,
        dir: playbook.dir.clone(),
        seen: BTreeSet::new(),
        roles: BTreeSet::new(),
        findings: Vec::new(),
        defined: unused::DefinedNames::default(),
    };
    for warning in playbook.warnings.into_iter().filter(|w| w.unsupported) {
        look.findings
            .push(LintFinding::from_diagnostic(&UNSUPPORTED, warning));
    }
    playbook.plays.iter().for_each(|play| look.play(play));
    let unused = look.defined.find_unused(&look.dir, &look.roles);
    let unused = unused
        .into_iter()
        .map(|fault| LintFinding::from_diagnostic(&UNUSED, fault));
    look.findings.extend(unused);
    filter_and_sort(look.findings)
}

/// Without what comments silence, and each once: a role may be used twenty times.
fn filter_and_sort(mut findings: Vec<LintFinding>) -> Vec<LintFinding> {
    let mut silenced = NoqaComments::default();
    findings.retain(|finding| !silenced.silences_finding(finding));
    let place = |finding: &LintFinding| {
        let place = finding.place.clone();
        place.map(|place| (place.file, place.line, place.column))
    };
    findings.sort_by_cached_key(|finding| (place(finding), finding.rule.name));
    findings.dedup();
    findings
}

struct LintContext<'a> {
    loader: &'a PlaybookLoader,
    /// Of the playbook.
    dir: PathBuf,
    /// Files and roles that were included and looked at.
    seen: BTreeSet<PathBuf>,
    /// Directories of roles.
    roles: BTreeSet<PathBuf>,
    findings: Vec<LintFinding>,
    defined: unused::DefinedNames,
}

impl LintContext<'_> {
    fn play(&mut self, play: &Play) {
        self.frame(&play.frame);
        for items in [
            &play.pre_tasks,
            &play.role_tasks,
            &play.tasks,
            &play.post_tasks,
        ] {
            self.items(items);
        }
        play.handlers.iter().for_each(|handler| self.task(handler));
    }

    fn items(&mut self, items: &[TaskListItem]) {
        for item in items {
            match item {
                TaskListItem::Task(task) => self.task(task),
                TaskListItem::Block(block) => self.block(block),
                TaskListItem::RoleEnd(_) => {}
            }
        }
    }

    fn block(&mut self, block: &Block) {
        self.frame(&block.frame);
        for items in [&block.tasks, &block.rescue, &block.always] {
            self.items(items);
        }
    }

    fn task(&mut self, task: &Task) {
        self.frame(&task.frame);
        for rule in RULES {
            if let Some(message) = rule.check.and_then(|check| check(task)) {
                self.findings.push(LintFinding {
                    rule,
                    message,
                    place: Some(task.place.clone()),
                    hints: vec![rule.advice.to_owned()],
                });
            }
        }
        self.include(task);
    }

    /// Variables that are written here, and the role around.
    fn frame(&mut self, frame: &InheritanceFrame) {
        self.defined.add(&frame.keywords.vars);
        if let Some(role) = frame.role()
            && self.roles.insert(role.path.clone())
        {
            let layers = role.defaults.iter().chain(&role.vars);
            layers.for_each(|vars| self.defined.add(vars));
        }
    }

    /// What a dynamic include brings, where its name is written and no template. One that isn't there may be made by
    /// then.
    fn include(&mut self, task: &Task) {
        let written = |names: &[&str]| {
            let named = names.iter().find_map(|name| task.args.get(name));
            let var = task.args.free_form.as_ref().or(named)?;
            let text = var.value.to_text();
            (!text.contains("{{")).then_some(text)
        };
        let outer = task.frame.parent.as_ref().unwrap_or(&task.frame);
        let inside = Arc::new(InheritanceFrame {
            parent: Some(Arc::clone(outer)),
            search: Arc::clone(&task.frame.search),
            includes: Arc::clone(&task.frame.includes),
            ..InheritanceFrame::empty()
        });
        let included = match &*task.module {
            "include_tasks" => written(&["file"]).and_then(|name| {
                let path = find_tasks(&name, &task.frame.search, &self.dir, task.handler).ok()?;
                let handler = task.handler;
                self.seen.insert(path.clone()).then(|| {
                    self.loader
                        .include_tasks(&path, &task.frame, &inside, &self.dir, handler)
                })
            }),
            "include_role" => written(&["name", "role"]).and_then(|name| {
                let from = task.args.get("tasks_from");
                let call = RoleCall {
                    name,
                    tasks_from: from.map(|from| from.value.to_text()),
                    unchecked: true,
                    ..RoleCall::default()
                };
                self.seen
                    .insert(PathBuf::from(format!("{call:?}")))
                    .then(|| {
                        let (place, dir) = (&task.place, &self.dir);
                        self.loader.include_role(&call, place, &inside, dir)
                    })
            }),
            _ => None,
        };
        match included {
            None => {}
            Some(Err(faults)) => {
                let faults = faults.into_iter();
                let found = faults.map(|fault| LintFinding::from_diagnostic(&SYNTAX, fault));
                self.findings.extend(found);
            }
            Some(Ok(IncludedContent { items, role, .. })) => {
                self.items(&items);
                let handlers = role.into_iter().flat_map(|role| role.handlers);
                handlers.for_each(|handler| self.task(&handler));
            }
        }
    }
}

#[cfg(test)]
mod tests;
