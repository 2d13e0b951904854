//! Lines that are added to Ansible's output when a task fails: the task's location, and hints.

use crate::cluster::common_cause::without_addresses;
use crate::journal::{RunEvent, TaskStatus};
use std::collections::HashSet;

/// The lines that were already shown, by task location. If many hosts fail in the same way at a
/// task, a line is shown only for the first host. Addresses are ignored in the comparison.
#[derive(Default)]
pub(super) struct FailureHints(HashSet<(Option<String>, String)>);

impl FailureHints {
    /// Returns a line for the task's location and for each hint, unless it was shown before.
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

    /// Returns the new lines of a failure for standard error. They go there if standard output must
    /// be identical to Ansible's. Returns an empty string if there is nothing to add.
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
