//! One play on one batch of hosts, by the linear strategy: every host is through with a task before the next begins.

use super::argv_safety::is_plain;
use super::host_states::{HostFailure, HostState, HostStates};
use super::host_task::HostTask;
use super::keywords::{RenderedKeywords, as_text, number, render};
use super::profile::HostActivity;
use super::run::{PlaybookRun, StopReason};
use super::run_state::lock;
use super::task_result::{DynamicInclude, HostTaskResult, TaskEffect, TaskResult};
use super::task_variables::TaskVariables;
use futures::future::BoxFuture;
use indexmap::IndexMap;
use kopsrun_journal::RunEvent;
use kopsrun_language::inventory::HostName;
use kopsrun_language::playbook::{
    InheritedKeyword, Play, PlayStrategy, Role, Task, TaskListItem, VariableLayers,
};
use kopsrun_language::source_location::Diagnostic;
use kopsrun_language::value::{Key, Value};
use std::cell::LazyCell;
use std::collections::{HashMap, HashSet};
use std::path::PathBuf;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex, PoisonError, RwLock};
use std::task::Poll;
use std::time::{Duration, Instant};
use tokio::sync::Semaphore;

/// A play that runs on a batch of its hosts.
pub(super) struct PlayBatch {
    pub run: Arc<PlaybookRun>,
    pub play: Arc<Play>,
    /// Directory of the playbook.
    pub dir: PathBuf,
    pub name: Arc<str>,
    /// `hosts:` of the play, rendered.
    pub pattern: String,
    /// The hosts of this batch, in the order of the play.
    pub hosts: Vec<HostName>,
    /// All hosts of the play, and those that it adds.
    pub all: RwLock<Vec<HostName>>,
    pub roster: HostStates,
    /// In the order of definition; roles that are included add theirs.
    pub handlers: RwLock<Vec<Arc<Task>>>,
    pub notified: Mutex<HashMap<u64, HashSet<HostName>>>,
    /// Names that were notified by host; which handlers they mean is found out when handlers run.
    pub notifications: Mutex<HashMap<HostName, Vec<String>>>,
    /// Hosts don't wait for each other: the task whose banner was told last.
    pub free: Option<Mutex<Option<u64>>>,
    roles: RwLock<Arc<[Arc<Role>]>>,
    /// Roles that tasks included, in order, public or not.
    pub(super) included: Mutex<Vec<Arc<Role>>>,
    /// Roles that have run, by identity and host.
    pub(super) completed: Mutex<HashSet<(String, HostName)>>,
    /// Tasks of a role that ran on a host: only then has the role run.
    pub(super) touched: Mutex<HashSet<(String, HostName)>>,
    /// `vars_files` by host.
    pub files: Mutex<HashMap<HostName, VariableLayers>>,
    pub force_handlers: bool,
    pub max_fail: Option<f64>,
    /// Hosts that count for `max_fail` and get no later play, as in Ansible: those that failed with no section left to run, and
    /// those that failed because another host did or an include is missing, even if a rescue takes over.
    pub(super) lost: Mutex<HashSet<HostName>>,
    /// `max_fail` is passed: only open sections still run.
    pub(super) over_limit: AtomicBool,
    throttles: Mutex<HashMap<u64, Arc<Semaphore>>>,
    chosen: Mutex<HashMap<u64, bool>>,
    /// Hosts whose failure `meta: clear_host_errors` took back in an `always` section.
    pub(super) cleared: Mutex<HashSet<HostName>>,
}

/// What holds for the tasks of a list.
#[derive(Clone, Copy, Default)]
pub(super) struct TaskSection {
    /// A rescue section around takes over when one fails.
    pub rescuable: bool,
    /// An always section around runs whatever happens.
    pub always: bool,
    /// These are the tasks of a rescue section.
    pub in_rescue: bool,
}

impl PlayBatch {
    pub(super) fn new(
        run: &Arc<PlaybookRun>,
        play: &Arc<Play>,
        name: &str,
        hosts: Vec<HostName>,
        all: Vec<HostName>,
    ) -> Self {
        run.recap.apply_late_failures();
        let roster = HostStates::new(&hosts);
        for host in &hosts {
            if run.recap.is_lost(host) {
                roster.set(host, HostState::Unreachable);
            } else if run.recap.has_failed(host) {
                roster.set(host, HostState::Failed(HostFailure::default()));
            }
        }
        Self {
            run: Arc::clone(run),
            play: Arc::clone(play),
            dir: play.dir(),
            name: Arc::from(name),
            pattern: String::new(),
            hosts,
            all: RwLock::new(all),
            roster,
            handlers: RwLock::new(play.handlers.clone()),
            notified: Mutex::default(),
            notifications: Mutex::default(),
            free: (play.strategy != PlayStrategy::Linear).then(Mutex::default),
            roles: RwLock::new(play.public_roles()),
            included: Mutex::default(),
            completed: Mutex::default(),
            touched: Mutex::default(),
            files: Mutex::default(),
            force_handlers: run.request.force_handlers,
            max_fail: None,
            lost: Mutex::default(),
            over_limit: AtomicBool::new(false),
            throttles: Mutex::default(),
            chosen: Mutex::default(),
            cleared: Mutex::default(),
        }
    }

    /// Roles that the play sees the variables of.
    pub(super) fn roles(&self) -> Arc<[Arc<Role>]> {
        Arc::clone(&self.roles.read().unwrap_or_else(PoisonError::into_inner))
    }

    /// An include made a role public.
    pub(super) fn add_role(&self, role: &Arc<Role>) {
        let mut roles = self.roles.write().unwrap_or_else(PoisonError::into_inner);
        if !roles.iter().any(|known| known.identity == role.identity) {
            *roles = roles.iter().chain([role]).cloned().collect();
        }
    }

    /// Tasks and blocks, in order, on those of the hosts that are active.
    pub(super) fn items<'a>(
        self: &'a Arc<Self>,
        items: &'a [TaskListItem],
        hosts: &'a [HostName],
        section: TaskSection,
    ) -> BoxFuture<'a, Result<(), StopReason>> {
        Box::pin(async move {
            for item in items {
                let active = self.roster.active(hosts);
                match item {
                    TaskListItem::RoleEnd(role) => self.role_end(role, hosts),
                    _ if active.is_empty() => {}
                    TaskListItem::Task(task) => self.task(task, &active, section).await?,
                    TaskListItem::Block(block) => self.block(block, &active, section).await?,
                }
            }
            Ok(())
        })
    }

    /// Whether tags let any task of a section run. Without one the section isn't there, as in Ansible.
    pub(super) fn has_chosen(
        self: &Arc<Self>,
        items: &[TaskListItem],
        hosts: &[HostName],
    ) -> Result<bool, StopReason> {
        for item in items {
            let chosen = match item {
                TaskListItem::RoleEnd(_) => false,
                TaskListItem::Task(task) => self.is_chosen(task, hosts)?,
                TaskListItem::Block(block) => {
                    self.has_chosen(&block.tasks, hosts)?
                        || self.has_chosen(&block.rescue, hosts)?
                        || self.has_chosen(&block.always, hosts)?
                }
            };
            if chosen {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Whether tags let the task run.
    fn is_chosen(self: &Arc<Self>, task: &Task, hosts: &[HostName]) -> Result<bool, StopReason> {
        if task.handler {
            return Ok(true);
        }
        if let Some(chosen) = lock(&self.chosen).get(&task.id) {
            return Ok(*chosen);
        }
        let Some(first) = hosts.first() else {
            return Ok(false);
        };
        // Few tags are templates.
        let templar = LazyCell::new(|| self.templar(&self.view(Some(task)), first));
        let tags = super::tags::collect_tags(&task.frame, |var| {
            if is_plain(&var.value) {
                Ok(var.value.clone())
            } else {
                render(&templar, var)
            }
        });
        let tags = tags.map_err(StopReason::Fault)?;
        let chosen = self.run.tags.choose(&tags);
        lock(&self.chosen).insert(task.id, chosen);
        Ok(chosen)
    }

    /// One task on all of the hosts.
    pub(super) async fn task(
        self: &Arc<Self>,
        task: &Arc<Task>,
        hosts: &[HostName],
        section: TaskSection,
    ) -> Result<(), StopReason> {
        if self.run.request.cancel.is_cancelled() {
            return Err(StopReason::Cancelled);
        }
        if let Some(fault) = lock(&self.run.broken).take() {
            return Err(StopReason::Fault(fault));
        }
        if !self.is_chosen(task, hosts)? {
            return Ok(());
        }
        let mut hosts = self.role_pending(task, hosts);
        let Some(first) = hosts.first().cloned() else {
            return Ok(());
        };
        self.run
            .read_host_vars(&hosts)
            .map_err(StopReason::Refused)?;
        let view = Arc::new(self.view(Some(task)));
        let templar = self.templar(&view, &first);
        let name = self.title(task, &templar);
        if !self.run.has_started(&name, task) {
            return Ok(());
        }
        if &*task.module == "meta" {
            return self.meta(task, &name, &hosts, &templar, section).await;
        }
        if self.free.is_none() && !self.run.confirm(task, &name).await? {
            return Ok(());
        }
        let keep = RenderedKeywords {
            frame: &task.frame,
            templar: &templar,
        };
        let bypass = super::actions::once_for_all(&task.module);
        let asked_once = keep
            .flag(InheritedKeyword::RunOnce)
            .map_err(StopReason::Fault)?
            .unwrap_or(false);
        let mut fatal = keep
            .flag(InheritedKeyword::AnyErrorsFatal)
            .unwrap_or(None)
            .unwrap_or(false);
        if self.free.is_some() {
            self.check_free(task, bypass, asked_once, fatal)?;
            fatal = false;
        }
        let shared = asked_once && self.free.is_none();
        let once = bypass || shared;
        let everyone = hosts.clone();
        if once {
            hosts.truncate(1);
        }
        if self.free.is_none() {
            let tell = self.run.request.tell;
            let check = keep.flag(InheritedKeyword::CheckMode).unwrap_or(None);
            let check = check.unwrap_or(self.run.request.check);
            self.run.sink.emit(task_started_event(
                task,
                &name,
                hosts.len(),
                check,
                tell.arguments,
            ));
        }
        let lenient = keep
            .flag(InheritedKeyword::IgnoreErrors)
            .unwrap_or(None)
            .unwrap_or(false);
        let width = keep
            .number(InheritedKeyword::Throttle)
            .map_err(StopReason::Fault)?;
        let throttle = width
            .filter(|width| *width >= 1.0)
            .map(|width| self.throttle(task, width as usize));
        let begun = Instant::now();
        let done = self
            .run_on_hosts(task, &view, &name, &hosts, throttle, section)
            .await?;
        if let Some(profile) = &self.run.request.profile {
            profile.banner(&name, hosts.len(), begun);
        }
        // As in Ansible, `ignore_unreachable` doesn't excuse a host here.
        let host_is_off = self.run.request.host_is_off;
        let bad = done.iter().any(|one| {
            one.done.unreachable && !host_is_off || one.done.is_failed() && !one.ignored
        });
        let failed = done.iter().filter(|one| one.done.is_failed());
        let failed: Vec<HostName> = failed.map(|one| one.host.clone()).collect();
        let sharers = self.roster.reachable(&self.hosts);
        let includes = self.take(task, &name, done, shared.then_some(&sharers), section)?;
        let at = if once { &everyone } else { &hosts };
        self.includes(task, includes, at, section, fatal && !lenient)
            .await?;
        if bad && (fatal || once) && !lenient {
            self.fail_others(&failed, shared && !failed.is_empty());
        }
        if self.free.is_some() {
            return Ok(());
        }
        self.check_percentage(section)
    }

    fn throttle(&self, task: &Task, width: usize) -> Arc<Semaphore> {
        Arc::clone(
            lock(&self.throttles)
                .entry(task.id)
                .or_insert_with(|| Arc::new(Semaphore::new(width))),
        )
    }

    /// The name that is shown; templates that can't be rendered are shown as they are.
    fn title(&self, task: &Task, templar: &kopsrun_language::template::Templar) -> Arc<str> {
        let Some(name) = &task.name else {
            return super::list::default_task_name(task);
        };
        let value = render(templar, name).unwrap_or_else(|_| name.value.clone());
        // A number is no name.
        match super::task_variables::text_of(&value) {
            Some(text) if !text.is_empty() => Arc::from(text.trim()),
            _ => super::list::default_task_name(task),
        }
    }

    /// Runs the task on the hosts at the same time, as many as forks and `throttle` allow.
    async fn run_on_hosts(
        self: &Arc<Self>,
        task: &Arc<Task>,
        view: &Arc<TaskVariables>,
        name: &Arc<str>,
        hosts: &[HostName],
        throttle: Option<Arc<Semaphore>>,
        section: TaskSection,
    ) -> Result<Vec<HostTaskResult>, StopReason> {
        let mut running = tokio::task::JoinSet::new();
        for (index, host) in hosts.iter().enumerate() {
            let attempt = HostTask {
                batch: Arc::clone(self),
                task: Arc::clone(task),
                view: Arc::clone(view),
                host: host.clone(),
                name: Arc::clone(name),
                rescuable: section.rescuable,
                turn: Mutex::default(),
            };
            let (forks, throttle) = (Arc::clone(&self.run.forks), throttle.clone());
            let (profile, asked) = (self.run.request.profile.clone(), Instant::now());
            let mut turn = Box::pin(async move {
                let narrow = match throttle {
                    Some(throttle) => throttle.acquire_owned().await.ok(),
                    None => None,
                };
                (narrow, forks.acquire_owned().await.ok())
            });
            // Asked once in this order, hosts get their turns in it.
            let early = futures::poll!(turn.as_mut());
            running.spawn(async move {
                let _turn = match early {
                    Poll::Ready(taken) => taken,
                    Poll::Pending => turn.await,
                };
                let Some(profile) = profile else {
                    return (index, attempt.run().await);
                };
                let (host, name) = (attempt.host.clone(), Arc::clone(&attempt.name));
                profile.note(HostActivity::Queue, &host, &name, asked, Duration::ZERO);
                let begun = Instant::now();
                let done = attempt.run().await;
                profile.note(HostActivity::Task, &host, &name, begun, Duration::ZERO);
                (index, done)
            });
        }
        let mut found: Vec<Option<HostTaskResult>> = hosts.iter().map(|_| None).collect();
        loop {
            let next = tokio::select! {
                next = running.join_next() => next,
                () = self.run.request.cancel.cancelled() => {
                    // Dropping the set ends what runs on the hosts.
                    running.shutdown().await;
                    return Err(StopReason::Cancelled);
                }
            };
            match next {
                None => return Ok(found.into_iter().flatten().collect()),
                Some(Ok((index, done))) => found[index] = Some(done),
                Some(Err(error)) => {
                    return Err(StopReason::Fault(
                        Diagnostic::new(format!("internal error while running the task: {error}"))
                            .at(&task.place)
                            .hint(
                                "This is a bug in kopsrun: please report it with the run record.",
                            ),
                    ));
                }
            }
        }
    }

    /// Takes over what the hosts' results change, counts them, and returns the includes that they want.
    fn take(
        self: &Arc<Self>,
        task: &Arc<Task>,
        name: &Arc<str>,
        done: Vec<HostTaskResult>,
        everyone: Option<&Vec<HostName>>,
        section: TaskSection,
    ) -> Result<Vec<(HostName, DynamicInclude)>, StopReason> {
        let mut includes = Vec::new();
        for one in done {
            let HostTaskResult {
                host,
                done,
                effects,
                ignored,
                stays,
                ..
            } = one;
            self.run.stats.take(&done.result, &host);
            let alone = [host.clone()];
            let receivers: &[HostName] = everyone.map_or(&alone, Vec::as_slice);
            let mut includes_something = false;
            for (to, effect) in effects {
                match effect {
                    TaskEffect::Include(include) => {
                        includes_something = true;
                        includes.push((host.clone(), include.copy()));
                    }
                    other => {
                        let targets = to.as_ref().map_or(receivers, std::slice::from_ref);
                        self.note_origin(&other, task, section);
                        self.apply(other, targets, &host)
                            .map_err(|fault| StopReason::Fault(fault.at(&task.place)))?;
                    }
                }
            }
            if let Some(register) = &task.register {
                lock(&self.run.store.origins).add_result(register);
                let value = super::invocation::without_invocation(done.to_value());
                for receiver in receivers {
                    self.run
                        .store
                        .learned_vars(receiver)
                        .set(register, value.clone());
                }
            }
            self.notify(task, &done, &host)?;
            self.touch(task, &host, &done);
            self.record_host_result(
                task,
                name,
                &host,
                &done,
                (ignored, stays, includes_something),
                section,
            );
        }
        Ok(includes)
    }

    fn apply(
        &self,
        effect: TaskEffect,
        hosts: &[HostName],
        own: &HostName,
    ) -> Result<(), Diagnostic> {
        match effect {
            TaskEffect::Facts(facts) => {
                for host in hosts {
                    self.run.store.learned_vars(host).add_facts(facts.clone());
                    self.run.save_facts(host);
                }
            }
            TaskEffect::Set(vars) => {
                for host in hosts {
                    let learned = self.run.store.learned_vars(host);
                    for (name, value) in &vars {
                        learned.set(name, value.clone());
                    }
                }
            }
            TaskEffect::Included { vars, is_data } => {
                for host in hosts {
                    let learned = self.run.store.learned_vars(host);
                    for (name, value) in &vars {
                        let merge = self.run.request.merge_hashes;
                        learned.include(name, value, merge, is_data);
                    }
                }
            }
            TaskEffect::GroupBy { group, parents, .. } => {
                let store = &self.run.store;
                store.group_by(&group, &parents, own)?;
                for other in self.run.other_members(&group, own) {
                    store.group_by(&group, &parents, &other)?;
                }
            }
            TaskEffect::Include(_) => {}
        }
        Ok(())
    }

    /// Where the result leaves the host, and what the recap counts.
    fn record_host_result(
        &self,
        task: &Task,
        name: &Arc<str>,
        host: &HostName,
        done: &TaskResult,
        (ignored, stays, includes): (bool, bool, bool),
        section: TaskSection,
    ) {
        let recap = &self.run.recap;
        if done.unreachable {
            if stays {
                recap.count(host, |counts| {
                    counts.ok += 1;
                    counts.ignored += 1;
                });
            } else {
                recap.count(host, |counts| counts.unreachable += 1);
                recap.mark_unreachable(host);
                self.roster.set(host, HostState::Unreachable);
            }
            return;
        }
        if done.is_failed() {
            if ignored {
                recap.count(host, |counts| {
                    counts.ok += 1;
                    counts.ignored += 1;
                    counts.changed += u32::from(done.is_changed());
                });
                return;
            }
            recap.count(host, |counts| {
                if section.rescuable {
                    counts.rescued += 1;
                } else {
                    counts.failed += 1;
                }
            });
            if !section.rescuable {
                recap.fail(host);
                self.count_failure(host, section);
            }
            self.roster.set(
                host,
                HostState::Failed(HostFailure {
                    task: Some(describe_failed_task(
                        task,
                        task.name.as_ref().map_or("", |_| name),
                    )),
                    result: Some(done.to_value()),
                    shared: false,
                }),
            );
            return;
        }
        recap.count(host, |counts| {
            if done.is_skipped() {
                counts.skipped += 1;
            } else if !includes {
                counts.ok += 1;
                counts.changed += u32::from(done.is_changed());
            }
        });
    }
}

/// The event that a task begins.
pub(super) fn task_started_event(
    task: &Task,
    name: &str,
    hosts: usize,
    check: bool,
    arguments: bool,
) -> RunEvent {
    // The role of an `include_role` without a name is in the name that it gets.
    let role = task
        .frame
        .role()
        .filter(|_| &*task.module != "include_role");
    RunEvent::TaskStarted {
        name: name.to_owned(),
        module: Some(task.module.to_string()),
        action: (task.action != task.module).then(|| task.action.to_string()),
        role: role.map(|role| role.name.to_string()),
        handler: task.handler,
        check,
        arguments: (arguments && task.frame.get(InheritedKeyword::NoLog).is_none())
            .then(|| as_written(task)),
        hosts,
        place: Some(absolute(&task.place)),
    }
}

/// The arguments of a task, `name=value` with commas between.
fn as_written(task: &Task) -> String {
    let line = task.args.free_form.as_ref();
    let line = line.map(|line| format!("_raw_params={}", as_text(&line.value)));
    let map = task.args.map.iter();
    let map = map.map(|(name, var)| format!("{name}={}", as_text(&var.value)));
    line.into_iter().chain(map).collect::<Vec<_>>().join(", ")
}

/// A place, the same from every directory.
pub(super) fn absolute(place: &kopsrun_language::source_location::SourceLocation) -> String {
    let file = std::path::absolute(&place.file).unwrap_or_else(|_| place.file.to_path_buf());
    kopsrun_language::source_location::SourceLocation {
        file: Arc::from(file),
        ..place.clone()
    }
    .to_string()
}

/// `ansible_failed_task`.
fn describe_failed_task(task: &Task, name: &str) -> Value {
    let mut args: IndexMap<Key, Value> = task
        .args
        .map
        .iter()
        .map(|(name, var)| (Key(Value::from(name.as_str())), var.value.clone()))
        .collect();
    if let Some(line) = &task.args.free_form {
        args.insert(Key(Value::from("_raw_params")), line.value.clone());
    }
    let entries = [
        ("name", Value::from(name)),
        ("action", Value::from(&*task.action)),
        ("args", Value::dict(args)),
        ("place", Value::from(&*task.place.to_string())),
    ];
    Value::dict(
        entries
            .into_iter()
            .map(|(name, value)| (Key(Value::from(name)), value))
            .collect(),
    )
}

/// A play's own setting, rendered, as a number.
pub(super) fn percentage(value: &Value) -> Option<f64> {
    match value {
        Value::Str(text) => text.text.trim().trim_end_matches('%').trim().parse().ok(),
        other => number(other),
    }
}
