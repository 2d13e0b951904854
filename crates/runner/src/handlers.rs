//! Handlers: which ones a notification means, and running them.

use super::batch::{PlayBatch, TaskSection};
use super::host_states::HostState;
use super::keywords::{as_text, render};
use super::run::StopReason;
use super::run_state::lock;
use host::suggestions::nearest;
use kopsrun_journal::RunEvent;
use kopsrun_language::inventory::HostName;
use kopsrun_language::playbook::Task;
use kopsrun_language::source_location::Diagnostic;
use std::sync::{Arc, PoisonError};

impl PlayBatch {
    /// Remembers the names that a changed task notifies. Which handlers they mean is found out when handlers run,
    /// because an include may still bring others; a handler notifies others at once.
    pub(super) fn notify(
        self: &Arc<Self>,
        task: &Task,
        done: &super::task_result::TaskResult,
        host: &HostName,
    ) -> Result<(), StopReason> {
        for name in &done.notify {
            if let Some(fault) = self.missing_handler(name, task) {
                return Err(StopReason::Fault(fault));
            }
            if task.handler {
                self.mark(name, host);
                continue;
            }
            let mut all = lock(&self.notifications);
            let names = all.entry(host.clone()).or_default();
            if !names.contains(name) {
                names.push(name.clone());
            }
        }
        Ok(())
    }

    /// The fault when nobody hears a notification.
    pub(super) fn missing_handler(self: &Arc<Self>, name: &str, task: &Task) -> Option<Diagnostic> {
        if !self.handlers_named(name).is_empty() {
            return None;
        }
        if self.run.request.config_flag("ERROR_ON_MISSING_HANDLER") == Some(false) {
            self.run.warn(&format!(
                "The requested handler '{name}' was not found in either the main handlers list nor in the listening \
                 handlers list"
            ));
            return None;
        }
        Some(self.unknown_handler(name, task))
    }

    /// Marks the handlers that the host has notified so far.
    pub(super) fn mark_notifications(self: &Arc<Self>, host: &HostName) {
        let names = lock(&self.notifications).remove(host).unwrap_or_default();
        for name in names {
            self.mark(&name, host);
        }
    }

    /// Marks the handlers that a name means.
    fn mark(self: &Arc<Self>, name: &str, host: &HostName) {
        for handler in self.handlers_named(name) {
            let new = {
                let mut notified = lock(&self.notified);
                notified.entry(handler.id).or_default().insert(host.clone())
            };
            if new {
                let name = self.handler_name(&handler).unwrap_or_default();
                self.run.sink.emit(RunEvent::Notified {
                    handler: match handler.frame.role() {
                        Some(role) => format!("{} : {name}", role.name),
                        None => name,
                    },
                    host: host.to_string(),
                });
            }
        }
    }

    /// The name of a handler; none when it has none or a template in it can't be rendered without a host.
    fn handler_name(self: &Arc<Self>, handler: &Task) -> Option<String> {
        let own = handler.name.as_ref()?;
        let written = as_text(&own.value);
        if !written.contains("{{") && !written.contains("{%") {
            return Some(written);
        }
        let view = self.view(Some(handler));
        let name = render(&self.hostless(&view), own).ok()?;
        Some(as_text(&name))
    }

    /// The handler of a name, and all that listen to it. Of several with one name the role that came last counts, and
    /// in one list of handlers the first.
    fn handlers_named(self: &Arc<Self>, name: &str) -> Vec<Arc<Task>> {
        let handlers: Vec<Arc<Task>> = {
            let handlers = self.handlers.read().unwrap_or_else(PoisonError::into_inner);
            let lists = handlers.chunk_by(|a, b| same_list(a, b));
            let lists: Vec<&[Arc<Task>]> = lists.collect();
            lists.into_iter().rev().flatten().cloned().collect()
        };
        let mut found: Vec<Arc<Task>> = Vec::new();
        let named = handlers.iter().find(|handler| {
            self.handler_name(handler)
                .is_some_and(|own| is_called(handler, &own, name))
        });
        found.extend(named.cloned());
        let mut seen = Vec::new();
        for handler in &handlers {
            let listens = handler
                .listen
                .iter()
                .any(|topic| is_called(handler, &as_text(&topic.value), name));
            if !listens {
                continue;
            }
            // One template gives each include of a role a handler of its own name.
            let written = || handler.name.as_ref().map(|own| as_text(&own.value));
            let own = self.handler_name(handler).or_else(written);
            if own.is_some() && seen.contains(&own) {
                continue;
            }
            seen.push(own);
            if !found.iter().any(|known| known.id == handler.id) {
                found.push(Arc::clone(handler));
            }
        }
        found
    }

    fn unknown_handler(&self, name: &str, task: &Task) -> Diagnostic {
        let handlers = self.handlers.read().unwrap_or_else(PoisonError::into_inner);
        let known: Vec<String> = handlers
            .iter()
            .flat_map(|handler| handler.name.iter().chain(&handler.listen))
            .map(|var| as_text(&var.value))
            .collect();
        let at = task
            .frame
            .notify()
            .last()
            .map_or_else(|| task.place.clone(), |var| var.place.clone());
        let fault = Diagnostic::new(format!(
            "no handler is named `{name}`, and none listens to it"
        )).words(format!("The requested handler '{name}' was not found in either the main handlers list nor in the listening handlers list"))
        .at(&at);
        let near = nearest(name, known.iter().map(String::as_str), 3);
        if near.is_empty() {
            fault.hint(
                "Define handlers in `handlers:` of the play or in handlers/main.yml of its roles.",
            )
        } else {
            fault.hint(format!("Did you mean `{}`?", near.join("` or `")))
        }
    }

    /// Runs the handlers that were notified, in the order of definition, until none is left that comes later.
    pub(super) async fn flush(
        self: &Arc<Self>,
        hosts: &[HostName],
        section: TaskSection,
    ) -> Result<(), StopReason> {
        // A handler that fails is no task of the block, but the sections of that come all the same.
        let section = TaskSection {
            rescuable: false,
            always: section.always || section.rescuable,
            ..section
        };
        for host in hosts {
            self.mark_notifications(host);
        }
        let mut index = 0;
        loop {
            let handler = {
                let handlers = self.handlers.read().unwrap_or_else(PoisonError::into_inner);
                match handlers.get(index) {
                    Some(handler) => Arc::clone(handler),
                    None => return Ok(()),
                }
            };
            index += 1;
            let wanted: Vec<HostName> = {
                let mut notified = lock(&self.notified);
                let wanted = notified.entry(handler.id).or_default();
                let taken = hosts.iter().filter(|host| wanted.remove(*host));
                taken.cloned().collect()
            };
            if !wanted.is_empty() {
                self.handle(&handler, &wanted, section).await?;
                if let Some(follow_up) = &self.run.request.after_handler {
                    follow_up(self.handler_name(&handler).unwrap_or_default()).await;
                }
            }
        }
    }

    async fn handle(
        self: &Arc<Self>,
        handler: &Arc<Task>,
        hosts: &[HostName],
        section: TaskSection,
    ) -> Result<(), StopReason> {
        if !self.force_handlers {
            let active = self.roster.active(hosts);
            if active.is_empty() {
                return Ok(());
            }
            return Box::pin(self.task(handler, &active, section)).await;
        }
        // Failed hosts take part, and stay failed.
        let present = self.roster.present(hosts);
        let failed: Vec<(HostName, HostState)> = present
            .iter()
            .map(|host| (host.clone(), self.roster.get(host)))
            .filter(|(_, standing)| matches!(standing, HostState::Failed(_)))
            .collect();
        for (host, _) in &failed {
            self.roster.set(host, HostState::Active);
        }
        let ended = if present.is_empty() {
            Ok(())
        } else {
            Box::pin(self.task(handler, &present, section)).await
        };
        for (host, standing) in failed {
            self.roster.set(&host, standing);
        }
        ended
    }
}

/// True for handlers of one list: of the same use of a role, or of the play itself.
fn same_list(a: &Task, b: &Task) -> bool {
    match (a.frame.role(), b.frame.role()) {
        (None, None) => true,
        (Some(a), Some(b)) => Arc::ptr_eq(a, b),
        _ => false,
    }
}

/// True when `name` means a handler by its own name or topic: alone, or after the name of its role, with or without the
/// role's collection.
fn is_called(handler: &Task, own: &str, name: &str) -> bool {
    if own == name {
        return true;
    }
    let prefix = name
        .strip_suffix(own)
        .and_then(|rest| rest.strip_suffix(" : "));
    match (handler.frame.role(), prefix) {
        (Some(role), Some(prefix)) => {
            let short = role
                .collection
                .as_ref()
                .and_then(|collection| role.name.strip_prefix(&**collection)?.strip_prefix('.'));
            *role.name == *prefix || short == Some(prefix)
        }
        _ => false,
    }
}
