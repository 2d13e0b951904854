//! The callback `ansible.posix.json`: prints one document with all results when the run ends.

use super::loop_results::WholeResult;
use super::{CallbackSettings, TaskUnderWay};
use crate::journal::{EventRecord, RunEvent, TaskStatus};
use crate::output::color::LineTone;
use crate::output::results;
use crate::output::terminal::TerminalOutput;
use serde_json::{Map, Value, json};
use std::io::{self, Write};

/// The document, which grows as events arrive.
#[derive(Default)]
pub(super) struct JsonDocument {
    plays: Vec<Value>,
    /// The number of plays and tasks so far, from which their ids are made.
    count: u64,
}

impl JsonDocument {
    /// Adds a record to the document. Prints the document when the recap arrives.
    pub(super) fn take<W: Write>(
        &mut self,
        record: &EventRecord,
        whole: Option<WholeResult>,
        task: &TaskUnderWay,
        settings: &CallbackSettings,
        screen: &mut TerminalOutput<W>,
    ) -> io::Result<()> {
        let now = record.time.strftime("%Y-%m-%dT%H:%M:%S.%6fZ").to_string();
        match &record.event {
            RunEvent::PlayStarted { name, place, .. } => {
                let head = self.head(name, place.as_deref(), &now, record);
                self.plays.push(json!({"play": head, "tasks": []}));
            }
            RunEvent::TaskStarted { .. } => {
                let head = self.head(&task.title(), task.place.as_deref(), &now, record);
                if let Some(tasks) = self.tasks() {
                    tasks.push(json!({"hosts": {}, "task": head}));
                }
            }
            RunEvent::Stats { hosts, custom } => {
                let stats: Map<String, Value> = hosts
                    .iter()
                    .map(|(host, c)| {
                        let figures = json!({
                            "ok": c.ok, "changed": c.changed, "unreachable": c.unreachable,
                            "failures": c.failed, "skipped": c.skipped, "rescued": c.rescued,
                            "ignored": c.ignored,
                        });
                        (host.clone(), figures)
                    })
                    .collect();

                let mut custom = if settings.show_custom_stats {
                    custom.clone()
                } else {
                    indexmap::IndexMap::new()
                };
                let run = custom.shift_remove("_run").unwrap_or_else(|| json!({}));
                let document = json!({
                    "plays": self.plays, "stats": stats, "custom_stats": custom, "global_custom_stats": run,
                });
                return screen.line(
                    LineTone::Plain,
                    &results::dump_json(&document, Some(4), true),
                );
            }
            _ => {}
        }

        if let Some(whole) = whole {
            self.add(whole, task, &now);
        }
        Ok(())
    }

    /// Returns the description of a play or a task that starts now, with a new id.
    fn head(&mut self, name: &str, place: Option<&str>, now: &str, record: &EventRecord) -> Value {
        self.count += 1;
        // The id only has to be unique within the run.
        let id = format!(
            "{:08x}-0000-4000-8000-{:012x}",
            record.time.as_second(),
            self.count
        );
        let path = place.and_then(|place| place.rsplit_once(':'));
        let path = path.map(|(path, _)| path).unwrap_or_default();
        json!({"name": name, "id": id, "path": path, "duration": {"start": now}})
    }

    fn tasks(&mut self) -> Option<&mut Vec<Value>> {
        self.plays.last_mut()?.get_mut("tasks")?.as_array_mut()
    }

    fn add(&mut self, whole: WholeResult, task: &TaskUnderWay, now: &str) {
        let mut result = match whole.result {
            Value::Object(map) => map,
            _ => Map::new(),
        };
        result.shift_remove("failed");
        result.shift_remove("skipped");
        match whole.status {
            TaskStatus::Ok | TaskStatus::Changed => {}
            TaskStatus::Skipped => {
                result.insert("skipped".to_owned(), true.into());
            }
            _ if result.get("unreachable") == Some(&Value::Bool(true)) => {}
            _ => {
                result.insert("failed".to_owned(), true.into());
            }
        }

        let action = task.action.as_deref().or(task.module.as_deref());
        result.insert("action".to_owned(), action.unwrap_or_default().into());
        if let Some(last) = self.tasks().and_then(|tasks| tasks.last_mut()) {
            last["hosts"][&whole.host] = result.into();
            last["task"]["duration"]["end"] = now.into();
        }
        if let Some(play) = self.plays.last_mut() {
            play["play"]["duration"]["end"] = now.into();
        }
    }
}
