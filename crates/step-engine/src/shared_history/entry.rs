//! One entry of the shared history. Whoever can read a store can read it, so it has no free text of a
//! run: no message, no note of a plan, and no directory or URL.

use super::HistoryPart;
use crate::cluster_site::ClusterSite;
use crate::groups;
use crate::overtaken::{DISMISSED, OVERTAKEN};
use crate::run_identity::RunIdentity;
use jiff::{SignedDuration, Timestamp};
use kopsrun_backup::is_named_like_set;
use kopsrun_journal::{EventRecord, RunEnd, RunEvent, RunMeta, RunState, RunSummary};
use serde::{Deserialize, Serialize};
use serde_json::Value as Json;
use std::collections::BTreeSet;
use std::path::Path;

const BACKUP_COMMANDS: [&str; 3] = ["backup create", "backup drill", "backup prune"];
/// The commands that change a cluster without steps.
const DIRECT_COMMANDS: [&str; 6] = [
    "restore",
    "restore commit",
    "node cordon",
    "node uncordon",
    "node label",
    "node taint",
];
/// The most lines of a plan, and the most subjects, that an entry has.
const MAX_LINES: usize = 200;

/// The values that tell whether a run was on a certain cluster. Several clusters may share a store.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct ClusterMarks {
    pub identity: RunIdentity,
    /// The addresses of the control-plane and etcd hosts. Only they identify empty machines.
    addresses: BTreeSet<String>,
}

impl ClusterMarks {
    pub fn new(site: &ClusterSite, identity: RunIdentity) -> Self {
        let address = |host: String| site.addresses(&host).ansible_host.unwrap_or(host);
        Self {
            identity,
            addresses: groups::servers(site).into_iter().map(address).collect(),
        }
    }

    /// Returns true for the same cluster, also after it was rebuilt on other machines.
    pub(super) fn shares_history(&self, other: &Self) -> bool {
        self.identity.shares_authority(&other.identity) || self.shares_machines(other)
    }

    /// Returns true for the same cluster, but not for a copy of it on other machines.
    pub(super) fn shares_machines(&self, other: &Self) -> bool {
        let has_same_address = !self.addresses.is_disjoint(&other.addresses);
        self.identity
            .is_same_cluster(&other.identity, has_same_address)
    }
}

/// The decision that nobody will finish a run.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct RunDismissal {
    /// The user and the controller.
    pub by: String,
    /// The time of the run's last event before that.
    pub stopped: Timestamp,
}

/// The state of one run at one moment.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct RunEntry {
    /// Who has started what. Values that may be secret or belong to one controller are left out.
    #[serde(flatten)]
    pub meta: RunMeta,
    pub cluster: ClusterMarks,
    /// The number of events that the run had.
    pub events: u64,
    /// The time of the last event.
    pub last: Timestamp,
    /// `None` while it runs, and if it was killed.
    pub end: Option<RunEnd>,
    /// The title of each plan, followed by those of its steps, which are indented.
    pub plan: Vec<String>,
    /// The title of the step that has failed.
    pub failed_step: Option<String>,
    /// The backup sets that its result names, or the hosts that a play has changed.
    pub subjects: Vec<String>,
    /// The users and controllers that have resumed it.
    pub continued_by: Vec<String>,
    pub dismissal: Option<RunDismissal>,
    /// True if it is from a record on this controller, whose process is alive.
    #[serde(skip)]
    pub is_running: bool,
    /// True if it is from a store, and no trusted key has signed it.
    #[serde(skip)]
    pub is_untrusted: bool,
}

impl RunEntry {
    /// Summarises a run. `events` may be its outline.
    pub fn new(meta: &RunMeta, events: &[EventRecord], cluster: ClusterMarks) -> Self {
        if let [earlier @ .., opened, closed] = events
            && let RunEvent::RunResumed { user, host, .. } = &opened.event
            && let RunEvent::RunFinished {
                message: Some(message),
                ..
            } = &closed.event
        {
            // The run that has done the work has its own entry.
            if message.starts_with(OVERTAKEN) {
                return Self::new(meta, earlier, cluster);
            }
            if message.starts_with(DISMISSED) {
                let mut entry = Self::new(meta, earlier, cluster);
                entry.dismiss(format!("{user}@{host}"), closed.time);
                entry.events = closed.seq + 1;
                return entry;
            }
        }

        let mut entry = Self {
            meta: strip_meta(meta),
            cluster,
            events: events.last().map_or(0, |record| record.seq + 1),
            last: events.last().map_or(meta.started, |record| record.time),
            end: None,
            plan: Vec::new(),
            failed_step: None,
            subjects: Vec::new(),
            continued_by: Vec::new(),
            dismissal: None,
            is_running: false,
            is_untrusted: false,
        };

        let mut current_step = None;
        for EventRecord { event, .. } in events {
            match event {
                RunEvent::RunResumed { user, host, .. } => {
                    entry.continued_by.push(format!("{user}@{host}"));
                    entry.end = None;
                }
                RunEvent::Plan { title, steps, .. } if !entry.plan.contains(title) => {
                    entry.plan.push(title.clone());
                    let due = steps.iter().filter(|step| !step.done);
                    entry
                        .plan
                        .extend(due.map(|step| format!("  {}", step.title)));
                }
                RunEvent::StepStarted { title, .. } => current_step = Some(title),
                RunEvent::StepFailed { .. } => entry.failed_step = current_step.cloned(),
                RunEvent::Stats { hosts, .. } => {
                    let changed = hosts.iter().filter(|(_, recap)| recap.changed > 0);
                    entry.subjects.extend(changed.map(|(host, _)| host.clone()));
                }
                RunEvent::RunFinished { end, message, .. } => {
                    entry.end = Some(*end);
                    entry.failed_step.take_if(|_| *end == RunEnd::Done);
                    entry
                        .subjects
                        .extend(message.iter().flat_map(|text| list_sets(text)));
                }
                _ => {}
            }
        }

        entry.subjects.dedup();
        shorten_list(&mut entry.plan);
        shorten_list(&mut entry.subjects);
        entry
    }

    /// Makes this the run's next state, in which it was dismissed at `time`.
    pub fn dismiss(&mut self, by: String, time: Timestamp) {
        let stopped = self.last;
        self.dismissal = Some(RunDismissal { by, stopped });
        self.end = Some(RunEnd::Failed);
        // The clock of the run's controller may be ahead.
        self.last = time.max(stopped + SignedDuration::from_millis(1));
        self.events += 1;
    }

    /// Returns the run as the journal would list it.
    pub fn to_summary(&self) -> RunSummary {
        RunSummary {
            meta: self.meta.clone(),
            state: match self.end {
                Some(end) => RunState::Ended(end),
                None if self.is_running => RunState::Running,
                None => RunState::Killed,
            },
            last: self.last,
        }
    }

    /// Returns `USER@CONTROLLER`.
    pub fn name_author(&self) -> String {
        format!("{}@{}", self.meta.user, self.meta.host)
    }
}

/// Returns the part of the history for a command's runs.
pub(super) fn choose_part(meta: &RunMeta) -> HistoryPart {
    if BACKUP_COMMANDS.contains(&meta.command.as_str()) {
        HistoryPart::Backups
    } else {
        HistoryPart::Changes
    }
}

/// Returns true if a run with these events belongs in the history.
pub(super) fn is_notable(meta: &RunMeta, events: &[EventRecord]) -> bool {
    let has = |is_meant: &dyn Fn(&RunEvent) -> bool| events.iter().any(|one| is_meant(&one.event));
    let is_preview = |word: &String| ["--plan", "--check", "--dry-run", "-C"].contains(&&**word);
    if meta.only_plans() || meta.parent.is_some() || meta.arguments.iter().any(is_preview) {
        return false;
    }
    if meta.is_repeated() {
        return !has(&|event| matches!(event, RunEvent::PlaybookStarted { check: true, .. }))
            && has(
                &|event| matches!(event, RunEvent::Stats { hosts, .. } if hosts.values().any(|recap| recap.changed > 0)),
            );
    }

    let is_refused = has(&|event| {
        matches!(
            event,
            RunEvent::RunFinished {
                end: RunEnd::Refused,
                ..
            }
        )
    }) && !has(&|event| matches!(event, RunEvent::RunResumed { .. }));
    let command = meta.command.as_str();
    !is_refused
        && (BACKUP_COMMANDS.contains(&command)
            || DIRECT_COMMANDS.contains(&command)
            || has(&|event| matches!(event, RunEvent::StepStarted { .. })))
}

/// Returns `meta` as other controllers may see it.
pub(super) fn strip_meta(meta: &RunMeta) -> RunMeta {
    let arguments = if meta.is_repeated() {
        // The options of a play can have a password under any name.
        let line = meta.short_line();
        line.split(' ').skip(1).map(strip_word).collect()
    } else {
        meta.arguments.iter().map(|word| strip_word(word)).collect()
    };
    RunMeta {
        arguments,
        inventory: Vec::new(),
        steps: None,
        options: strip_options(&meta.options),
        ..meta.clone()
    }
}

/// Returns true for a name, a number or a host pattern, and false for a path, a URL or a command.
fn is_plain(text: &str) -> bool {
    text.chars()
        .all(|c| c.is_alphanumeric() || "-_.,:=!&*".contains(c))
}

/// Keeps of a path only the file's name, by which a colleague finds his own copy.
fn strip_word(word: &str) -> String {
    let is_path = !word.contains([':', '=']) && word.split('/').all(is_plain);
    match (word.split_once('='), Path::new(word).file_name()) {
        _ if is_plain(word) => word.to_owned(),
        (Some((option, value)), _) if option.starts_with("--") && is_plain(option) => {
            format!("{option}={}", strip_word(value))
        }
        (_, Some(name)) if is_path => format!("…/{}", name.display()),
        _ => "…".to_owned(),
    }
}

fn strip_options(options: &Json) -> Json {
    match options {
        Json::String(text) if !is_plain(text) => Json::Null,
        Json::Array(items) => {
            let items = items.iter().map(strip_options);
            items.filter(|item| !item.is_null()).collect()
        }
        Json::Object(fields) => {
            let fields = fields.iter();
            Json::Object(
                fields
                    .map(|(name, value)| (name.clone(), strip_options(value)))
                    .collect(),
            )
        }
        other => other.clone(),
    }
}

/// Returns the names of the backup sets in a message.
fn list_sets(message: &str) -> impl Iterator<Item = String> {
    let words = message.split(|c: char| !c.is_ascii_alphanumeric() && c != '-');
    let has_date = |word: &str| kopsrun_backup::find_stamp(word).starts_with("20");
    words
        .filter(move |word| is_named_like_set(word) && has_date(word))
        .map(str::to_owned)
}

fn shorten_list(lines: &mut Vec<String>) {
    if lines.len() > MAX_LINES {
        let more = lines.split_off(MAX_LINES).len();
        lines.push(format!("  and {more} more"));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    /// Proves docs/security.md: "The shared history has no messages, directories or URLs".
    #[test]
    fn an_entry_has_no_free_text() {
        let line = "node4 --prometheus https://me:hunter2@metrics --store=s3://hunter2 --limit all:!a --after-node /hunter2/after.yml";
        let arguments: Vec<_> = line.split(' ').map(str::to_owned).collect();
        let mut meta = RunMeta::new("patch", &arguments, vec!["/home/hunter2".into()]);
        meta.options = json!({ "gate": { "url": "https://me:hunter2@metrics" }, "hosts": ["a"] });
        let events = [
            json!({ "event": "plan", "title": "Patch a", "notes": ["hunter2"], "steps": [] }),
            json!({ "event": "step_started", "step": "update", "title": "Update a" }),
            json!({ "event": "step_failed", "step": "update", "message": "hunter2", "duration": 1 }),
            json!({ "event": "run_finished", "end": "stuck", "exit_code": 3, "message": "hunter2" }),
        ];
        let events = events.map(|event| EventRecord {
            seq: 0,
            time: meta.started,
            event: serde_json::from_value(event).expect("an event"),
        });

        let entry = RunEntry::new(&meta, &events, ClusterMarks::default());

        assert!(!json!(entry).to_string().contains("hunter2"), "{entry:?}");
        assert_eq!(
            entry.meta.line(),
            "patch node4 --prometheus … --store=… --limit all:!a --after-node …/after.yml"
        );
        assert_eq!(entry.plan, ["Patch a"]);
        assert_eq!(entry.failed_step.as_deref(), Some("Update a"));
    }
}
