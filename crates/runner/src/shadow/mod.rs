//! `kopsrun util shadow replay`: runs playbooks with the results that the real Ansible got, and compares what both did.
//!
//! The runner works as always, except that every call of a module goes to [`ShadowReplay::call`]. Each host has a queue of
//! recorded steps, and each result of a task or loop item must match the next step.

mod calls;
mod findings;
mod lookups;
mod recording;
mod steps;
mod transport;
mod volatile;

pub use findings::{FindingKind, PlaybookComparison, ShadowFinding, ShadowReport, ShadowVerdict};
pub use lookups::LIVE_LOOKUPS;
pub use recording::{AnsibleRecording, RecordingHeader};

use crate::request::{PlayError, PlaybookRequest, RetryFiles};
use crate::run_state::{SharedRunState, lock};
use indexmap::IndexMap;
use kopsrun_journal::{EventSink, HostRecap, RunEvent};
use kopsrun_language::inventory::HostName;
use kopsrun_language::source_location::{Diagnostic, SourceLocation};
use kopsrun_language::value::Value;
use serde_json::{Value as Json, json};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use tokio_util::sync::CancellationToken;

/// A replay that is under way.
pub struct ShadowReplay {
    recording: AnsibleRecording,
    /// Places are shown relative to it.
    directory: PathBuf,
    /// The setting `remote_port`, which otherwise only the transport knows.
    default_port: Option<String>,
    stop: CancellationToken,
    state: Mutex<ShadowProgress>,
}

#[derive(Default)]
struct ShadowProgress {
    /// The last one is being replayed.
    playbooks: Vec<PlaybookComparison>,
    hosts: BTreeMap<String, HostCursor>,
    /// The programs took different ways at the task with this id. Other hosts finish it, then the replay ends.
    diverged: Option<u64>,
    /// The current playbook has reached its recap.
    finished: bool,
    /// Why variables may lack values that they had in Ansible.
    doubt: Option<String>,
}

/// How far a host is.
#[derive(Default)]
struct HostCursor {
    /// Positions of its steps that are left.
    pending: VecDeque<usize>,
    /// The rest is about the first of them.
    attempts: usize,
    used_lookups: BTreeSet<usize>,
    unknown_lookup: Option<String>,
}

/// Replays a recording. No host is contacted, no module runs, and neither the fact cache nor a retry file is written.
pub async fn replay(
    mut request: PlaybookRequest,
    recording: AnsibleRecording,
    default_port: Option<String>,
) -> ShadowReport {
    let header = &recording.header;
    request.check |= header.check;
    request.diff |= header.diff;
    request.verbosity = header.verbosity;
    request.facts.cache = None;
    request.retry = RetryFiles::Never;
    (request.command, request.asker, request.step) = (None, None, None);
    request.shard = None;
    request.cancel = request.cancel.child_token();
    let count = recording.playbooks.len();
    let shadow = Arc::new(ShadowReplay {
        recording,
        directory: request.working_directory.clone(),
        default_port,
        stop: request.cancel.clone(),
        state: Mutex::default(),
    });
    request.shadow = Some(Arc::clone(&shadow));
    let sink = Arc::clone(&shadow) as Arc<dyn EventSink>;
    let result = crate::run(&request, Arc::new(transport::OfflineTransport), sink).await;
    let mut state = lock(&shadow.state);
    let faults = result.as_ref().err().map_or(&[][..], PlayError::faults);
    let refusals = if state.playbooks.is_empty() {
        faults.to_vec()
    } else {
        Vec::new()
    };
    if !state.finished && state.diverged.is_none() {
        shadow.compare_early_end(&mut state, faults.first());
    }
    let mut playbooks = std::mem::take(&mut state.playbooks);
    playbooks.iter_mut().for_each(PlaybookComparison::conclude);
    // A playbook that fails in both programs ends the run in both: there is nothing to say about the rest.
    let all_same = |one: &PlaybookComparison| one.verdict == ShadowVerdict::Same;
    if playbooks.is_empty() || !playbooks.iter().all(all_same) {
        playbooks.resize_with(count, PlaybookComparison::default);
    }
    ShadowReport {
        refusals,
        playbooks,
    }
}

impl ShadowProgress {
    fn add(&mut self, mut finding: ShadowFinding) {
        if !matches!(finding.kind, FindingKind::NoLog | FindingKind::Volatile) {
            finding.doubt = finding.doubt.or_else(|| self.doubt.clone());
        }
        if let Some(playbook) = self.playbooks.last_mut() {
            playbook.add(finding);
        }
    }
}

impl ShadowReplay {
    /// Gives hosts the facts that Ansible had in its cache.
    pub(crate) fn load_facts(&self, store: &SharedRunState) {
        for (host, facts) in &self.recording.facts {
            let facts = facts.iter();
            let facts = facts.map(|(name, value)| (name.clone(), Value::from_json(value)));
            let host = HostName::from(host.as_str());
            store.learned_vars(&host).add_facts(facts);
        }
    }

    fn current_playbook(&self, state: &ShadowProgress) -> Option<&recording::RecordedPlaybook> {
        let index = state.playbooks.len().checked_sub(1)?;
        self.recording.playbooks.get(index)
    }

    /// `file:line`.
    fn format_place(&self, place: &SourceLocation) -> String {
        let file = &place.file;
        let file = file.strip_prefix(&self.directory).unwrap_or(file);
        let file = file.strip_prefix(".").unwrap_or(file);
        format!("{}:{}", file.display(), place.line)
    }

    fn start_playbook(&self, state: &mut ShadowProgress) {
        state.playbooks.push(PlaybookComparison::default());
        state.finished = false;
        state.hosts.clear();
        let playbook = self.current_playbook(state);
        let steps = playbook.into_iter().flat_map(|playbook| &playbook.steps);
        for (position, step) in steps.enumerate() {
            let cursor = state.hosts.entry(step.host.clone()).or_default();
            cursor.pending.push_back(position);
        }
        if let Some(playbook) = state.playbooks.last_mut() {
            playbook.hosts = state.hosts.len();
        }
    }

    /// The steps that only Ansible ran, and the recap. The recap shows what `ignore_errors` and `rescue` made of failures.
    fn finish_playbook(&self, state: &mut ShadowProgress, ours: &IndexMap<String, HostRecap>) {
        state.finished = true;
        let Some(playbook) = self.current_playbook(state) else {
            return;
        };
        let left = state.hosts.values();
        let left = left.filter_map(|cursor| cursor.pending.front().copied());
        let mut found: Vec<ShadowFinding> = left
            .map(|position| steps::only_in_ansible(&playbook.steps[position], position))
            .collect();
        match &playbook.recap {
            _ if !found.is_empty() => {}
            None => found.push(steps::end_of_recording()),
            Some(theirs) => {
                for host in theirs.keys().chain(ours.keys()) {
                    found.extend(compare_recap(host, theirs.get(host), ours.get(host)));
                }
            }
        }
        if !found.is_empty() {
            state.diverged = Some(u64::MAX);
            self.stop.cancel();
        }
        for finding in found {
            state.add(finding);
        }
    }

    /// kopsrun ended without a recap. If the recording ends there too, it doesn't say whether Ansible had the same error.
    fn compare_early_end(&self, state: &mut ShadowProgress, fault: Option<&Diagnostic>) {
        let has_recap = self.current_playbook(state);
        let has_recap = has_recap.is_some_and(|playbook| playbook.recap.is_some());
        if !has_recap && state.hosts.values().all(|host| host.pending.is_empty()) {
            let said = fault.map(|fault| fault.message.clone());
            state.add(steps::end_of_recording().with_values(Json::Null, said.into()));
            return;
        }
        let message = "kopsrun ends the run with an error, and Ansible continued";
        let said = fault.map(|fault| fault.message.clone());
        let mut finding =
            ShadowFinding::new(FindingKind::Error, message).with_values(Json::Null, said.into());
        let place = fault.and_then(|fault| fault.place.as_ref());
        finding.place = place.map(|place| self.format_place(place));
        state.add(finding);
    }
}

fn compare_recap(
    host: &str,
    theirs: Option<&HostRecap>,
    ours: Option<&HostRecap>,
) -> Option<ShadowFinding> {
    let [theirs, ours] = [theirs, ours].map(|recap| json!(recap.copied().unwrap_or_default()));
    let counts = theirs.as_object()?.iter();
    let counts: Vec<String> = counts
        .filter(|(name, count)| ours[name.as_str()] != **count)
        .map(|(name, count)| {
            let ours = &ours[name.as_str()];
            format!("{name}={count} in Ansible, {name}={ours} in kopsrun")
        })
        .collect();
    let message = format!("the recap differs: {}", counts.join("; "));
    let mut finding = ShadowFinding::new(FindingKind::Recap, message);
    finding.hosts.push(host.to_owned());
    (!counts.is_empty()).then_some(finding)
}

impl EventSink for ShadowReplay {
    fn emit(&self, event: RunEvent) {
        let mut state = lock(&self.state);
        match event {
            _ if state.diverged.is_some() => {}
            RunEvent::PlaybookStarted { .. } => self.start_playbook(&mut state),
            RunEvent::Stats { hosts, .. } => self.finish_playbook(&mut state, &hosts),
            _ => {}
        }
    }

    fn emit_synced(&self, event: RunEvent) -> std::io::Result<()> {
        self.emit(event);
        Ok(())
    }
}
