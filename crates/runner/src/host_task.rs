//! One task on one host: conditions, loop, retries, and what came of it.

use super::background;
use super::batch::PlayBatch;
use super::carried_vars::CarriedVars;
use super::keywords::{RenderedKeywords, as_text, condition, number, render};
use super::module_call::ModuleCall;
use super::pipelining::CallTurn;
use super::report::ItemReport;
use super::task_result::{HostTaskResult, TaskEffect, TaskProblem, TaskResult};
use super::task_variables::{TaskVariables, text_of};
use indexmap::IndexMap;
use kopsrun_journal::{ResultDetail, RunEvent};
use kopsrun_language::inventory::{HostName, InventoryVar};
use kopsrun_language::playbook::{InheritedKeyword, Task};
use kopsrun_language::source_location::Diagnostic;
use kopsrun_language::template::Templar;
use kopsrun_language::value::{DynamicObject, Key, Value};
use serde_json::Value as Json;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

/// Retries of a task with `until` that doesn't say how many.
const RETRIES: u32 = 3;
/// Seconds between them.
const DELAY: f64 = 5.0;

/// A task that is about to run on a host.
pub(super) struct HostTask {
    pub batch: Arc<PlayBatch>,
    pub task: Arc<Task>,
    pub view: Arc<TaskVariables>,
    pub host: HostName,
    /// The task's name as it is shown.
    pub name: Arc<str>,
    /// A rescue section stands ready for a failure.
    pub rescuable: bool,
    /// Of a call that doesn't wait for the answers before it; taken when it is sent.
    pub turn: Mutex<Option<CallTurn>>,
}

impl HostTask {
    /// The same, for one call that has this turn.
    pub(super) fn with_turn(&self, turn: CallTurn) -> Self {
        Self {
            batch: Arc::clone(&self.batch),
            task: Arc::clone(&self.task),
            view: Arc::clone(&self.view),
            host: self.host.clone(),
            name: Arc::clone(&self.name),
            rescuable: self.rescuable,
            turn: Mutex::new(Some(turn)),
        }
    }

    /// Runs the task. Never fails as a whole: whatever happens is the host's result.
    pub(super) async fn run(self) -> HostTaskResult {
        let templar = self.batch.templar(&self.view, &self.host);
        let started = Instant::now();
        let request = &self.batch.run.request;
        if request.tell.starts {
            self.emit(RunEvent::HostStarted {
                host: self.host.to_string(),
                task: match self.task.frame.role() {
                    Some(role) => format!("{} : {}", role.name, self.name),
                    None => self.name.to_string(),
                },
                handler: self.task.handler,
            });
        }
        let mut host_done = HostTaskResult::for_host(&self.host);
        match &self.task.looping {
            None => {
                let done = self.run_with_retries(&templar, &IndexMap::new()).await;
                self.finish(&mut host_done, done, &templar, None, started);
            }
            Some(looping) => {
                Box::pin(self.over_items(looping, &templar, &mut host_done, started)).await;
            }
        }
        host_done
    }

    /// Takes over a result, decides whether a failure matters, and tells it.
    pub(super) fn finish(
        &self,
        host_done: &mut HostTaskResult,
        mut done: TaskResult,
        templar: &Templar,
        item: Option<String>,
        started: Instant,
    ) {
        let keep = RenderedKeywords {
            frame: &self.task.frame,
            templar,
        };
        if done.is_failed() {
            host_done.ignored = match keep.flag(InheritedKeyword::IgnoreErrors) {
                Ok(ignored) => ignored.unwrap_or(false),
                Err(fault) => {
                    done.fault.get_or_insert(fault);
                    false
                }
            };
        }
        if done.unreachable {
            host_done.stays = keep
                .flag(InheritedKeyword::IgnoreUnreachable)
                .ok()
                .flatten()
                == Some(true);
        }
        done.no_log |= self.is_no_log(templar);
        if let Some(shadow) = &self.batch.run.request.shadow {
            shadow.finish_step(self, &done);
        }
        // A loop notifies for all of its items when one of them changed something.
        let may_notify = done.is_changed() || item.is_some() && !done.is_skipped();
        if may_notify && !done.is_failed() && !done.unreachable {
            done.notify = self.notify(templar, &mut done.fault);
        }
        if let Some(fault) = done
            .notify
            .iter()
            .find_map(|name| self.batch.missing_handler(name, &self.task))
        {
            // The run ends here, before the result is told.
            self.batch.run.broken_file(fault);
            host_done.done = done;
            return;
        }
        if done.delegate.is_none() && !done.is_skipped() {
            let to = keep.text(InheritedKeyword::DelegateTo).ok().flatten();
            done.delegate.name = to.filter(|name| !name.is_empty());
        }
        if let (Some(to), None) = (&done.delegate.name, &done.delegate.address) {
            done.delegate.address = self.address(to);
        }
        let to = self.effect_host(templar, &done);
        for effect in done.effects.drain(..) {
            let host = match effect {
                TaskEffect::Facts(_) | TaskEffect::Set(_) | TaskEffect::Included { .. } => {
                    to.clone()
                }
                _ => None,
            };
            host_done.effects.push((host, effect));
        }
        ItemReport {
            attempt: self,
            item,
            duration: started.elapsed(),
            ignored: host_done.ignored,
            stays: host_done.stays,
            diff: keep
                .flag(InheritedKeyword::Diff)
                .ok()
                .flatten()
                .unwrap_or(self.batch.run.request.diff),
        }
        .report_item(&done);
        host_done.done = done;
    }

    /// True for `no_log`; what can't be decided is hidden.
    pub(super) fn is_no_log(&self, templar: &Templar) -> bool {
        let keep = RenderedKeywords {
            frame: &self.task.frame,
            templar,
        };
        let hidden = keep.flag(InheritedKeyword::NoLog);
        hidden.map_or(true, |hidden| hidden == Some(true))
    }

    /// The address of a host where it isn't its name.
    fn address(&self, host: &str) -> Option<String> {
        let vars = self.batch.run.store.vars(&HostName::from(host)).ok()?;
        let address = as_text(&vars.get("ansible_host")?.value);
        (address != host).then_some(address)
    }

    /// With `delegate_facts`, facts belong to the host that the task is delegated to.
    fn effect_host(&self, templar: &Templar, done: &TaskResult) -> Option<HostName> {
        let keep = RenderedKeywords {
            frame: &self.task.frame,
            templar,
        };
        match &done.delegate.name {
            Some(to) if keep.flag(InheritedKeyword::DelegateFacts).ok().flatten() == Some(true) => {
                Some(HostName::from(to.as_str()))
            }
            _ => None,
        }
    }

    fn notify(&self, templar: &Templar, problem: &mut Option<Diagnostic>) -> Vec<String> {
        let mut names = Vec::new();
        for var in self.task.frame.notify() {
            match render(templar, var) {
                Ok(Value::List(items)) => {
                    let items = items.read().map(|items| items.clone()).unwrap_or_default();
                    names.extend(items.iter().map(as_text));
                }
                Ok(value) => names.push(as_text(&value)),
                Err(fault) => {
                    problem.get_or_insert(fault);
                }
            }
        }
        names
    }

    /// The result when a condition is false.
    pub(super) fn skip(&self, templar: &Templar) -> Result<Option<TaskResult>, Diagnostic> {
        for when in self.task.frame.conditions() {
            let holds = condition(templar, when)?;
            if !holds {
                let done = TaskResult::skipped("Conditional result was False")
                    .with("false_condition", when.value.to_json());
                return Ok(Some(done));
            }
        }
        Ok(None)
    }

    /// One call, with retries. `locals` are the variables of the loop.
    pub(super) async fn run_with_retries(
        &self,
        templar: &Templar,
        locals: &IndexMap<String, Value>,
    ) -> TaskResult {
        let keep = RenderedKeywords {
            frame: &self.task.frame,
            templar,
        };
        // Once for all: a template may choose another host each time. One that can't be rendered is a fault only once
        // the condition holds.
        let to = keep
            .text(InheritedKeyword::DelegateTo)
            .map(|to| to.filter(|name| !name.is_empty()));
        // Without its variables, the other host would be reached with the wrong settings.
        let to = to.and_then(|to| {
            if let Some(name) = &to {
                self.batch.run.store.vars(&HostName::from(name.as_str()))?;
            }
            Ok(to)
        });
        let name = to.as_ref().ok().and_then(Option::as_deref);
        let templar = &match name {
            Some(name) => self.delegated_templar(templar, name),
            None => templar.clone(),
        };
        match self.skip(templar) {
            Ok(Some(skipped)) => return skipped,
            Ok(None) => {}
            Err(fault) => return TaskResult::from_problem(TaskProblem::Unready(fault)),
        }
        let to = match to {
            Ok(to) => to,
            Err(fault) => return TaskResult::from_problem(TaskProblem::Unready(fault)),
        };
        let verified = RenderedKeywords {
            frame: &self.task.frame,
            templar,
        }
        .verify();
        if let Err(fault) = verified {
            return TaskResult::from_problem(TaskProblem::Unready(fault));
        }
        // Apart: it is large, and would be copied with each task, also with those that are skipped.
        let tries = Box::pin(self.retry_until_done(templar, locals, to.as_deref()));
        let mut done = match tries.await {
            Ok(done) => done,
            Err(problem) => TaskResult::from_problem(problem),
        };
        if let Some(shadow) = &self.batch.run.request.shadow {
            shadow.restore_hidden_outcome(self, &mut done);
        }
        if done.delegate.is_none() && !done.is_skipped() {
            done.delegate.name = to;
        }
        done
    }

    /// Templates that know the host that the task is delegated to: `ansible_delegated_vars`, and how it is reached where
    /// the own host's variables don't say that of itself.
    fn delegated_templar(&self, templar: &Templar, name: &str) -> Templar {
        let to = HostName::from(name);
        let there = self.batch.templar(&self.view, &to);
        let own = self.batch.run.store.vars(&self.host).unwrap_or_default();
        let mut locals = IndexMap::new();
        for name in [
            "ansible_host",
            "ansible_ssh_host",
            "ansible_port",
            "ansible_ssh_port",
            "ansible_user",
            "ansible_ssh_user",
        ] {
            if !own.contains_key(name)
                && let Ok(Some(value)) = there.variable(name)
            {
                locals.insert(name.to_owned(), value);
            }
        }
        let vars = Value::Object(Arc::new(DelegatedVars {
            there,
            own: Value::name(&self.host),
        }));
        let vars = Value::dict(IndexMap::from([(Key(Value::name(name)), vars)]));
        locals.insert("ansible_delegated_vars".to_owned(), vars);
        templar.with_locals(locals)
    }

    async fn retry_until_done(
        &self,
        templar: &Templar,
        locals: &IndexMap<String, Value>,
        to: Option<&str>,
    ) -> Result<TaskResult, TaskProblem> {
        let retries = match &self.task.retries {
            Some(var) => whole_number(&render(templar, var)?, "retries", var)?,
            None if self.task.until.is_empty() => 0,
            None => RETRIES,
        };
        let attempts = retries + 1;
        let delay = match &self.task.delay {
            Some(var) => {
                let value = render(templar, var)?;
                number(&value).ok_or_else(|| {
                    let value = value.repr();
                    Diagnostic::new(format!(
                        "the field 'delay' has an invalid value ({value}), and could not be converted to float.. could not \
                         convert string to float: {value}"
                    ))
                    .at(&var.place)
                })?
            }
            None => DELAY,
        };
        let delay = Duration::from_secs_f64(if delay < 0.0 { 1.0 } else { delay });
        let mut attempt = 1;
        loop {
            let mut done = self.run_with_timeout(templar, locals, to).await?;
            if done.unreachable {
                return Ok(done);
            }
            complete(&mut done);
            if attempts > 1 {
                done.result.insert("attempts".to_owned(), attempt.into());
            }
            let after = self.templar_with_result(templar, &done);
            if !done.is_skipped() {
                self.decide(&after, &mut done);
            }
            if attempts <= 1 {
                return Ok(done);
            }
            if self.until_holds(&self.templar_with_result(templar, &done), &done)? {
                return Ok(done);
            }
            if attempt == attempts {
                done.result
                    .insert("attempts".to_owned(), (attempts - 1).into());
                done.result.insert("failed".to_owned(), true.into());
                done.result
                    .entry("msg")
                    .or_insert_with(|| "the `until` condition was never met".into());
                return Ok(done);
            }
            self.emit_retry(self.is_no_log(templar), &done, attempts - attempt, attempts);
            if self.batch.run.request.shadow.is_none() {
                tokio::time::sleep(delay).await;
            }
            attempt += 1;
        }
    }

    /// Tells that the task failed and is tried again.
    fn emit_retry(&self, no_log: bool, done: &TaskResult, left: u32, retries: u32) {
        let named = self.task.name.is_some();
        let role = self.task.frame.role().filter(|_| !named);
        let mut delegate = done.delegate.clone();
        if let Some(to) = &delegate.name {
            delegate.address = self.address(to);
        }
        self.emit(RunEvent::Retrying {
            host: self.host.to_string(),
            task: match role {
                Some(role) => format!("{} : {}", role.name, self.name),
                None => self.name.to_string(),
            },
            left,
            result: if no_log {
                Json::Null
            } else {
                let mut result = done.result.clone();
                result.insert("retries".to_owned(), retries.into());
                Json::Object(result)
            },
            detail: if no_log {
                ResultDetail::Normal
            } else {
                done.detail
            },
            delegate,
        });
    }

    /// One call within the time that `timeout` gives.
    async fn run_with_timeout(
        &self,
        templar: &Templar,
        locals: &IndexMap<String, Value>,
        to: Option<&str>,
    ) -> Result<TaskResult, TaskProblem> {
        let keep = RenderedKeywords {
            frame: &self.task.frame,
            templar,
        };
        let limit = keep
            .number(InheritedKeyword::Timeout)?
            .filter(|seconds| *seconds > 0.0);
        if let Some(shadow) = &self.batch.run.request.shadow {
            return Box::pin(shadow.call(self, templar, locals, to)).await;
        }
        let call = ModuleCall::new(self, templar, locals, to).map_err(TaskProblem::Unready)?;
        let mut done = match limit {
            None => background::run(&call).await?,
            Some(seconds) => {
                match tokio::time::timeout(Duration::from_secs_f64(seconds), background::run(&call))
                    .await
                {
                    Ok(done) => done?,
                    Err(_) => {
                        let message = format!(
                            "The {} action failed to execute in the expected time frame ({seconds}) and was terminated",
                            self.task.action
                        );
                        return Ok(TaskResult::failed(message)
                            .with("timedout", serde_json::json!({"period": seconds})));
                    }
                }
            }
        };
        super::invocation::add_invocation(&call, &mut done);
        done.delegate.name = call.delegated_to().map(str::to_owned);
        Ok(done)
    }

    /// Templates that see the result under the name of `register`, and the variables that the call sets.
    fn templar_with_result(&self, templar: &Templar, done: &TaskResult) -> Templar {
        let mut carried = CarriedVars::default();
        for effect in &done.effects {
            carried.add(effect);
        }
        if let Some(name) = &self.task.register {
            carried.vars.insert(name.to_string(), done.to_value());
        }
        carried.above(templar)
    }

    /// `changed_when` and `failed_when`.
    fn decide(&self, templar: &Templar, done: &mut TaskResult) {
        let all = |conditions: &[InventoryVar]| -> Result<bool, Diagnostic> {
            for when in conditions {
                if !condition(templar, when)? {
                    return Ok(false);
                }
            }
            Ok(true)
        };
        let mut judged = || -> Result<(), (&'static str, Diagnostic)> {
            if !self.task.changed_when.is_empty() {
                let changed =
                    all(&self.task.changed_when).map_err(|fault| ("changed_when_result", fault))?;
                done.result.insert("changed".to_owned(), changed.into());
            }
            if !self.task.failed_when.is_empty() {
                let failed =
                    all(&self.task.failed_when).map_err(|fault| ("failed_when_result", fault))?;
                done.result.insert("failed".to_owned(), failed.into());
                done.result
                    .insert("failed_when_result".to_owned(), failed.into());
                if !failed {
                    done.fault = None;
                }
            }
            Ok(())
        };
        if let Err((name, fault)) = judged() {
            done.result.insert("failed".to_owned(), true.into());
            done.result
                .insert(name.to_owned(), fault.message.clone().into());
            done.fault = Some(fault);
        }
    }

    fn until_holds(&self, templar: &Templar, done: &TaskResult) -> Result<bool, Diagnostic> {
        if self.task.until.is_empty() {
            return Ok(!done.is_failed());
        }
        for when in &self.task.until {
            if !condition(templar, when)? {
                return Ok(false);
            }
        }
        Ok(true)
    }
}

/// The variables of the task on the host that it is delegated to. As in Ansible they are known under the task's own
/// host.
struct DelegatedVars {
    there: Templar,
    own: Value,
}

impl std::fmt::Debug for DelegatedVars {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("ansible_delegated_vars[…]")
    }
}

impl DynamicObject for DelegatedVars {
    fn type_name(&self) -> &'static str {
        "dict"
    }

    fn get(&self, key: &Value) -> Option<Value> {
        let name = key.as_str()?;
        if name == "inventory_hostname" {
            return Some(self.own.clone());
        }
        self.there
            .variable(name)
            .unwrap_or_else(|error| Some(Value::undefined_because(name.to_owned(), error.message)))
    }

    fn keys(&self) -> Option<Vec<Value>> {
        let mut names: indexmap::IndexSet<String> = self.there.names().into_iter().collect();
        for name in ["ansible_host", "ansible_port", "ansible_user"] {
            names.insert(name.to_owned());
        }
        Some(names.iter().map(|name| Value::name(name)).collect())
    }

    fn holds_variables(&self) -> bool {
        true
    }
}

/// Fills in what every result has.
fn complete(done: &mut TaskResult) {
    if !done.result.contains_key("failed") {
        let bad = match done.result.get("rc") {
            None | Some(Json::Null) => false,
            Some(Json::Number(rc)) => rc.as_i64() != Some(0),
            Some(Json::String(rc)) => rc != "0",
            Some(_) => true,
        };
        done.result.insert("failed".to_owned(), bad.into());
    }
    done.result.entry("changed").or_insert(Json::Bool(false));
}

fn whole_number(value: &Value, what: &str, var: &InventoryVar) -> Result<u32, Diagnostic> {
    let count = number(value)
        .filter(|count| count.is_finite())
        .ok_or_else(|| {
            Diagnostic::new(format!(
                "`{what}` must be a number, this is {}",
                text_of(value).unwrap_or_else(|| value.repr())
            ))
            .at(&var.place)
        })?;
    Ok(count.max(0.0) as u32)
}
