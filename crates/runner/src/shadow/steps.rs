//! Which recorded step a task on a host is, and whether it ended in the same way.

use super::findings::{FindingKind, ShadowFinding};
use super::recording::{ComparedOutcome, RecordedStep};
use super::{ShadowProgress, ShadowReplay, calls};
use crate::host_task::HostTask;
use crate::keywords::as_text;
use crate::run_state::lock;
use crate::task_result::TaskResult;
use serde_json::Value as Json;

pub(super) fn only_in_ansible(step: &RecordedStep, position: usize) -> ShadowFinding {
    let message = "Ansible has a result for this task or item, and kopsrun has none";
    ShadowFinding {
        place: step.place(),
        task: Some(step.title().to_owned()),
        hosts: vec![step.host.clone()],
        position,
        ..ShadowFinding::new(FindingKind::Task, message)
    }
}

pub(super) fn end_of_recording() -> ShadowFinding {
    let message = "the recording ends early: Ansible was interrupted or stopped with an error";
    ShadowFinding::new(FindingKind::Incomplete, message)
}

impl ShadowReplay {
    /// The next step of the host, if it is this task. Otherwise the programs have diverged, which is noted.
    pub(super) fn match_step(
        &self,
        state: &mut ShadowProgress,
        task: &HostTask,
    ) -> Option<&RecordedStep> {
        if state.diverged.is_some_and(|id| id != task.task.id) {
            self.stop.cancel();
            return None;
        }
        // A host that has diverged has no cursor any more.
        if state.diverged.is_some() && !state.hosts.contains_key(&*task.host) {
            return None;
        }
        let playbook = self.current_playbook(state)?;
        let cursor = state.hosts.get(&*task.host);
        let mut pending = cursor.into_iter().flat_map(|cursor| &cursor.pending);
        let is_task = |position: &usize| playbook.steps[*position].is_task(&task.task);
        match pending.next().copied() {
            Some(next) if is_task(&next) => return Some(&playbook.steps[next]),
            Some(next) if pending.any(is_task) => {
                state.add(only_in_ansible(&playbook.steps[next], next));
            }
            None if playbook.recap.is_none() => self.note(state, task, end_of_recording()),
            _ => {
                let message = "kopsrun has a result for this task or item, and Ansible has none";
                self.note(state, task, ShadowFinding::new(FindingKind::Task, message));
            }
        }
        state.diverge(task);
        None
    }

    /// Adds a finding about the current step of a host.
    pub(super) fn note(
        &self,
        state: &mut ShadowProgress,
        task: &HostTask,
        mut finding: ShadowFinding,
    ) {
        let name = task.task.name.as_ref().map(|name| as_text(&name.value));
        finding.task = Some(name.unwrap_or_else(|| task.task.action.to_string()));
        finding.place = Some(self.format_place(&task.task.place));
        finding.hosts = vec![task.host.to_string()];
        let cursor = state.hosts.get(&*task.host);
        if let Some(position) = cursor.and_then(|cursor| cursor.pending.front()) {
            finding.position = *position;
        }
        state.add(finding);
    }

    /// Of a task with `no_log`, only the outcome was recorded. It replaces what kopsrun made of a result without content.
    /// A failure that only kopsrun has is a difference.
    pub(crate) fn restore_hidden_outcome(&self, task: &HostTask, done: &mut TaskResult) {
        let mut state = lock(&self.state);
        let step = self.match_step(&mut state, task);
        let Some((step, flags)) = step
            .filter(|step| step.no_log)
            .and_then(|step| Some((step, step.attempts.last()?)))
        else {
            return;
        };
        let module = &*task.task.module;
        let failed = ComparedOutcome::Failed;
        if step.outcome != failed && ComparedOutcome::from_result(done) == failed {
            // Without a doubt the failure stays, and `finish_step` reports it.
            let Some(doubt) = state.explain_hidden_failure(task) else {
                return;
            };
            if let Some(mut finding) = compare_outcome(step, module, done, None) {
                finding.doubt = Some(doubt);
                self.note(&mut state, task, finding);
            }
        }
        let has_run = calls::is_evaluated(&task.task, module) && !done.is_failed();
        if !has_run {
            *done = calls::result_of_attempt(flags);
            // As in Ansible: this decides over `failed`, which retries may have set.
            if step.outcome != failed {
                done.result.insert("failed".to_owned(), false.into());
            }
            let sets_facts = module.contains("fact") || matches!(module, "setup" | "getent");
            if task.task.register.is_some() || sets_facts {
                let place = self.format_place(&task.task.place);
                let doubt = format!("the result of {place} was not recorded because of no_log");
                state.doubt.get_or_insert(doubt);
            }
        }
        let finding = ShadowFinding::new(FindingKind::NoLog, "it has no_log");
        self.note(&mut state, task, finding);
    }

    /// Compares the outcome of a task or item, and moves the host to its next step.
    pub(crate) fn finish_step(&self, task: &HostTask, done: &TaskResult) {
        let mut state = lock(&self.state);
        let Some(step) = self.match_step(&mut state, task) else {
            return;
        };
        let Some(cursor) = state.hosts.get_mut(&*task.host) else {
            return;
        };
        let attempts = std::mem::take(&mut cursor.attempts);
        let unknown_lookup = cursor.unknown_lookup.take();
        cursor.used_lookups.clear();
        if !step.attempts.is_empty() && step.no_log != done.no_log {
            let hides = if step.no_log { "Ansible" } else { "kopsrun" };
            let message = format!("only {hides} hides the result with no_log");
            let finding = ShadowFinding::new(FindingKind::Settings, message);
            self.note(&mut state, task, finding);
        }
        let finding = compare_outcome(step, &task.task.module, done, unknown_lookup);
        // Ansible makes no attempt for includes, and for arguments that can't be rendered.
        let theirs = step.attempts.len();
        if let Some(finding) = finding {
            self.note(&mut state, task, finding);
            state.diverge(task);
        } else if !step.no_log && attempts.min(theirs) > 0 && attempts != theirs {
            let message = format!("Ansible made {theirs} attempts, and kopsrun makes {attempts}");
            let finding = ShadowFinding::new(FindingKind::Retries, message);
            self.note(&mut state, task, finding);
        }
        if let Some(cursor) = state.hosts.get_mut(&*task.host) {
            cursor.pending.pop_front();
        }
        if let Some(playbook) = state.playbooks.last_mut() {
            playbook.results += 1;
        }
    }
}

impl ShadowProgress {
    /// What the recording lacks of a task with `no_log` that could have made it fail.
    fn explain_hidden_failure(&self, task: &HostTask) -> Option<String> {
        if let Some(name) = &self.hosts.get(&*task.host)?.unknown_lookup {
            return Some(format!(
                "the lookup `{name}` was not recorded because of no_log"
            ));
        }
        let task = &task.task;
        let conditions = [&task.failed_when, &task.changed_when, &task.until];
        let reads_result = conditions.iter().any(|list| !list.is_empty());
        (reads_result && !calls::is_evaluated(task, &task.module)).then(|| {
            "its conditions may need the result, which was not recorded because of no_log"
                .to_owned()
        })
    }

    fn diverge(&mut self, task: &HostTask) {
        self.diverged = Some(task.task.id);
        self.hosts.remove(&*task.host);
    }
}

fn compare_outcome(
    step: &RecordedStep,
    module: &str,
    done: &TaskResult,
    unknown_lookup: Option<String>,
) -> Option<ShadowFinding> {
    use ComparedOutcome::{Changed, Ok};
    let (theirs, ours) = (step.outcome, ComparedOutcome::from_result(done));
    // Ansible decides later whether these changed the inventory. The recap shows it.
    let is_late = matches!(module, "add_host" | "group_by")
        && matches!((theirs, ours), (Ok | Changed, Ok | Changed));
    if theirs == ours || is_late {
        return None;
    }
    let cause = unknown_lookup.map_or_else(String::new, |name| {
        format!(" (the lookup `{name}` was not recorded with these arguments)")
    });
    let (theirs, ours) = (theirs.name(), ours.name());
    let message = format!("the outcome is {theirs} in Ansible and {ours} in kopsrun{cause}");
    let finding = ShadowFinding::new(FindingKind::Outcome, message);
    if step.no_log || done.no_log {
        return Some(finding);
    }
    let recorded = step.attempts.last().cloned();
    let recorded = recorded.map_or(Json::Null, Json::Object);
    Some(finding.with_values(recorded, Json::Object(done.result.clone())))
}
