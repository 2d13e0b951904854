//! What a person needs beside Ansible's own lines when a task failed: its place, and what can be done.

use crate::cluster::common_cause::without_addresses;
use crate::journal::{RunEvent, TaskStatus};
use std::collections::HashSet;

/// What was said already: of fifty hosts that fail alike at a task, the first one says it for all. Their addresses make no difference.
#[derive(Default)]
pub(super) struct FailureHints(HashSet<(Option<String>, String)>);

impl FailureHints {
    /// What is new of the place of a task and of its hints, a line each.
    pub(super) fn new_lines(&mut self, place: Option<&str>, hints: &[String]) -> Vec<String> {
        let at = place.map(|place| format!("task at {place}"));
        let hints = hints.iter().map(|hint| format!("hint: {hint}"));
        let mut is_new = |line: &String| {
            self.0
                .insert((place.map(str::to_owned), without_addresses(line)))
        };
        at.into_iter()
            .chain(hints)
            .filter(|line| is_new(line))
            .collect()
    }

    /// Lines for standard error, where standard output has to be Ansible's to the byte; empty where there is nothing to add.
    pub(super) fn stderr_lines(&mut self, event: &RunEvent) -> String {
        let RunEvent::HostResult {
            host,
            status: TaskStatus::Failed | TaskStatus::Unreachable,
            place,
            hints,
            ..
        } = event
        else {
            return String::new();
        };
        let lines = self.new_lines(place.as_deref(), hints);
        lines
            .iter()
            .map(|line| format!("{host}: {line}\n"))
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::Value;

    #[test]
    fn failures_are_advised_on_once() {
        let event = |host: &str, status, hint: &str| RunEvent::HostResult {
            host: host.into(),
            task: "copy".into(),
            item: None,
            status,
            message: None,
            result: Value::Null,
            diff: None,
            delegate: Default::default(),
            detail: Default::default(),
            place: Some("site.yml:3:7".into()),
            hints: vec![hint.into()],
            duration: 0.1,
        };
        let mut advice = FailureHints::default();
        let mut aside = |host, status, hint| advice.stderr_lines(&event(host, status, hint));
        assert_eq!(aside("node1", TaskStatus::Ignored, "make room"), "");
        assert_eq!(aside("node1", TaskStatus::Ok, "make room"), "");
        assert_eq!(
            aside("node1", TaskStatus::Failed, "make room"),
            "node1: task at site.yml:3:7\nnode1: hint: make room\n"
        );
        assert_eq!(aside("node2", TaskStatus::Failed, "make room"), "");
        assert_eq!(
            aside(
                "node3",
                TaskStatus::Unreachable,
                "start sshd on 10.0.0.3:22"
            ),
            "node3: hint: start sshd on 10.0.0.3:22\n"
        );
        assert_eq!(
            aside(
                "node4",
                TaskStatus::Unreachable,
                "start sshd on 10.0.0.4:22"
            ),
            ""
        );
    }
}
