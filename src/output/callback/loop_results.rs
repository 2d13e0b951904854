//! Joins the results of a loop's items into one task result, for callbacks that print no items.

use crate::journal::{ResultDetail, RunEvent, TaskStatus};
use indexmap::IndexMap;
use serde_json::{Map, Value};

/// One result of a task on one host.
pub(super) struct WholeResult {
    pub host: String,
    pub status: TaskStatus,
    pub result: Value,
    pub diff: Option<Value>,
    /// True if the result is always shown, because showing it is the purpose of the task (`debug`).
    pub always: bool,
}

/// Collects the results of items until their loop ends.
#[derive(Default)]
pub(super) struct LoopResultCollector {
    items: IndexMap<String, Vec<Value>>,
}

impl LoopResultCollector {
    /// Returns the task result that `event` completes. Returns `None` for items and other events.
    pub(super) fn take(&mut self, event: &RunEvent) -> Option<WholeResult> {
        match event {
            RunEvent::HostResult {
                host,
                item: Some(_),
                result,
                ..
            } => {
                let items = self.items.entry(host.clone()).or_default();
                items.push(with_lines(result));
                None
            }
            RunEvent::HostResult {
                host,
                status,
                message,
                result,
                diff,
                detail,
                ..
            } => Some(WholeResult {
                host: host.clone(),
                status: *status,
                result: with_failure_message(with_lines(result), message.as_deref(), *status),
                diff: diff.clone(),
                always: *detail == ResultDetail::Always,
            }),
            RunEvent::LoopFinished {
                host,
                status,
                result,
                ..
            } => {
                let items = self.items.shift_remove(host).unwrap_or_default();
                let mut result = result.clone();
                if let Some(map) = result.as_object_mut() {
                    map.insert("results".to_owned(), items.into());
                }
                Some(WholeResult {
                    host: host.clone(),
                    status: *status,
                    result,
                    diff: None,
                    always: false,
                })
            }
            _ => None,
        }
    }
}

fn with_lines(result: &Value) -> Value {
    let mut result = result.clone();
    if let Some(map) = result.as_object_mut() {
        crate::output::results::with_lines(map);
    }
    result
}

/// Adds `message` as `msg` to the result of a failure, if the result has no details of its own.
pub(super) fn with_failure_message(
    result: Value,
    message: Option<&str>,
    status: TaskStatus,
) -> Value {
    let mut result = match result {
        Value::Null => Value::Object(Map::new()),
        other => other,
    };
    let bad = !matches!(
        status,
        TaskStatus::Ok | TaskStatus::Changed | TaskStatus::Skipped
    );
    if bad
        && let Some(message) = message
        && let Some(map) = result.as_object_mut()
        && map
            .keys()
            .all(|key| matches!(key.as_str(), "changed" | "failed"))
    {
        map.insert("msg".into(), message.into());
    }
    result
}
