//! `meta`: tasks that steer the play itself.

use super::batch::{PlayBatch, TaskSection, task_started_event};
use super::host_states::{HostFailure, HostState};
use super::keywords::{RenderedKeywords, as_text, condition, render};
use super::run::StopReason;
use super::run_state::lock;
use kopsrun_journal::{DelegateHost, ResultDetail, RunEvent, TaskStatus};
use kopsrun_language::inventory::HostName;
use kopsrun_language::playbook::{InheritedKeyword, Task};
use kopsrun_language::source_location::Diagnostic;
use kopsrun_language::template::Templar;
use std::sync::{Arc, Mutex, PoisonError};

impl PlayBatch {
    /// Does what a `meta` task says on the hosts whose conditions hold.
    pub(super) async fn meta(
        self: &Arc<Self>,
        task: &Arc<Task>,
        name: &str,
        hosts: &[HostName],
        templar: &Templar,
        section: TaskSection,
    ) -> Result<(), StopReason> {
        let what = match &task.args.free_form {
            Some(var) => as_text(&render(templar, var).map_err(StopReason::Fault)?),
            None => String::new(),
        };
        let view = self.view(Some(task));
        // These are for all hosts, and decided by the first.
        let for_all = matches!(
            what.as_str(),
            "end_play" | "end_batch" | "clear_facts" | "clear_host_errors" | "refresh_inventory"
        );
        let asked = if for_all { &hosts[..1] } else { hosts };
        let conditional = !matches!(
            what.as_str(),
            "noop" | "refresh_inventory" | "reset_connection"
        );
        let mut conditions = task.frame.conditions();
        if !conditional && !conditions.is_empty() {
            conditions.clear();
            self.run
                .warn(&format!("{what} task does not support when conditional"));
        }
        let mut chosen = Vec::new();
        for host in asked {
            if self.free.is_none() {
                let check = self.run.request.check;
                self.run
                    .sink
                    .emit(task_started_event(task, name, hosts.len(), check, false));
            }
            let templar = self.templar(&view, host);
            let mut holds = true;
            for when in &conditions {
                holds = holds && condition(&templar, when).map_err(StopReason::Fault)?;
            }
            if holds {
                if what == "flush_handlers" {
                    self.mark_notifications(host);
                }
                // Ansible has no line for a role that ends.
                if what != "end_role" {
                    self.emit_meta(|| outcome_message(&what, host));
                }
                chosen.push(host.clone());
            } else {
                // Held until the result is told: no line of another host may come between it and its banner.
                let mut banner = self.free.as_ref().map(|last| lock(last));
                if let Some(last) = &mut banner {
                    **last = Some(task.id);
                    let check = self.run.request.check;
                    self.run
                        .sink
                        .emit(task_started_event(task, name, 1, check, false));
                }
                let reason = skip_reason(&what, task, host);
                self.emit_meta(|| reason.clone());
                self.run
                    .sink
                    .emit(skipped_event(host, name, &what, &reason));
            }
        }
        if chosen.is_empty() {
            return Ok(());
        }
        self.report_meta(&what, task, &chosen, section).await
    }

    /// What `meta` says, for hosts whose conditions hold.
    async fn report_meta(
        self: &Arc<Self>,
        what: &str,
        task: &Arc<Task>,
        chosen: &[HostName],
        section: TaskSection,
    ) -> Result<(), StopReason> {
        match what {
            "flush_handlers" if task.handler => {
                let fault = Diagnostic::new("flush_handlers cannot be used as a handler");
                return Err(StopReason::Fault(fault.at(&task.place).absent()));
            }
            "flush_handlers" => return self.flush(chosen, section).await,
            "end_play" | "end_batch" => {
                // Where hosts don't wait for each other, the others end with their next task.
                for host in self.roster.active(&self.hosts) {
                    self.roster.set(&host, HostState::Ended);
                }
                return Err(if what == "end_play" {
                    StopReason::Play
                } else {
                    StopReason::Batch
                });
            }
            "end_role" => {
                if let Some(role) = task.frame.role() {
                    for host in chosen {
                        self.roster
                            .set(host, HostState::RoleEnded(Arc::clone(role)));
                    }
                }
            }
            "end_host" => {
                for host in chosen {
                    self.roster.set(host, HostState::Ended);
                }
            }
            "clear_facts" => {
                for host in &self.hosts {
                    self.run.store.learned_vars(host).clear_facts();
                    if let Some(cache) = &self.run.cache
                        && let Err(error) = cache.clear(host)
                    {
                        self.run
                            .warn(&format!("cached facts of {host} can't be cleared: {error}"));
                    }
                }
            }
            "clear_host_errors" => {
                for host in &self.hosts {
                    // A failed host is back in the next play, an unreachable one at once, as in Ansible.
                    if matches!(self.roster.get(host), HostState::Unreachable) {
                        self.roster.set(host, HostState::Active);
                    }
                    self.run.recap.clear_failure(host);
                    lock(&self.lost).remove(host);
                    lock(&self.cleared).insert(host.clone());
                }
            }
            "reset_connection" => {
                for host in chosen {
                    self.reset(task, host).await?;
                }
            }
            "refresh_inventory" => self.refresh_inventory()?,
            _ => {}
        }
        Ok(())
    }

    /// Ansible's `META:` line, which only `-vv` shows.
    fn emit_meta(&self, message: impl FnOnce() -> String) {
        if self.run.request.verbosity > 1 {
            let message = message();
            self.run.sink.emit(RunEvent::MetaResult { message });
        }
    }

    /// Hosts that have left the play get no more tasks. New ones are hosts of the play, but not of this batch, as in Ansible.
    fn refresh_inventory(&self) -> Result<(), StopReason> {
        self.run.store.reload().map_err(StopReason::Fault)?;
        let all = self.run.select_hosts(&self.pattern);
        let all = all.map_err(StopReason::Fault)?;
        for host in self.hosts.iter().filter(|host| !all.contains(host)) {
            self.roster.set(host, HostState::Removed);
        }
        *self.all.write().unwrap_or_else(PoisonError::into_inner) = all;
        Ok(())
    }

    async fn reset(self: &Arc<Self>, task: &Arc<Task>, host: &HostName) -> Result<(), StopReason> {
        let attempt = super::host_task::HostTask {
            batch: Arc::clone(self),
            task: Arc::clone(task),
            view: Arc::new(self.view(Some(task))),
            host: host.clone(),
            name: Arc::from("reset_connection"),
            rescuable: false,
            turn: Mutex::default(),
        };
        let templar = self.templar(&attempt.view, host);
        let locals = indexmap::IndexMap::new();
        let keep = RenderedKeywords {
            frame: &task.frame,
            templar: &templar,
        };
        let to = keep
            .text(InheritedKeyword::DelegateTo)
            .map_err(StopReason::Fault)?;
        let to = to.filter(|name| !name.is_empty());
        let call = super::module_call::ModuleCall::new(&attempt, &templar, &locals, to.as_deref())
            .map_err(StopReason::Fault)?;
        let at = call.host_target().map_err(StopReason::Fault)?;
        self.run.connect.reset(&at).await;
        Ok(())
    }

    /// A host that joins the play because it was added to the inventory.
    pub(super) fn add(&self, name: &str) {
        let mut all = self.all.write().unwrap_or_else(PoisonError::into_inner);
        if !all.iter().any(|known| &**known == name) {
            all.push(HostName::from(name));
        }
    }

    /// One host fails without a result of its own.
    pub(super) fn fail_one(&self, host: &HostName, section: TaskSection, message: &str) {
        // Ansible counts it as failed, also where a rescue takes over.
        self.run.recap.count(host, |counts| counts.failed += 1);
        if !section.rescuable {
            self.run.recap.fail(host);
        }
        lock(&self.lost).insert(host.clone());
        let result = serde_json::json!({"failed": true, "changed": false, "msg": message});
        self.roster.set(
            host,
            HostState::Failed(HostFailure {
                shared: false,
                task: None,
                result: Some(kopsrun_language::value::Value::from_json(&result)),
            }),
        );
    }
}

/// What Ansible says of a `meta` task that takes effect.
fn outcome_message(what: &str, host: &HostName) -> String {
    match what {
        "clear_facts" => "facts cleared".to_owned(),
        "clear_host_errors" => "cleared host errors".to_owned(),
        "end_batch" => "ending batch".to_owned(),
        "end_host" => format!("ending play for {host}"),
        "end_play" => "ending play".to_owned(),
        "flush_handlers" => format!("triggered running handlers for {host}"),
        "refresh_inventory" => "inventory successfully refreshed".to_owned(),
        "reset_connection" => "reset connection".to_owned(),
        other => other.to_owned(),
    }
}

/// What Ansible says of a `meta` task whose condition is false.
fn skip_reason(what: &str, task: &Task, host: &HostName) -> String {
    let consequence = match what {
        "clear_facts" => format!(", not clearing facts and fact cache for {host}"),
        "clear_host_errors" => format!(", not clearing host error state for {host}"),
        "end_batch" => ", continuing current batch".to_owned(),
        "end_host" => format!(", continuing execution for {host}"),
        "end_play" => ", continuing play".to_owned(),
        // Ansible has no comma here.
        "end_role" => {
            let role = task.frame.role().map_or("", |role| &role.name);
            format!("continuing role {role} for {host}")
        }
        "flush_handlers" => format!(", not running handlers for {host}"),
        _ => String::new(),
    };
    format!("{what} conditional evaluated to False{consequence}")
}

/// The event that a host doesn't do what `meta` says.
fn skipped_event(host: &HostName, name: &str, what: &str, reason: &str) -> RunEvent {
    let message = match what {
        "end_host" => {
            format!("end_host conditional evaluated to false, continuing execution for {host}")
        }
        _ => what.to_owned(),
    };
    RunEvent::HostResult {
        host: host.to_string(),
        task: name.to_owned(),
        item: None,
        status: TaskStatus::Skipped,
        message: None,
        result: serde_json::json!({"msg": message, "skip_reason": reason}),
        diff: None,
        delegate: DelegateHost::default(),
        detail: ResultDetail::Normal,
        place: None,
        hints: Vec::new(),
        duration: 0.0,
    }
}
