//! Dynamic includes: what hosts asked for is read once, and run together by those that asked for the same.

use super::batch::{PlayBatch, TaskSection};
use super::module_call::ModuleCall;
use super::run::StopReason;
use super::run_state::lock;
use super::task_result::{DynamicInclude, IncludeWhat, TaskEffect, TaskProblem, TaskResult};
use kopsrun_journal::{DelegateHost, ResultDetail, RunEvent, TaskStatus};
use kopsrun_language::inventory::{HostName, InventoryVar, InventoryVars};
use kopsrun_language::playbook::{
    IncludedContent, InheritanceFrame, Keywords, RoleCall, Task, TaskListItem,
};
use kopsrun_language::source_location::{Diagnostic, DiagnosticCause};
use std::path::PathBuf;
use std::sync::{Arc, PoisonError};

/// How often one file may be inside itself before it is a circle.
const DEPTH: usize = 64;

/// `include_tasks` and `include_role`, as far as one host is concerned.
pub(super) fn resolve_include(call: &ModuleCall<'_>) -> Result<TaskResult, TaskProblem> {
    let task = &call.attempt.task;
    let what = if &*task.module == "include_tasks" {
        let name = call.free.clone().or_else(|| call.text("file"));
        let name = name
            .filter(|name| !name.is_empty())
            .ok_or_else(|| call.fault("`include_tasks` needs a file"))?;
        // A file that isn't there is a failure that `ignore_errors` doesn't forgive: it is told when the include happens.
        match find(call, &name).and_then(|path| match call.own_file("file", &path) {
            Ok(()) => Ok(path),
            // It fails on this host only.
            Err(fault) => Err(fault.absent()),
        }) {
            Ok(path) => IncludeWhat::Tasks(path),
            Err(fault) => IncludeWhat::Missing(fault),
        }
    } else {
        for arg in [
            "name",
            "role",
            "tasks_from",
            "vars_from",
            "defaults_from",
            "handlers_from",
        ] {
            call.own_name(arg)?;
        }
        let name = call.text("name").or_else(|| call.text("role"));
        let validate = call.flag("rolespec_validate", true);
        IncludeWhat::Role(RoleCall {
            name: name.ok_or_else(|| call.fault("`include_role` needs the name of a role"))?,
            tasks_from: call.text("tasks_from"),
            vars_from: call.text("vars_from"),
            defaults_from: call.text("defaults_from"),
            handlers_from: call.text("handlers_from"),
            public: call.flag(
                "public",
                call.attempt.batch.run.request.private_role_vars == Some(false),
            ),
            allow_duplicates: Some(call.flag("allow_duplicates", true)),
            unchecked: !validate,
        })
    };
    let mut args = call.json_args();
    let file = args.shift_remove("_raw_params");
    let mut done = TaskResult::ok().with("changed", false);
    if &*task.module == "include_tasks" {
        let file = file.or_else(|| args.get("file").cloned());
        done = done.with("include", file.unwrap_or_default());
    }
    Ok(done
        .with("include_args", args)
        .effect(TaskEffect::Include(DynamicInclude {
            task: Arc::clone(task),
            what,
            locals: call.locals.clone(),
            label: None,
            hidden: call.attempt.is_no_log(call.templar),
        })))
}

fn find(call: &ModuleCall<'_>, name: &str) -> Result<PathBuf, Diagnostic> {
    let task = &call.attempt.task;
    let place = task
        .args
        .free_form
        .as_ref()
        .or_else(|| task.args.get("file"))
        .map_or(&task.place, |var| &var.place);
    kopsrun_language::playbook::find_tasks(
        name,
        &task.frame.search,
        &call.attempt.batch.dir,
        task.handler,
    )
    .map_err(|looked| kopsrun_language::playbook::missing_file(name, &looked, place))
}

impl DynamicInclude {
    pub(super) fn copy(&self) -> Self {
        Self {
            task: Arc::clone(&self.task),
            what: self.what.clone(),
            locals: self.locals.clone(),
            label: self.label.clone(),
            hidden: self.hidden,
        }
    }

    fn is_same(&self, other: &Self) -> bool {
        self.what.is_same(&other.what)
            && self.locals.len() == other.locals.len()
            && self.locals.iter().all(|(name, value)| {
                other
                    .locals
                    .get(name)
                    .is_some_and(|theirs| value.to_json() == theirs.to_json())
            })
    }
}

impl PlayBatch {
    /// Runs the includes that hosts asked for, in the order in which they were first asked for.
    pub(super) async fn includes(
        self: &Arc<Self>,
        task: &Arc<Task>,
        wanted: Vec<(HostName, DynamicInclude)>,
        hosts: &[HostName],
        section: TaskSection,
        fatal: bool,
    ) -> Result<(), StopReason> {
        let mut groups: Vec<(DynamicInclude, Vec<HostName>)> = Vec::new();
        // The first item of every host goes before the second of any, as in Ansible.
        for (host, include) in wanted {
            match groups
                .iter_mut()
                .find(|(known, members)| known.is_same(&include) && !members.contains(&host))
            {
                Some((_, members)) => members.push(host),
                None => groups.push((include, vec![host])),
            }
        }
        // All files are read, and told, before the first of their tasks.
        let (mut ready, mut broken) = (Vec::new(), Vec::new());
        for (include, members) in groups {
            let members: Vec<HostName> = hosts
                .iter()
                .filter(|host| members.contains(host))
                .cloned()
                .collect();
            match self.load(task, &include) {
                Ok(items) => {
                    for host in &members {
                        self.run.recap.count(host, |counts| counts.ok += 1);
                    }
                    self.run.sink.emit(included_event(&include, &members));
                    ready.push((items, members));
                }
                Err(faults) => {
                    let absent = |fault: &Diagnostic| fault.cause == DiagnosticCause::Absent;
                    if let Some(mistake) = faults.iter().find(|fault| !absent(fault)) {
                        return Err(StopReason::Refused(mistake.clone()));
                    }
                    self.include_failed(task, &faults, &members, section);
                    broken.extend(members);
                }
            }
        }
        if !broken.is_empty() && fatal {
            self.fail_others(&broken, false);
        }
        if !broken.is_empty() && self.free.is_none() {
            self.check_percentage(section)?;
        }
        for (items, members) in ready {
            let members = self.roster.active(&members);
            if !members.is_empty() {
                self.items(&items, &members, section).await?;
            }
        }
        Ok(())
    }

    /// The items of an include, with what they inherit.
    fn load(
        self: &Arc<Self>,
        task: &Arc<Task>,
        include: &DynamicInclude,
    ) -> Result<Vec<TaskListItem>, Vec<Diagnostic>> {
        let outer = task.frame.parent.as_ref().unwrap_or(&task.frame);
        let mut params = task.frame.keywords.vars.clone();
        for (name, value) in &include.locals {
            params.insert(
                name.clone(),
                InventoryVar {
                    value: value.clone(),
                    place: task.place.clone(),
                },
            );
        }
        let keywords = task
            .apply
            .as_ref()
            .map_or_else(Keywords::default, |apply| Keywords::clone(apply));
        let inside = |params: InventoryVars, includes: Arc<[PathBuf]>| {
            Arc::new(InheritanceFrame {
                keywords,
                params,
                parent: Some(Arc::clone(outer)),
                search: Arc::clone(&task.frame.search),
                includes,
                included_by: Some(Arc::clone(task)),
                ..InheritanceFrame::empty()
            })
        };
        let run = &self.run;
        match &include.what {
            IncludeWhat::Missing(fault) => Err(vec![fault.clone()]),
            IncludeWhat::Tasks(path) => {
                check_recursion(path, &task.frame, task)?;
                let inside = inside(params, Arc::clone(&task.frame.includes));
                let included = run.loader.include_tasks(
                    path,
                    &task.frame,
                    &inside,
                    &self.dir,
                    task.handler,
                )?;
                Ok(self.take_in(included))
            }
            IncludeWhat::Role(call) => {
                let (name, tasks_from) = (&call.name, &call.tasks_from);
                let step = PathBuf::from(format!(
                    "role {name}{}",
                    tasks_from
                        .as_ref()
                        .map(|from| format!(" ({from})"))
                        .unwrap_or_default()
                ));
                check_recursion(&step, &task.frame, task)?;
                let includes = task.frame.includes.iter().cloned().chain([step]).collect();
                let inside = inside(params, includes);
                let loaded = run
                    .loader
                    .include_role(call, &task.place, &inside, &self.dir)?;
                if let Some(role) = loaded.role.as_ref().filter(|_| call.public) {
                    self.add_role(&role.role);
                }
                Ok(self.take_in(loaded))
            }
        }
    }

    /// The play knows the handlers of an included role and of all that is imported on the way, and the variables of
    /// what is imported.
    fn take_in(self: &Arc<Self>, included: IncludedContent) -> Vec<TaskListItem> {
        for imported in included
            .imported
            .iter()
            .filter(|imported| imported.role.public)
        {
            self.add_role(&imported.role);
        }
        let mut handlers = self
            .handlers
            .write()
            .unwrap_or_else(PoisonError::into_inner);
        for loaded in included.imported.into_iter().chain(included.role) {
            lock(&self.included).push(Arc::clone(&loaded.role));
            // Also of a role that is known: the last definition counts, with the variables of its include.
            handlers.extend(loaded.handlers);
        }
        included.items
    }

    /// An include that can't be read fails on the hosts that asked for it.
    fn include_failed(
        &self,
        task: &Task,
        faults: &[Diagnostic],
        hosts: &[HostName],
        section: TaskSection,
    ) {
        let message = faults
            .iter()
            .map(|fault| fault.message.clone())
            .collect::<Vec<_>>()
            .join("; ");
        let words: Vec<&str> = faults.iter().map(Diagnostic::headline).collect();
        let words = words.join("; ");
        let first = faults.first();
        for host in hosts {
            self.run.sink.emit(RunEvent::HostResult {
                host: host.to_string(),
                task: task.name.as_ref().map_or_else(
                    || task.module.to_string(),
                    |name| super::keywords::as_text(&name.value),
                ),
                item: None,
                status: TaskStatus::Failed,
                message: Some(message.clone()),
                result: serde_json::json!({"reason": words}),
                diff: None,
                delegate: DelegateHost::default(),
                detail: ResultDetail::Normal,
                place: Some(
                    first
                        .and_then(|fault| fault.place.as_ref())
                        .unwrap_or(&task.place)
                        .to_string(),
                ),
                hints: first.map(|fault| fault.hints.clone()).unwrap_or_default(),
                duration: 0.0,
            });
            self.fail_one(host, section, &words);
        }
    }
}

/// The event that an include happens.
fn included_event(include: &DynamicInclude, hosts: &[HostName]) -> RunEvent {
    RunEvent::Included {
        path: match &include.what {
            IncludeWhat::Missing(_) => String::new(),
            IncludeWhat::Tasks(path) => {
                let nested = !include.task.frame.includes.is_empty();
                absolute(path, nested).display().to_string()
            }
            IncludeWhat::Role(role) => role.name.clone(),
        },
        hosts: hosts.iter().map(ToString::to_string).collect(),
        // As Ansible, which doesn't show what Python takes for nothing.
        item: if include.hidden {
            Some("(censored due to no_log)".to_owned())
        } else {
            include.label.clone()
        }
        .filter(|label| !matches!(label.as_str(), "" | "0" | "False" | "None" | "[]" | "{}")),
    }
}

/// A path from the root, without `.`; `..` stays where a file that was included names another, as Ansible shows it.
fn absolute(path: &std::path::Path, nested: bool) -> PathBuf {
    use std::path::Component;
    let whole = std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
    let mut clean = PathBuf::new();
    for part in whole.components() {
        match part {
            Component::ParentDir if !nested => {
                clean.pop();
            }
            Component::CurDir => {}
            part => clean.push(part),
        }
    }
    clean
}

/// A file inside itself for the nth time, with no end in sight.
fn check_recursion(
    step: &std::path::Path,
    frame: &InheritanceFrame,
    task: &Task,
) -> Result<(), Vec<Diagnostic>> {
    let real = step.canonicalize().unwrap_or_else(|_| step.to_owned());
    let times = frame
        .includes
        .iter()
        .filter(|known| **known == real)
        .count();
    if times < DEPTH {
        return Ok(());
    }
    let first = frame
        .includes
        .iter()
        .rposition(|known| *known == real)
        .unwrap_or(0);
    let chain: Vec<String> = frame.includes[first..]
        .iter()
        .chain([&real])
        .map(|step| step.display().to_string())
        .collect();
    Err(vec![
        Diagnostic::new(format!("circular include: {}", chain.join(" -> ")))
            .at(&task.place)
            .absent()
            .hint(format!(
                "It included itself {DEPTH} times. Add a condition that ends the recursion."
            )),
    ])
}
